//! Regular expressions, in the part of RE2's syntax that compiles in bounded time.
//!
//! A Pike VM matches them: it keeps no state between rows, and its work is at most its edges times the bytes
//! of the text.

use std::ops::Range;

use embergrid_types::check_expression_length;
use regex_automata::{
    nfa::thompson::{Compiler, Config, State, WhichCaptures, pikevm::PikeVM},
    util::syntax,
};
use regex_syntax::ast::{
    self, AssertionKind, Ast, ClassPerl, ClassPerlKind, ClassSetBinaryOp, ClassSetItem, Span, Visitor,
    parse::ParserBuilder,
};

use super::{eval::Fault, function::Function, node::Node, scope::Source};

/// The memory of all regular expressions of one expression, update or statement, in bytes.
pub(super) const MAX_BYTES: usize = 64 << 10;
pub(super) const TOO_LARGE: &str = "regular expressions may compile to 64 KiB together; test a length with LENGTH(text), not with `.{1,255}`";
/// The deepest nesting, which bounds the recursion of the compiler.
const MAX_NESTING: u32 = 24;
/// The most characters of a range whose case is ignored. Case folding visits each of them.
const MAX_FOLDED_RANGE: u32 = 512;
/// The steps to allocate the memory of a search.
const SEARCH_STEPS: usize = 200;

/// The most groups of a pattern from which one is extracted. A search keeps the offsets of each for every
/// state.
const MAX_GROUPS: usize = 9;

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub(super) struct Regex {
    pattern: Box<str>,
    ignores_case: bool,
    /// The group that [`Regex::extract`] finds; 0 is the whole match.
    group: usize,
    machine: PikeVM,
    /// The most steps for one byte of a text.
    byte_steps: usize,
    /// The most bytes that a search reads, if the pattern is anchored and its matches have a maximum length.
    reach: Option<usize>,
}

impl PartialEq for Regex {
    fn eq(&self, other: &Self) -> bool {
        self.pattern == other.pattern && self.ignores_case == other.ignores_case && self.group == other.group
    }
}

impl Regex {
    /// Compiles a pattern, or says why it cannot.
    pub(super) fn new(pattern: &str, ignores_case: bool, group: usize) -> Result<Regex, String> {
        check_expression_length(pattern).map_err(|_| TOO_LARGE)?;
        let (pattern, ignores_case) =
            pattern.strip_prefix("(?i)").map_or((pattern, ignores_case), |rest| (rest, true));
        let tree = ParserBuilder::new().nest_limit(MAX_NESTING).build().parse(pattern);
        let tree = tree.map_err(|error| error.kind().to_string())?;
        let translated =
            ast::visit(&tree, Translator { pattern, ignores_case, copied: 0, out: String::new() })?;
        let syntax = syntax::Config::new().case_insensitive(ignores_case).dot_matches_new_line(true);
        let hir = syntax::parse_with(&translated, &syntax).map_err(|error| error.to_string())?;
        let groups = if group == 0 { 0 } else { hir.properties().explicit_captures_len() };
        if group > groups {
            return Err(format!("it has no group {group}"));
        }
        if groups > MAX_GROUPS {
            return Err(format!("it has more than {MAX_GROUPS} groups; write the others as `(?:..)`"));
        }
        let captures = if group == 0 { WhichCaptures::Implicit } else { WhichCaptures::All };
        let machine = Compiler::new()
            .configure(Config::new().which_captures(captures).nfa_size_limit(Some(2 * MAX_BYTES)))
            .build_from_hir(&hir)
            .and_then(PikeVM::new_from_nfa)
            .map_err(|error| {
                error.size_limit().map_or_else(|| error.to_string(), |_| TOO_LARGE.to_owned())
            })?;
        let byte_steps = machine.get_nfa().states().iter().map(|state| state_steps(state) + groups).sum();
        let reach = hir.properties().maximum_len().filter(|_| machine.get_nfa().is_always_start_anchored());
        Ok(Regex { pattern: pattern.into(), ignores_case, group, machine, byte_steps, reach })
    }

    pub(super) fn bytes(&self) -> usize {
        self.machine.get_nfa().memory_usage()
    }

    /// Whether any part of the text matches.
    pub(super) fn matches(&self, text: &str, source: &Source<'_>) -> Result<bool, Fault> {
        source.spend(self.steps(text))?;
        Ok(self.machine.is_match(&mut self.machine.create_cache(), text))
    }

    /// The bytes of its group in the first match; an empty range without one.
    pub(super) fn extract(&self, text: &str, source: &Source<'_>) -> Result<Range<usize>, Fault> {
        source.spend(self.steps(text))?;
        let mut captures = self.machine.create_captures();
        self.machine.captures(&mut self.machine.create_cache(), text, &mut captures);
        let range = captures.get_group(self.group).map(|span| span.range());
        Ok(range.filter(|range| text.get(range.clone()).is_some()).unwrap_or_default())
    }

    fn steps(&self, text: &str) -> usize {
        SEARCH_STEPS + self.byte_steps * (text.len().min(self.reach.unwrap_or(usize::MAX)) + 1)
    }
}

/// The steps to follow the edges of a state.
fn state_steps(state: &State) -> usize {
    match state {
        State::Union { alternates } => 2 * alternates.len(),
        State::Sparse(sparse) => 2 + sparse.transitions.len() / 2,
        _ => 2,
    }
}

/// The memory of the regular expressions in a tree.
pub(super) fn bytes_in(tree: &Node) -> usize {
    let mut bytes = 0;
    tree.walk(&mut |node| {
        if let Node::Call { function: Function::Matches(regex) | Function::RegexExtract(regex), .. } = node {
            bytes += regex.bytes();
        }
    });
    bytes
}

/// A fast prefilter: false if these bytes hold no SQL with a regular expression.
pub(super) fn may_occur_in(bytes: &[u8]) -> bool {
    const PREFIX: &[u8] = b"regexp_";
    bytes.contains(&b'~') || bytes.windows(PREFIX.len()).any(|word| word.eq_ignore_ascii_case(PREFIX))
}

/// Restricts `\d`, `\s`, `\w` and `\b` to ASCII, as RE2 does. Refuses what only Rust's syntax has, and what
/// is slow to compile.
struct Translator<'p> {
    pattern: &'p str,
    ignores_case: bool,
    /// The bytes of the pattern that `out` covers.
    copied: usize,
    out: String,
}

impl Translator<'_> {
    fn replace(&mut self, span: &Span, with: &str) {
        self.out.extend([&self.pattern[self.copied..span.start.offset], with]);
        self.copied = span.end.offset;
    }

    fn replace_class(&mut self, class: &ClassPerl) {
        let name = match class.kind {
            ClassPerlKind::Digit => "digit",
            ClassPerlKind::Space => "space",
            ClassPerlKind::Word => "word",
        };
        self.replace(&class.span, &format!("[{}[:{name}:]]", if class.negated { "^" } else { "" }));
    }

    fn text(&self, span: &Span) -> &str {
        &self.pattern[span.start.offset..span.end.offset]
    }

    fn refuse(&self, span: &Span) -> Result<(), String> {
        Err(format!("`{:.32}` is not supported there", self.text(span)))
    }
}

impl Visitor for Translator<'_> {
    type Output = String;
    type Err = String;

    fn finish(self) -> Result<String, String> {
        Ok(self.out + &self.pattern[self.copied..])
    }

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), String> {
        match tree {
            Ast::ClassPerl(class) => self.replace_class(class),
            Ast::Assertion(assertion) => match assertion.kind {
                AssertionKind::WordBoundary => self.replace(tree.span(), r"(?-u:\b)"),
                AssertionKind::StartLine | AssertionKind::EndLine => {}
                _ => self.refuse(tree.span())?,
            },
            Ast::Group(group) if group.flags().is_some_and(|flags| !flags.items.is_empty()) => {
                self.refuse(tree.span())?
            }
            // RE2 reads `{ 2}` as literal text.
            Ast::Repetition(repetition) if self.text(&repetition.op.span).contains(char::is_whitespace) => {
                self.refuse(&repetition.op.span)?
            }
            Ast::Flags(_) | Ast::ClassUnicode(_) => self.refuse(tree.span())?,
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), String> {
        let is_wide = match item {
            ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => return self.refuse(item.span()),
            ClassSetItem::Range(range) => {
                u32::from(range.end.c) - u32::from(range.start.c) > MAX_FOLDED_RANGE
            }
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Perl(class) => {
                self.replace_class(class);
                class.negated
            }
            _ => false,
        };
        if is_wide && self.ignores_case { self.refuse(item.span()) } else { Ok(()) }
    }

    fn visit_class_set_binary_op_pre(&mut self, operation: &ClassSetBinaryOp) -> Result<(), String> {
        self.refuse(&operation.span)
    }
}
