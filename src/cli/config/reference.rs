//! Generates the settings reference from the declarations, defaults and ranges.
//!
//! This is a test: it parses the doc comments out of `file.rs`, and fails if the checked-in page differs.

use std::fmt::Write as _;

use expect_test::expect_file;
use toml::{Table, Value};

use super::{Config, ranges::ranges};

/// The source file that declares the sections.
const SOURCE: &str = include_str!("file.rs");

const HEAD: &str = "\
# Settings

`embergrid node` reads its settings from a TOML file (`--config`), then from the environment (`EMBERGRID_NODE__DATA_DIR` is `data_dir` under
`[node]`), then from its flags; later ones win. An unknown key is an error with a suggestion. `embergrid node --print-config` prints the
effective settings.

Secrets are not settings. The cluster secret comes from `EMBERGRID_CLUSTER_SECRET`, or from the file that `EMBERGRID_CLUSTER_SECRET_FILE` names;
during a rotation, the previous secret from `EMBERGRID_PREVIOUS_SECRET` or `EMBERGRID_PREVIOUS_SECRET_FILE`; the first administrator's
access token from the file that `EMBERGRID_ADMIN_TOKEN_FILE` names.
";

/// A field of a section, as the source declares it.
struct Field {
    name: String,
    /// Its Rust type.
    kind: String,
    /// Its doc comment, on one line.
    says: String,
}

/// Parses the fields of a struct. Relies on rustfmt's layout and on a doc comment for every field; lints
/// enforce both.
fn fields(of: &str) -> Vec<Field> {
    let head = format!("pub struct {of} {{");
    let (_, body) = SOURCE.split_once(&head).unwrap();

    let mut fields = Vec::new();
    let mut says = Vec::new();
    for line in body.lines().map(str::trim).take_while(|line| *line != "}") {
        if let Some(text) = line.strip_prefix("/// ") {
            says.push(text);
        } else if let Some((name, kind)) = line.strip_prefix("pub ").and_then(|field| field.split_once(": "))
        {
            let says = std::mem::take(&mut says).join(" ");
            fields.push(Field { name: name.to_owned(), kind: kind.trim_end_matches(',').to_owned(), says });
        }
    }
    fields
}

/// Formats a value with the unit from its name's suffix.
fn shown(name: &str, value: &Value) -> String {
    let number = value.as_integer().unwrap_or_default();
    match name.rsplit('_').next() {
        Some("ms") => format!("`{value}` ms"),
        Some("us") => format!("`{value}` µs"),
        Some("s") => format!("`{value}` s"),
        Some("bytes") if number >= 1 << 20 => format!("`{value}` ({} MiB)", number >> 20),
        _ => format!("`{value}`"),
    }
}

#[test]
fn reference_of_settings() {
    let config = Config::default();
    let defaults = Table::try_from(&config).unwrap();
    let ranges = ranges(&config);

    let mut page = HEAD.to_owned();
    for Field { name: section, kind, says } in fields("Config") {
        write!(page, "\n## `[{section}]`\n\n{says}\n\n| | default | range | |\n|---|---|---|---|\n").unwrap();
        for Field { name, says, .. } in fields(&kind) {
            let default = defaults[&section].get(&name).map(|value| shown(&name, value)).unwrap_or_default();
            let range = ranges.iter().find(|range| range.key == format!("{section}.{name}"));
            let range = range.map(ToString::to_string).unwrap_or_default();
            writeln!(page, "| `{name}` | {default} | {range} | {says} |").unwrap();
        }
    }
    expect_file!["../../docs/reference/settings.md"].assert_eq(&page);
}
