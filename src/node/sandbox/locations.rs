//! Finds the function in which a user's WebAssembly module has trapped, so that the error can name it.
//!
//! wasmi keeps no backtrace. So a module gets one more global, into which each function stores its index when
//! it is entered and after each of its calls. The global comes last, so no index of the module changes. The
//! encoding is that of the WebAssembly core specification, chapter 5.

use std::collections::HashMap;

use embergrid_types::visible;
use wasmparser::{
    BinaryReader, CustomSectionReader, FunctionBody, KnownCustom, Name, Operator, Parser, Payload,
};

/// The export of the added global.
pub(super) const CURRENT_FUNCTION: &str = "embergrid:function";

const CUSTOM_SECTION: u8 = 0;
const GLOBAL_SECTION: u8 = 6;
const EXPORT_SECTION: u8 = 7;
const CODE_SECTION: u8 = 10;
/// `(global (mut i32) (i32.const 0))`
const GLOBAL: [u8; 5] = [0x7F, 0x01, I32_CONST, 0x00, 0x0B];
const EXPORT_OF_GLOBAL: u8 = 0x03;
const I32_CONST: u8 = 0x41;
const GLOBAL_SET: u8 = 0x24;

/// An instrumented module.
#[derive(Debug, Default)]
pub(super) struct Instrumented {
    pub(super) bytes: Vec<u8>,
    pub(super) names: FunctionNames,
}

/// The names in a module's name section, by function index.
#[derive(Debug, Default)]
pub(super) struct FunctionNames(HashMap<u32, String>);

impl FunctionNames {
    /// ``the function `name` ``, or `function 7` if it has no name.
    pub(super) fn describe(&self, index: u32) -> String {
        match self.0.get(&index) {
            Some(name) => {
                format!("the function `{:.200}`", visible(&format!("{:#}", rustc_demangle::demangle(name))))
            }
            None => format!("function {index}"),
        }
    }

    /// Reads the names from a custom section. Errors are ignored, because a malformed name section does not
    /// make a module invalid.
    fn read(&mut self, section: &CustomSectionReader<'_>) {
        let KnownCustom::Name(subsections) = section.as_known() else { return };
        for subsection in subsections.map_while(Result::ok) {
            if let Name::Function(names) = subsection {
                let names = names.into_iter().map_while(Result::ok);
                self.0.extend(names.map(|naming| (naming.index, format!("{:.1000}", naming.name))));
            }
        }
    }
}

impl Instrumented {
    /// Instruments a valid module that has exports, and imports only functions.
    pub(super) fn new(module: &[u8]) -> wasmparser::Result<Self> {
        let mut out = Instrumented::default();
        let mut functions = 0;
        let mut global = None;
        for payload in Parser::new(0).parse_all(module) {
            let payload = payload?;
            match &payload {
                Payload::Version { range, .. } => out.bytes.extend(&module[range.clone()]),
                Payload::ImportSection(imports) => functions = imports.count(),
                Payload::CustomSection(section) => out.names.read(section),
                _ => {}
            }

            match payload.as_section().map(|(id, range)| (id, &module[range])) {
                Some((GLOBAL_SECTION, globals)) => {
                    global = Some(out.extend_section(GLOBAL_SECTION, globals, &GLOBAL)?)
                }
                Some((EXPORT_SECTION, exports)) => {
                    // A module without globals gets a new global section, which belongs just before this one.
                    let index = match global {
                        Some(index) => index,
                        None => out.extend_section(GLOBAL_SECTION, &[0], &GLOBAL)?,
                    };
                    out.extend_section(EXPORT_SECTION, exports, &export(index))?;
                }
                Some((CODE_SECTION, code)) => out.push_code(code, functions, global.unwrap_or(0))?,
                Some((CUSTOM_SECTION, _)) | None => {}
                Some((id, content)) => out.push_section(id, content),
            }
        }
        Ok(out)
    }

    fn push_section(&mut self, id: u8, content: &[u8]) {
        self.bytes.push(id);
        push_sized(&mut self.bytes, content);
    }

    /// Writes a section with one more item. Returns the index of that item.
    fn extend_section(&mut self, id: u8, content: &[u8], item: &[u8]) -> wasmparser::Result<u32> {
        let mut reader = BinaryReader::new(content, 0);
        let count = reader.read_var_u32()?;
        self.push_section(id, &[&leb128(count + 1), &content[reader.current_position()..], item].concat());
        Ok(count)
    }

    /// Writes the code section, with instructions that store each function's index in `global`. The indices
    /// start at `first_function`, because the imported functions come first.
    fn push_code(&mut self, code: &[u8], first_function: u32, global: u32) -> wasmparser::Result<()> {
        let bodies = wasmparser::CodeSectionReader::new(BinaryReader::new(code, 0))?;
        let mut content = leb128(bodies.count()).to_vec();
        for (index, body) in (first_function..).zip(bodies) {
            let marker = [&[I32_CONST][..], &leb128(index), &[GLOBAL_SET], &leb128(global)].concat();
            push_sized(&mut content, &with_markers(code, &body?, &marker)?);
        }
        self.push_section(CODE_SECTION, &content);
        Ok(())
    }
}

/// A function of the section `code`, with `marker` before its first instruction and after each call.
fn with_markers(code: &[u8], body: &FunctionBody<'_>, marker: &[u8]) -> wasmparser::Result<Vec<u8>> {
    let mut operators = body.get_operators_reader()?;
    let mut cuts = vec![body.range().start, operators.original_position()];
    while !operators.eof() {
        if matches!(operators.read()?, Operator::Call { .. } | Operator::CallIndirect { .. }) {
            cuts.push(operators.original_position());
        }
    }

    cuts.push(body.range().end);
    Ok(Vec::from_iter(cuts.windows(2).map(|cut| &code[cut[0]..cut[1]])).join(marker))
}

fn export(global: u32) -> Vec<u8> {
    let mut item = Vec::new();
    push_sized(&mut item, CURRENT_FUNCTION.as_bytes());
    item.push(EXPORT_OF_GLOBAL);
    item.extend(leb128(global));
    item
}

fn push_sized(out: &mut Vec<u8>, content: &[u8]) {
    out.extend(leb128(content.len() as u32));
    out.extend(content);
}

/// LEB128, padded to five bytes as linkers write it. Below 2^31 the signed and the unsigned form are then the
/// same.
fn leb128(number: u32) -> [u8; 5] {
    std::array::from_fn(|at| (number >> (7 * at)) as u8 & 0x7F | if at < 4 { 0x80 } else { 0 })
}
