//! REST shorthands for the administrative calls on resources.
//!
//! A *resource* is an object that users define, such as a map, a model or a binding (which scores a map's
//! rows with a model). The general calls list, get, apply and delete resources of any kind. The handlers here
//! translate paths such as `/v1/maps/{map}` into those calls; a `PUT` applies one resource.

use std::collections::BTreeMap;

use axum::{http::StatusCode, response::Response};
use embergrid_api::{
    admin::{Apply, Delete, Get, List},
    resource::{Json, Resource, Target, model::ModelSpec},
};
use embergrid_endpoints as endpoints;
use embergrid_types::{Error, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    admin::{document, response},
    call::Call,
    parameter,
};

/// The `spec` of a `Resource` of this kind, or the whole resource. It may omit what the path says. TOML is
/// accepted too.
#[derive(JsonSchema)]
#[schemars(with = "Json")]
pub(super) enum Spec {}

/// One list, under `maps`, `models` or `bindings`.
#[derive(Serialize, JsonSchema)]
pub(super) struct ResourcesByKind(BTreeMap<String, Vec<Resource>>);

/// The resources of the kind in the path.
pub(super) async fn list(call: Call) -> Result<Response> {
    respond(
        &endpoints::list(&call.service, &call.caller, List { kind: Some(call.segment("kind").to_owned()) })
            .await?,
    )
}

/// The resources of one kind, under its plural.
pub(super) async fn list_kind(call: Call, kind: &'static str) -> Result<Response> {
    let listed = endpoints::list(&call.service, &call.caller, List { kind: Some(kind.to_owned()) }).await?;
    respond(&ResourcesByKind(BTreeMap::from([(format!("{kind}s"), listed.resources)])))
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    respond(
        &endpoints::get(&call.service, &call.caller, Get { kind: kind.to_owned(), name: name.to_owned() })
            .await?,
    )
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    apply_one(&call, text(&call).await?, Target::new(kind, Some(name))).await
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    let (kind, name) = named(&call);
    respond(
        &endpoints::delete(
            &call.service,
            &call.caller,
            Delete { kind: kind.to_owned(), name: name.to_owned() },
        )
        .await?,
    )
}

/// Creates or changes a map. Without a body the map is plain: it holds bytes, and has no schema.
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
    let map = call.map()?;
    let name = call.segment("binding");
    if call.service.grid().catalog().binding(name)?.map != map.map.id {
        return Err(Error::not_found(format!("the map `{}` has no binding `{name}`", map.map.name)));
    }
    delete(call).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [{"version": 2}]))]
pub(super) struct Alias {
    version: u32,
}

pub(super) async fn put_alias(call: Call) -> Result<Response> {
    let Alias { version } = call.json().await?;
    let spec = Json::of(&ModelSpec::alias(call.segment("alias"), version)).to_string();
    apply_one(&call, spec, Target::new("model", Some(call.segment("model")))).await
}

/// The kind and the name in the path. The path of a shorthand has a segment that is named after the kind.
fn named(call: &Call) -> (&str, &str) {
    let mut shorthands = ["binding", "map", "model"].into_iter().map(|kind| (kind, call.segment(kind)));
    shorthands.find(|(_, name)| !name.is_empty()).unwrap_or((call.segment("kind"), call.segment("name")))
}

async fn text(call: &Call) -> Result<String> {
    document(&call.body().await?).map(str::to_owned)
}

async fn apply_one(call: &Call, text: String, target: Target) -> Result<Response> {
    let request = Apply {
        dry_run: call.flag(parameter::DRY_RUN)?,
        create_only: call.flag(parameter::CREATE_ONLY)?,
        force: call.flag(parameter::FORCE)?,
        target: Some(target),
        ..Apply::document("body", text)
    };
    respond(&endpoints::apply(&call.service, &call.caller, request).await?.applied.pop())
}

fn respond(reply: &impl Serialize) -> Result<Response> {
    Ok(response(StatusCode::OK, &Json::of(reply)))
}
