//! Prints resources as TOML, in a form that a user can edit and apply again.
//!
//! Specs arrive as untyped JSON. They are printed through a [`Tree`], which keeps the order of their fields.

use embergrid_types::Result;

use super::{
    Json, Resource,
    file::FORMAT,
    tree::{Tree, toml_key},
};

/// A longer array or table is written on several lines.
const MAX_INLINE_BYTES: usize = 100;

/// A file that apply accepts: each spec as `[KIND.NAME]`, followed by its status in comments.
pub fn toml_file(resources: &[Resource]) -> Result<String> {
    let mut text = format!("format = {FORMAT}\n");
    for Resource { kind, name, spec, status } in resources {
        text.push('\n');
        text.push_str(&toml_section(&format!("{}.{}", toml_key(kind), toml_key(name)), spec)?);

        let status: Tree = status.parse()?;
        if !status.members().is_empty() {
            text.extend(section("status", &status).lines().map(|line| format!("# {line}\n")));
        }
    }
    Ok(text)
}

/// An object as the TOML table `[header]`.
pub fn toml_section(header: &str, object: &Json) -> Result<String> {
    Ok(section(header, &object.parse()?))
}

/// An object as a whole TOML file, whose keys are under no header.
pub fn toml_document(object: &Json) -> Result<String> {
    Ok(members("", &object.parse()?))
}

fn section(header: &str, table: &Tree) -> String {
    format!("[{header}]\n{}", members(&format!("{header}."), table))
}

/// Prints the members of a table, whose path is `prefix`. Long or nested tables in it become sections of
/// their own, which come last: in TOML, every key after a header belongs to that header's table.
fn members(prefix: &str, table: &Tree) -> String {
    let mut text = String::new();
    let mut subsections = String::new();
    for (key, value) in table.members() {
        match value {
            Tree::Table(_) if !is_short(value) => {
                subsections.push_str(&section(&format!("{prefix}{key}"), value))
            }
            Tree::Array(elements) if !is_short(value) => {
                let lines: String = elements.iter().map(|element| format!("  {element},\n")).collect();
                text.push_str(&format!("{key} = [\n{lines}]\n"));
            }
            _ => text.push_str(&format!("{key} = {value}\n")),
        }
    }
    text + &subsections
}

/// Whether a value is flat, and fits on one line.
fn is_short(value: &Tree) -> bool {
    let is_scalar = |value: &Tree| matches!(value, Tree::Scalar(_));
    let is_flat = match value {
        Tree::Scalar(_) => true,
        Tree::Array(elements) => elements.iter().all(is_scalar),
        Tree::Table(members) => members.iter().all(|(_, member)| is_scalar(member)),
    };
    is_flat && value.to_string().len() <= MAX_INLINE_BYTES
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn printed(spec: &str, status: &str) -> String {
        let text = format!(r#"{{"kind": "map", "name": "m", "spec": {spec}, "status": {status}}}"#);
        toml_file(&[Json::parse_str(&text).unwrap()]).unwrap()
    }

    #[test]
    fn fields_keep_their_order_and_the_status_is_a_comment() {
        let spec = r#"{"z": {"b": [{"y": 1, "x": 2.0}]}, "key": {"name": "id"}, "none": null, "a": [true]}"#;
        assert_eq!(
            printed(spec, r#"{"bindings": ["b\nc"]}"#),
            "format = 1\n\n[map.m]\nkey = { name = \"id\" }\na = [true]\n\
             [map.m.z]\nb = [\n  { y = 1, x = 2.0 },\n]\n\
             # [status]\n# bindings = [\"b\\nc\"]\n"
        );
    }

    #[test]
    fn any_spec_reads_back() {
        let spec = json!({
            "a.b": [1, -2, 2.0, 0.1, 1e300, 1e-300, true, [], {}],
            "nested": { "": { "text": "\"\\\n\u{0}\u{7f}\u{1f600}'" }, "long": "x".repeat(200) },
        });
        let read: Value = toml::from_str(&printed(&spec.to_string(), "{}")).unwrap();
        assert_eq!(read["map"]["m"], spec);
    }
}
