//! Resources: the routes for all kinds, and the shorthands for maps, models and bindings.

use std::collections::BTreeMap;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Deserialize;

use super::{call::Call, encode::respond};
use embergrid_base::{
    resource::{Applied, ApplyOptions, Json, Source, Target, model::ModelSpec},
    types::{Error, Result},
};

pub(super) async fn apply(call: Call) -> Result<Response> {
    let applied = apply_text(&call, text(&call).await?, None).await?;
    respond(&BTreeMap::from([("applied", applied)]))
}

/// The resources of the kind in the path; of all kinds if it has none.
pub(super) async fn list(call: Call) -> Result<Response> {
    let kind = Some(call.segment("kind")).filter(|kind| !kind.is_empty());
    respond(&BTreeMap::from([("resources", call.service.list_resources(&call.caller, kind).await?)]))
}

/// The resources of one kind, under its plural.
pub(super) async fn list_kind(call: Call, kind: &'static str) -> Result<Response> {
    respond(&BTreeMap::from([(
        format!("{kind}s"),
        call.service.list_resources(&call.caller, Some(kind)).await?,
    )]))
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    respond(&call.service.get_resource(&call.caller, kind, name).await?)
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    apply_one(&call, text(&call).await?, Target::new(kind, Some(name))).await
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    deleted(call.service.delete_resource(&call.caller, kind, name).await?)
}

/// The response to a deletion.
pub(super) fn deleted(leftovers: Vec<String>) -> Result<Response> {
    if leftovers.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    respond(&BTreeMap::from([("leftovers", leftovers)]))
}

/// Without a body the map is plain.
pub(super) async fn put_map(call: Call) -> Result<Response> {
    let text = Some(text(&call).await?).filter(|text| !text.is_empty());
    let text = text.unwrap_or_else(|| r#"kind = "plain""#.to_owned());
    apply_one(&call, text, Target::new("map", Some(call.segment("map")))).await
}

pub(super) async fn put_binding(call: Call) -> Result<Response> {
    let implied = vec![("map".to_owned(), call.segment("map").to_owned())];
    let target = Target { implied, ..Target::new("binding", Some(call.segment("binding"))) };
    apply_one(&call, text(&call).await?, target).await
}

pub(super) async fn delete_binding(call: Call) -> Result<Response> {
    let (map, name) = (call.map()?, call.segment("binding"));
    if call.service.grid().catalog().binding(name)?.map != map.map.id {
        return Err(Error::not_found(format!("the map `{}` has no binding `{name}`", map.map.name)));
    }
    delete(call).await
}

pub(super) async fn put_alias(call: Call) -> Result<Response> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Alias {
        version: u32,
    }
    let Alias { version } = call.json(r#"{"version": 2}"#).await?;
    let spec = Json::of(&ModelSpec::alias(call.segment("alias"), version)).to_string();
    apply_one(&call, spec, Target::new("model", Some(call.segment("model")))).await
}

/// The kind and the name in the path. The path of a shorthand has a segment that is named after the kind.
fn named(call: &Call) -> (&str, &str) {
    let mut shorthands = ["binding", "map", "model"].into_iter().map(|kind| (kind, call.segment(kind)));
    shorthands.find(|(_, name)| !name.is_empty()).unwrap_or((call.segment("kind"), call.segment("name")))
}

async fn text(call: &Call) -> Result<String> {
    String::from_utf8(call.body().await?.into())
        .map_err(|error| Error::invalid(format!("the body is not UTF-8: {error}")))
}

async fn apply_text(call: &Call, text: String, target: Option<Target>) -> Result<Vec<Applied>> {
    let options = ApplyOptions {
        dry_run: call.parse("dry_run")?.unwrap_or(false),
        create_only: call.parse("create_only")?.unwrap_or(false),
        force: call.parse("force")?.unwrap_or(false),
        target,
    };
    call.service.apply(&call.caller, vec![Source { place: "body".to_owned(), text }], options).await
}

async fn apply_one(call: &Call, text: String, target: Target) -> Result<Response> {
    respond(&apply_text(call, text, Some(target)).await?.pop())
}
