//! The directories of `partition` are layers, in the order of the list at the head of its `mod.rs`.

use std::collections::BTreeSet;

use super::{follow, is_start, report, root, sources};

const PARTITION: &str = "src/core/partition/";

/// The directories in the numbered list at the head of the module, lowest first.
fn layers() -> Vec<String> {
    let text = std::fs::read_to_string(root().join(PARTITION).join("mod.rs")).unwrap();
    let mut layers = Vec::new();
    for line in text.lines() {
        let start = format!("//! {}. `", layers.len() + 1);
        if let Some(rest) = line.strip_prefix(&start) {
            let (name, _) = rest.split_once('`').unwrap();
            layers.push(name.to_owned());
        }
    }
    layers
}

/// The names that some code takes from the root of `partition`. `path` is its file, relative to that root.
fn imported_from_root(path: &str, code: &str) -> BTreeSet<String> {
    // `write/mod.rs` reaches the root by `super::`, and `write/lock.rs` by `super::super::`.
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    let relative_root = "super::".repeat(depth);

    let mut found = Vec::new();
    for prefix in ["partition::", &relative_root] {
        for (at, _) in code.match_indices(prefix) {
            if is_start(code, at) {
                follow(&code[at + prefix.len()..], "partition", &mut found);
            }
        }
    }
    found.into_iter().map(|(_, name)| name).collect()
}

#[test]
fn every_directory_is_listed() {
    let mut directories = BTreeSet::new();
    for entry in std::fs::read_dir(root().join(PARTITION)).unwrap() {
        let entry = entry.unwrap();
        if entry.path().is_dir() && entry.file_name() != "tests" {
            directories.insert(entry.file_name().into_string().unwrap());
        }
    }
    assert_eq!(BTreeSet::from_iter(layers()), directories);
}

#[test]
fn no_directory_imports_a_later_one() {
    let layers = layers();
    // A file beside the directories has no rank, and `None` compares below all of them.
    let rank_of = |name: &str| layers.iter().position(|layer| layer == name);
    let is_file = |name: &str| root().join(format!("{PARTITION}{name}.rs")).is_file();

    let mut findings = Vec::new();
    for source in sources() {
        let Some(path) = source.path.strip_prefix(PARTITION) else { continue };
        if path == "mod.rs" || path.starts_with("tests/") {
            continue;
        }

        let own_rank = rank_of(path.split('/').next().unwrap());
        for name in imported_from_root(path, &source.code) {
            // The unit tests in any file may use the fixtures in `tests`.
            if name == "tests" || is_file(&name) {
                continue;
            }

            let rank = rank_of(&name);
            if rank.is_none() {
                // A re-export would hide the directory that the item comes from.
                findings.push(format!("{} imports the re-export {name}: use its defining path", source.path));
            } else if rank > own_rank {
                findings.push(format!("{} imports {name}, which is a later layer", source.path));
            }
        }
    }
    report(&findings);
}

#[test]
fn absolute_and_relative_imports_are_read() {
    let code = "use super::{a::B, c};\nuse super::super::d::E;\nuse crate::{partition::{F, g::H}, store::I};";
    let read = |path| Vec::from_iter(imported_from_root(path, code));
    assert_eq!(read("write/lock.rs"), ["F", "d", "g"]);

    let code = "use super::{a::B, c};";
    assert_eq!(Vec::from_iter(imported_from_root("write/mod.rs", code)), ["a", "c"]);
    assert_eq!(Vec::from_iter(imported_from_root("limits.rs", code)), ["a", "c"]);
}
