//! Maps and bindings.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use super::{call::Call, encode::respond, transcode::to_toml};
use embergrid_base::{
    row::Column,
    types::{Error, MAX_DOCUMENT_BYTES, Result},
};
use embergrid_core::catalog::{Action, Binding, BindingFile, Catalog, Map};

pub(super) async fn list_maps(call: Call) -> Result<Response> {
    let catalog = call.service.grid().catalog();
    let maps = catalog.maps().filter(|map| call.caller.may(Action::Describe(&map.name)));
    respond(&json!({ "maps": maps.map(|found| map(&catalog, found)).collect::<Value>() }))
}

pub(super) async fn get_map(call: Call) -> Result<Response> {
    let catalog = call.service.grid().catalog();
    respond(&map(&catalog, catalog.map(call.segment("map"))?))
}

pub(super) async fn create_map(call: Call) -> Result<Response> {
    let (name, body) = (call.segment("map"), call.body().await?);
    let schema = (!body.is_empty()).then(|| file(&body, &[("map", name)])).transpose()?;
    let reply = call.service.create_map(&call.caller, name, schema.as_deref()).await?;
    let outcome = reply.outcome().as_str_name().trim_start_matches("MAP_OUTCOME_").to_lowercase();
    let catalog = call.service.grid().catalog();
    let mut answer = map(&catalog, catalog.map(name)?);
    (answer["outcome"], answer["changes"]) = (outcome.into(), reply.changes.into());
    respond(&answer)
}

pub(super) async fn drop_map(call: Call) -> Result<Response> {
    call.service.drop_map(&call.caller, call.segment("map")).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn list_bindings(call: Call) -> Result<Response> {
    let catalog = call.service.grid().catalog();
    let bindings = catalog.bindings().filter(|binding| call.caller.may(Action::Describe(&binding.file.map)));
    respond(&json!({ "bindings": bindings.map(|found| binding(found)).collect::<Value>() }))
}

pub(super) async fn apply_binding(call: Call) -> Result<Response> {
    let (map, name) = (&call.map()?.map.name, call.segment("binding"));
    let definition = file(&call.body().await?, &[("map", map), ("name", name)])?;
    let file = BindingFile::parse("binding", &definition)?;
    if file.map != *map || file.name != name {
        return Err(Error::invalid(format!(
            "the body defines the binding `{}` of the map `{}`",
            file.name, file.map
        ))
        .hint("the names in the body and in the path must agree"));
    }
    let unscored = call.service.apply_binding(&call.caller, file).await?.unscored;
    respond(
        &json!({ "binding": binding(call.service.grid().catalog().binding(name)?), "unscored": unscored }),
    )
}

pub(super) async fn delete_binding(call: Call) -> Result<Response> {
    let (map, name) = (&call.map()?.map, call.segment("binding").to_owned());
    if call.service.grid().catalog().binding(&name)?.map != map.id {
        return Err(Error::not_found(format!("the map `{}` has no binding `{name}`", map.name)));
    }
    call.service.delete_binding(&call.caller, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The text of a definition's file. The body is that TOML, or the same as JSON, which may leave out `format` and the names
/// that the path gives. No TOML document begins with a brace.
fn file(body: &[u8], names: &[(&str, &str)]) -> Result<String> {
    if body.len() > MAX_DOCUMENT_BYTES {
        return Err(Error::invalid(format!(
            "the definition has {} bytes, more than the limit of {MAX_DOCUMENT_BYTES}",
            body.len()
        )));
    }
    let text =
        str::from_utf8(body).map_err(|error| Error::invalid(format!("the body is not UTF-8: {error}")))?;
    if !text.trim_start().starts_with('{') {
        return Ok(text.to_owned());
    }
    let defaults = names.iter().map(|(key, name)| (*key, Value::from(*name))).chain([("format", 1.into())]);
    to_toml(body, defaults.collect())
        .map_err(|error| Error::invalid(format!("the body is no definition: {error}")))
}

fn map(catalog: &Catalog, map: &Map) -> Value {
    let columns = |is_listed: fn(&Column) -> bool| -> Value {
        let all = map.schema().into_iter().flat_map(|schema| schema.columns());
        all.filter(|column| is_listed(column)).map(column).collect()
    };
    json!({
        "map": map.name,
        "kind": if map.schema().is_some() { "feature" } else { "plain" },
        "key": { "name": map.key_name, "type": map.key_kind },
        "affinity": map.schema().and_then(|schema| Some(&schema.columns()[schema.affinity()?].name)),
        "columns": columns(|column| !column.is_computed()),
        "rolling": columns(|column| column.is_rolling),
        "scores": columns(|column| column.is_score),
        "ttl_ms": map.expiry.ttl_ms,
        "max_idle_ms": map.expiry.max_idle_ms,
        "lateness_ms": map.rolling.as_ref().map(|rolling| rolling.lateness_ms),
        "keep": map.rolling.as_ref().map(|rolling| rolling.keep),
        "bindings": catalog.bindings_of(map.id).map(|found| binding(found)).collect::<Value>(),
    })
}

fn column(Column { name, kind, nullable, min, max, .. }: &Column) -> Value {
    json!({ "name": name, "type": kind.to_string(), "nullable": nullable, "min": min, "max": max })
}

fn binding(Binding { file, model_version, quantities, .. }: &Binding) -> Value {
    let outputs: Value = quantities.iter().map(|(column, held)| (column.clone(), held.to_string())).collect();
    json!({
        "name": file.name,
        "map": file.map,
        "model": file.model.to_string(),
        "model_version": model_version,
        "mode": file.mode,
        "columns": file.outputs.keys().collect::<Vec<_>>(),
        "outputs": outputs,
    })
}
