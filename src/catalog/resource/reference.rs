//! Generates the reference page of resources from the registry and the JSON Schemas of its kinds, and tests
//! that `docs/reference/resources.md` matches it.

use std::{collections::VecDeque, fmt::Write as _};

use expect_test::expect_file;
use schemars::SchemaGenerator;
use serde_json::{Map, Value};

use super::kinds;

const HEAD: &str = "\
# Resources

A file holds any number of resources, each as a table `[KIND.NAME]` with the keys of its spec. \
`embergrid apply` creates or changes them, and
`embergrid get` prints them with their status. The kinds are listed in the order in which they are applied.
";

/// The Markdown that is being written, with the schemas that a `$ref` may name.
struct Page<'a> {
    text: String,
    definitions: &'a Map<String, Value>,
}

impl<'a> Page<'a> {
    /// Follows the `$ref` of a schema, if it has one.
    fn resolve(&self, schema: &'a Value) -> &'a Value {
        let name = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        name.map_or(schema, |name| &self.definitions[name])
    }

    /// The alternatives of a schema, without null; the schema itself if it has none.
    fn alternatives(&self, schema: &'a Value) -> Vec<&'a Value> {
        let schema = self.resolve(schema);
        match schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
            Some(all) => all
                .iter()
                .filter(|one| one["type"] != "null")
                .flat_map(|one| self.alternatives(one))
                .collect(),
            None => vec![schema],
        }
    }

    /// The type of a field as the page shows it, such as `list of string`.
    fn type_name(&self, schema: &'a Value) -> String {
        let name = |one: &'a Value| match one["type"].as_str().or(one["type"][0].as_str()).unwrap() {
            _ if one["const"].is_string() => format!("`{}`", one["const"]),
            "array" => format!("list of {}", self.type_name(&one["items"])),
            "object" if one["additionalProperties"].is_object() => {
                format!("table of {}", self.type_name(&one["additionalProperties"]))
            }
            "object" => "table".to_owned(),
            scalar => scalar.to_owned(),
        };
        self.alternatives(schema).into_iter().map(name).collect::<Vec<_>>().join(", ")
    }

    /// The description of a field, followed by those of its choices.
    fn meaning(&self, field: &'a Value) -> String {
        let choices = self.alternatives(field).into_iter().filter(|one| one["const"].is_string());
        let choices: String =
            choices.map(|one| format!(" `{}`: {}", one["const"], description(one))).collect();
        description(field) + &choices
    }

    /// The table of a spec, or one for each value of its `type`.
    fn spec(&mut self, root: &'a Value) {
        for variant in self.alternatives(root) {
            if let Some(tag) = variant["properties"]["type"]["const"].as_str() {
                write!(self.text, "\n### `type = \"{tag}\"`\n\n{}\n", description(variant)).unwrap();
            }
            self.table("spec", variant);
        }
    }

    /// Writes one row for each field of a struct, then for those of the structs within it. The tag of a
    /// variant gets no row.
    fn table(&mut self, title: &str, root: &'a Value) {
        write!(self.text, "\n| {title} | type | default | |\n|---|---|---|---|\n").unwrap();
        let mut structs = VecDeque::from([(String::new(), self.resolve(root))]);
        while let Some((prefix, object)) = structs.pop_front() {
            for (key, field) in object["properties"].as_object().unwrap() {
                if field["const"].is_string() {
                    continue;
                }

                let is_required =
                    object["required"].as_array().is_some_and(|keys| keys.iter().any(|one| one == key));
                let default = match &field["default"] {
                    Value::Null if is_required && title == "spec" => "required".to_owned(),
                    Value::Null => String::new(),
                    value => format!("`{value}`"),
                };
                let kind = self.type_name(field);
                let meaning = self.meaning(field);
                writeln!(self.text, "| `{prefix}{key}` | {kind} | {default} | {meaning} |").unwrap();

                for one in self.alternatives(field) {
                    let nested = [(".", one), ("[].", self.resolve(&one["items"]))].into_iter();
                    let nested = nested.filter(|(_, nested)| nested["properties"].is_object());
                    structs.extend(nested.map(|(step, nested)| (format!("{prefix}{key}{step}"), nested)));
                }
            }
        }
    }
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_else(|| panic!("no description in {schema}")).replace('\n', " ")
}

#[test]
fn reference_of_resources() {
    let mut generator = SchemaGenerator::default();
    let schemas: Vec<_> = kinds().iter().map(|kind| (kind, kind.schemas(&mut generator))).collect();
    let mut page = Page { text: HEAD.to_owned(), definitions: generator.definitions() };

    for (kind, (spec, status)) in &schemas {
        let about = description(page.resolve(spec.as_value()));
        let info = kind.info();
        write!(page.text, "\n## {}\n\n{about}\n\n{}\n", kind.name(), info.grants).unwrap();
        page.spec(spec.as_value());
        page.table("status", status.as_value());
    }

    expect_file!["../../docs/reference/resources.md"].assert_eq(&page.text);
}
