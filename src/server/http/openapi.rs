//! The OpenAPI description: its paths are made from the table of routes, and refer to `components.json` and to schemas that are
//! derived from types.

use std::sync::LazyLock;

use axum::response::Response;
use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Value, json};

use super::{
    call::IF_MAP_LAYOUT,
    encode,
    route::{Handler, Need, Route},
    table::table,
};
use embergrid_base::resource::Applied;
use embergrid_core::catalog::{ResourceKind, kinds};
use embergrid_service::IdempotencyKey;

const DESCRIPTION: &str =
    "An in-memory data grid that scores: feature maps in memory, trained models next to the rows.";

pub(super) fn serve() -> Response {
    static TEXT: LazyLock<String> = LazyLock::new(|| description().to_string());
    encode::response(TEXT.as_str().into())
}

fn description() -> Value {
    let mut components: Value = include_str!("components.json").parse().expect("the file is JSON");
    add_resources(&mut components);
    let mut paths = json!({});
    for route in table() {
        paths[route.path][route.method.to_lowercase()] = operation(route, &components);
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Embergrid", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION },
        "paths": paths,
        "components": components,
    })
}

/// Adds the schemas that are derived from the structs of the resources.
fn add_resources(components: &mut Value) {
    let variants: Value = add_schemas(components, SchemaSettings::draft2020_12(), |generator| {
        generator.subschema_for::<Applied>();
        let variant = |kind: &&dyn ResourceKind| {
            let (spec, status) = kind.schemas(generator);
            json!({ "properties": { "kind": { "const": kind.name() }, "spec": spec, "status": status } })
        };
        kinds().iter().map(variant).collect()
    });
    components["schemas"]["Resource"]["oneOf"] = variants;
    let names: Value = kinds().iter().map(|kind| kind.name()).collect();
    components["parameters"]["path.kind"]["schema"] = json!({ "type": "string", "enum": names });
}

fn operation(route: &Route, components: &Value) -> Value {
    let segments = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let names = segments
        .map(|name| format!("path.{name}"))
        .chain(route.parameters.iter().map(|name| format!("query.{name}")))
        .chain(IdempotencyKey::HEADERS.iter().filter(|_| route.is_keyed).map(|name| format!("header.{name}")))
        .chain(route.path.contains("{map}").then(|| format!("header.{IF_MAP_LAYOUT}")));
    let mut operation = json!({
        "operationId": match route.handler { Handler::Guarded(Need::Admin(_), _) => route.name.to_owned(), _ => route.name.to_lowercase().replace('/', "").replace(' ', "_") },
        "summary": route.says.replace(['[', ']'], ""),
        "parameters": names.map(|name| reference("parameters", &name)).collect::<Value>(),
        "responses": { "default": body(components, "responses", "Error") },
    });
    for (status, name) in &route.responses {
        operation["responses"][status.to_string()] = body(components, "responses", name);
    }
    if let Some(name) = route.request {
        operation["requestBody"] = body(components, "requestBodies", name);
    }
    if let Some(grant) = route.grant() {
        operation["description"] = match route.handler {
            Handler::Guarded(Need::ByKind, _) => grants_by_kind(),
            _ => format!("In a cluster with users it takes a grant: {grant}."),
        }
        .into();
        operation["security"] = json!([{}, { "token": [] }]);
    }
    operation
}

fn grants_by_kind() -> String {
    let items: Vec<String> =
        kinds().iter().map(|kind| format!("- `{}`. {}", kind.name(), kind.info().grants)).collect();
    format!("In a cluster with users each resource takes the grants of its kind:\n\n{}", items.join("\n"))
}

/// The request body or response of this name; without one, JSON of the schema of this name.
fn body(components: &Value, section: &str, name: &str) -> Value {
    if components[section].get(name).is_some() {
        return reference(section, name);
    }
    let content = json!({ "application/json": { "schema": reference("schemas", name) } });
    match section {
        "responses" => json!({ "description": name, "content": content }),
        _ => json!({ "required": true, "content": content }),
    }
}

/// Adds the schemas of the types that `register` names, and of the types that they contain. Returns its result.
fn add_schemas<T>(
    components: &mut Value,
    mut settings: SchemaSettings,
    register: fn(&mut SchemaGenerator) -> T,
) -> T {
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    let registered = register(&mut generator);
    for (name, schema) in generator.take_definitions(true) {
        let previous = std::mem::replace(&mut components["schemas"][&name], schema);
        assert!(previous.is_null(), "two schemas are named `{name}`");
    }
    registered
}

fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_an_operation_of_its_own() {
        let paths = &description()["paths"];
        let id =
            |route: &Route| paths[route.path][route.method.to_lowercase()]["operationId"].as_str().unwrap();
        assert_eq!(table().iter().map(id).collect::<BTreeSet<_>>().len(), table().len());
        assert!(table().iter().all(|route| !route.says.is_empty()));
    }

    #[test]
    fn the_components_are_those_that_are_referred_to() {
        let description = description();
        let text = description.to_string();
        let referred =
            text.split('"').filter_map(|text| text.strip_prefix("#/components/")).map(str::to_owned);
        let defined =
            ["parameters", "requestBodies", "responses", "schemas"].into_iter().flat_map(|section| {
                description["components"][section]
                    .as_object()
                    .unwrap()
                    .keys()
                    .map(move |name| format!("{section}/{name}"))
            });
        assert_eq!(referred.collect::<BTreeSet<_>>(), defined.collect());
    }
}
