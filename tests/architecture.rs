//! The rules of the architecture, read from the table in `src/README.md` and checked against every source
//! file.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "architecture/links.rs"]
mod links;
#[path = "architecture/pages.rs"]
mod pages;
#[path = "architecture/partition.rs"]
mod partition;
#[path = "architecture/vocabulary.rs"]
mod vocabulary;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::{Path, PathBuf},
};

/// A file past this length must become a directory.
const LONGEST_FILE: usize = 1_000;

/// Impure APIs, which a PURE module must not name: it receives their results as arguments.
const IMPURE: &[&str] = &[
    "tokio",
    "std::fs",
    "std::thread",
    "std::net",
    "std::env",
    "std::process",
    "rand::",
    "fastrand",
    "rand_chacha",
    "RandomState::new",
    "thread_rng",
];

/// Reading a clock, which belongs to one file.
const CLOCKS: &[&str] =
    &["Instant::now", "SystemTime::now", "Timestamp::now", "UNIX_EPOCH.elapsed", "Zoned::now"];

/// The one file that may read the clock without saying why.
const CLOCK: &str = "src/node/runtime/clock.rs";

/// Modules at the edge, which may read tokio's clock (a test can hold it still), or another where an `allow`
/// states its reason.
const EDGE: &[&str] = &["cli", "client", "net"];

/// Crates that few modules may name, so that they can be replaced. TLS is spoken on two ports, and by
/// connectors.
const FENCED: &[(&str, &[&str])] = &[
    ("axum::", &["server"]),
    ("bincode::", &["types", "storage"]),
    ("burn_backend", &["engine"]),
    ("burn_ndarray", &["engine"]),
    ("burn_wgpu", &["engine"]),
    ("dashmap::", &["store"]),
    ("image_webp", &["engine"]),
    ("openraft::", &["control"]),
    ("quinn", &["net"]),
    ("rcgen::", &["net"]),
    ("rustls::", &["connectors", "net", "server"]),
    ("sqlparser::", &["expr"]),
    ("tokenizers::", &["engine"]),
    ("wasmi::", &["sandbox"]),
    ("zune_jpeg", &["engine"]),
];

/// Names that say nothing about what is inside.
const EMPTY_NAMES: &[&str] = &["utils", "util", "common", "manager", "helper", "helpers", "misc"];

/// One row of the table.
struct Module {
    /// The crate that it is in: a directory of `src/`.
    layer: String,
    pure: bool,
    imports: String,
}

/// One source file, its comments removed.
struct Source {
    path: String,
    module: String,
    code: String,
    lines: usize,
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn table() -> BTreeMap<String, Module> {
    let text = std::fs::read_to_string(root().join("src/README.md")).unwrap();
    let mut layer = String::new();
    let mut modules = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix('|')) {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let [named, name, what, imports, ..] = cells[..] else { continue };
        if name == "module" || name.starts_with('-') {
            continue;
        }
        if !named.is_empty() {
            layer = named.to_owned();
        }
        let module =
            Module { layer: layer.clone(), pure: what.starts_with("PURE"), imports: imports.to_owned() };
        assert!(modules.insert(name.to_owned(), module).is_none(), "{name} stands in the table twice");
    }
    modules
}

/// The modules that `name` may import, itself included.
fn allowed(modules: &BTreeMap<String, Module>, name: &str) -> BTreeSet<String> {
    let mut allowed = BTreeSet::from([name.to_owned()]);
    for word in modules[name].imports.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        let before = allowed.len();
        if modules.contains_key(word) {
            allowed.insert(word.to_owned());
        } else {
            let named = modules.iter().filter(|(_, module)| word == "all" || module.layer == word);
            allowed.extend(named.map(|(module, _)| module.clone()));
        }
        assert!(allowed.len() > before, "the table lets {name} import {word}, which names no other module");
    }
    allowed
}

/// The module of `name` in the crate `layer`: a module, or what the crate has at its root.
fn module_of(modules: &BTreeMap<String, Module>, layer: &str, name: &str) -> String {
    match modules.get(name) {
        Some(module) if module.layer == layer => name.to_owned(),
        _ => layer.to_owned(),
    }
}

fn files(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        // `src/burn` is a workspace of its own, and may have been built in place.
        if path.is_dir() && !path.ends_with("target") {
            files(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

fn sources() -> Vec<Source> {
    let modules = table();
    let mut paths = Vec::new();
    files(&root().join("src"), &mut paths);
    paths.sort();
    let read = |path: &PathBuf| {
        let text = std::fs::read_to_string(path).unwrap();
        let path = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
        let code = text.lines().map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n");

        // The rules search for whole paths such as `std::fs`, which `use std::{fs, io}` does not contain.
        let code = format!("{code}\n{}", paths_in_groups(&code).join("\n"));
        Source { module: module_at(&modules, &path), path, code, lines: text.lines().count() }
    };
    paths.iter().map(read).filter(|source| !source.path.ends_with("lib.rs")).collect()
}

/// The full paths that the `use` declarations with braces import: `use a::{b, c::d}` gives `a::b` and
/// `a::c::d`.
fn paths_in_groups(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for (at, _) in code.match_indices("use ").filter(|(at, _)| is_start(code, *at)) {
        let tree = code[at + "use ".len()..].split(';').next().unwrap();
        let mut prefixes = Vec::new();
        for piece in tree.split_inclusive(['{', ',', '}']) {
            let segment = piece.trim_end_matches(['{', ',', '}']).trim();
            if piece.ends_with('{') {
                prefixes.push(segment);
            } else if !segment.is_empty() && !prefixes.is_empty() {
                paths.push(prefixes.concat() + segment);
            }
            if piece.ends_with('}') {
                prefixes.pop();
            }
        }
    }
    paths
}

/// The module that the file at `path` is in.
fn module_at(modules: &BTreeMap<String, Module>, path: &str) -> String {
    let mut parts = path.split('/').skip(1).map(|part| part.trim_end_matches(".rs"));
    let first = parts.next().unwrap();
    let second = parts.next().unwrap_or_default();
    module_of(modules, first, second)
}

/// The crate and the first segment behind it of every path into a crate of the workspace, groups in braces
/// included.
fn imported(code: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("crate::") {
        if is_start(code, at) {
            follow(&code[at + "crate::".len()..], "crate", &mut found);
        }
    }

    for (at, _) in code.match_indices("embergrid_") {
        let named = word(&code[at..]);
        if let Some(rest) = code[at + named.len()..].strip_prefix("::")
            && is_start(code, at)
        {
            follow(rest, named.trim_start_matches("embergrid_"), &mut found);
        }
    }
    found
}

/// Whether a path starts at `at`, not in the middle of a word.
fn is_start(code: &str, at: usize) -> bool {
    !code[..at].chars().next_back().is_some_and(|letter| letter.is_alphanumeric() || letter == '_')
}

fn follow(rest: &str, layer: &str, found: &mut Vec<(String, String)>) {
    let names = match rest.strip_prefix('{') {
        Some(group) => heads(group),
        None => vec![word(rest)],
    };
    found.extend(names.into_iter().filter(|name| !name.is_empty()).map(|name| (layer.to_owned(), name)));
}

/// The first segment of each path in a group whose opening brace has been read.
fn heads(group: &str) -> Vec<String> {
    let mut heads = Vec::new();
    let mut depth = 0usize;
    let mut start = true;
    for (at, letter) in group.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => start = true,
            _ if start && depth == 0 && !letter.is_whitespace() => {
                heads.push(word(&group[at..]));
                start = false;
            }
            _ => {}
        }
    }
    heads
}

fn word(text: &str) -> String {
    text.chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect()
}

/// Fails with every finding at once, so that one run shows all there is to mend.
fn report(findings: &[String]) {
    let mut text = String::new();
    for finding in findings {
        let _ = writeln!(text, "  {finding}");
    }
    assert!(findings.is_empty(), "{} architecture rule(s) are broken:\n{text}", findings.len());
}

#[test]
fn every_module_is_in_the_table() {
    let modules = table();
    let found: BTreeSet<String> = sources()
        .into_iter()
        .filter(|source| source.path != "src/main.rs")
        .map(|source| source.module)
        .collect();
    assert_eq!(modules.keys().cloned().collect::<BTreeSet<_>>(), found);
}

#[test]
fn imports_follow_the_table() {
    let modules = table();
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| modules.contains_key(&source.module)) {
        let allowed = allowed(&modules, &source.module);
        let own = &modules[&source.module].layer;
        let used: BTreeSet<String> = imported(&source.code)
            .into_iter()
            .map(|(layer, name)| module_of(&modules, if layer == "crate" { own } else { &layer }, &name))
            .collect();
        // The tests of a partition get their amendments from real jobs.
        let is_fixture = |name: &str| name == "job" && source.path.starts_with("src/core/partition/tests/");
        let used = used.iter().filter(|name| !is_fixture(name));
        for name in used.filter(|name| modules.contains_key(*name) && !allowed.contains(*name)) {
            findings.push(format!("{} imports {name}, which the table does not allow", source.path));
        }
    }
    report(&findings);
}

/// A list of crates in the workspace's manifest.
fn workspace(list: &str) -> BTreeSet<String> {
    let manifest: toml::Table =
        toml::from_str(&std::fs::read_to_string(root().join("Cargo.toml")).unwrap()).unwrap();
    let members = manifest["workspace"][list].as_array().unwrap();
    members.iter().map(|member| member.as_str().unwrap().to_owned()).collect()
}

/// `cargo test` passes over a crate that is no default member, in silence.
#[test]
fn every_crate_is_a_default_member() {
    let mut members = workspace("members");
    members.insert(".".to_owned());
    assert_eq!(workspace("default-members"), members);
}

/// A build of the whole workspace would have the known faults in it, the node too.
#[test]
fn no_crate_switches_the_known_faults_on_by_itself() {
    let mut findings = Vec::new();
    for crate_ in workspace("default-members") {
        let manifest = std::fs::read_to_string(root().join(&crate_).join("Cargo.toml")).unwrap();
        let passed_on = r#"mutants = ["embergrid-base/mutants"]"#;
        for line in manifest.lines().filter(|line| line.contains("mutants\"") && *line != passed_on) {
            findings.push(format!("{crate_}/Cargo.toml: {line}"));
        }
    }
    report(&findings);
}

/// Whether a name occurs in the code other than as the end of a longer one, as `rand::` does in `Operand::`.
fn begins_a_word(code: &str, name: &str) -> bool {
    code.match_indices(name).any(|(at, _)| !code[..at].ends_with(char::is_alphabetic))
}

#[test]
fn pure_modules_name_nothing_impure() {
    let modules = table();
    let mut findings = Vec::new();
    for source in
        sources().iter().filter(|source| modules.get(&source.module).is_some_and(|module| module.pure))
    {
        for name in IMPURE.iter().filter(|name| begins_a_word(&source.code, name)) {
            findings.push(format!("{} is PURE and names {name}", source.path));
        }
    }
    report(&findings);
}

#[test]
fn one_file_reads_the_clock() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| source.path != CLOCK) {
        let stated = source.code.contains("clippy::disallowed_methods") && source.code.contains("reason =");
        let excused =
            EDGE.contains(&source.module.as_str()) && (stated || source.code.contains("tokio::time::"));
        for name in CLOCKS.iter().filter(|name| source.code.contains(**name) && !excused) {
            findings.push(format!("{} calls {name}: take `now` as an argument", source.path));
        }
    }
    report(&findings);
}

#[test]
fn fenced_crates_stay_in_their_module() {
    let mut findings = Vec::new();
    for source in sources() {
        let breaks = |(name, modules): &&(&str, &[&str])| {
            !modules.contains(&source.module.as_str()) && source.code.contains(name)
        };
        for (name, modules) in FENCED.iter().filter(breaks) {
            findings.push(format!(
                "{} names {name}, which belongs to {}",
                source.path,
                modules.join(" and ")
            ));
        }
    }
    report(&findings);
}

/// Protocols and the command line are adapters over the service, which a connector must be able to use
/// without them.
#[test]
fn the_service_names_no_protocol() {
    const ADAPTERS: &[&str] = &["axum", "clap", "http", "http_body", "hyper", "tonic"];
    let manifest = std::fs::read_to_string(root().join("src/service/Cargo.toml")).unwrap();
    let manifest: toml::Table = toml::from_str(&manifest).unwrap();
    let dependencies = manifest["dependencies"].as_table().unwrap();
    let sources: Vec<Source> =
        sources().into_iter().filter(|it| it.path.starts_with("src/service/")).collect();
    assert!(!sources.is_empty());
    let mut findings = Vec::new();
    for name in ADAPTERS {
        if dependencies.contains_key(&name.replace('_', "-")) {
            findings.push(format!("src/service/Cargo.toml depends on {name}"));
        }
        let naming = sources.iter().filter(|source| source.code.contains(&format!("{name}::")));
        findings.extend(naming.map(|source| format!("{} names {name}", source.path)));
    }
    report(&findings);
}

#[test]
fn files_are_short_and_named() {
    let mut findings = Vec::new();
    for source in sources() {
        if source.lines > LONGEST_FILE {
            findings.push(format!("{} has {} lines: make it a directory", source.path, source.lines));
        }
        let named = source.path.split('/').map(|part| part.trim_end_matches(".rs"));
        if let Some(empty) = named.into_iter().find(|part| EMPTY_NAMES.contains(part)) {
            findings.push(format!("{}: `{empty}` says nothing about what is inside", source.path));
        }
    }
    report(&findings);
}

#[test]
fn groups_and_single_paths_are_read() {
    let code = "use crate::types::Key;\npub use embergrid_core::{expr::{Node, self}, store as s,\n feed};\nlet x = embergrid_engine::Model;\nmycrate::no();";
    let found = imported(code);
    let found: Vec<(&str, &str)> =
        found.iter().map(|(layer, name)| (layer.as_str(), name.as_str())).collect();
    let expected =
        [("crate", "types"), ("core", "expr"), ("core", "store"), ("core", "feed"), ("engine", "Model")];
    assert_eq!(found, expected);
}

#[test]
fn nested_groups_are_written_out() {
    let code = "use a::b;\nuse std::{\n    fs,\n    sync::{Arc, Mutex},\n    time::Duration,\n};";
    assert_eq!(
        paths_in_groups(code),
        ["std::fs", "std::sync::Arc", "std::sync::Mutex", "std::time::Duration"]
    );
}
