//! The handlers of HTTP requests about one row, or about the rolling features of one entity.
//!
//! Each reads the map, the key and the options from a [`Call`] whose grant has been checked, calls the
//! service, and encodes the outcome as JSON. *Rolling features* are aggregates over the earlier events of an
//! *entity*, such as a card.

use std::{num::NonZeroU64, str::FromStr, sync::Arc};

use axum::{
    http::header::{IF_MATCH, IF_NONE_MATCH},
    response::Response,
};
use bytes::Bytes;
use embergrid_base::row::Parameters;
use embergrid_client::wire::v1::{self, PutMode};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use embergrid_definitions::expr;
use embergrid_service::{
    WriteOptions, no_row,
    offload::offload,
    row_json::{Members, Old, Removed, Replaced, Stored, Written, keyed},
    rows::feature_values,
};
use embergrid_types::{Class, Error, Key, Result, RowVersion};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{call::Call, decode, encode::respond, parameter, route::Need};

/// The result of a put or an update. A condition that was not met is a conflict.
pub(super) fn written<'a>(map: &'a MapView, key: &Key, outcome: &'a Outcome) -> Result<Written<'a>> {
    match (outcome.applied || outcome.queued, outcome.version) {
        (true, _) => Written::of_outcome(map, outcome),
        (false, Some(version)) => Err(Error::conflict(format!("the row {key} exists, in version {version}"))),
        (false, None) => Err(Error { class: Class::Conflict, ..no_row(map, key) }),
    }
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let record = call.service.get(&call.caller, &map, &key).await?;
    respond(&keyed(&key, Stored::of_record(&call.service.latest(&map), &record)?))
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let put = put_options(&call)?;
    let want_old = call.flag(parameter::OLD)?;
    let options = write_options(&call)?;

    // The body is read last, so that no memory is spent on a request that is rejected anyway.
    let put = v1::PutOp { value: value(&call, &map).await?, want_old, ..put };
    let outcome = call.service.put(&call.caller, &map, &key, put, options).await?;

    let map = call.service.for_reply(&map, &outcome);
    let written = written(&map, &key, &outcome)?;
    let old = want_old.then(|| Old::of_record(&map, outcome.old.as_ref())).transpose()?;
    respond(&keyed(&key, Replaced { written, old }))
}

pub(super) async fn remove(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let outcome = call
        .service
        .remove(&call.caller, &map, &key, expected_version(&call)?, write_options(&call)?)
        .await?;
    let map = call.service.latest(&map);
    respond(&keyed(
        &key,
        Removed { removed: outcome.applied, old: Old::of_record(&map, outcome.old.as_ref())? },
    ))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [{"update": "SET n = n + :step", "parameters": {"step": 1}}]))]
pub(super) struct Execute {
    update: String,
    /// The values of the placeholders `:name` in `update`.
    #[serde(default)]
    parameters: Parameters,
}

pub(super) async fn execute(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let Execute { update, parameters } = call.json().await?;
    let update = expr::bind(&update, &parameters)?.into_owned();
    let outcome = call.service.execute(&call.caller, &map, &key, update, write_options(&call)?).await?;
    respond(&keyed(&key, Stored::of_update(&call.service.latest(&map), &outcome)?))
}

/// A dry run of a put: returns the row with the features and scores that it would get, and stores nothing.
pub(super) async fn predict(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let value = value(&call, &map).await?;
    let put = v1::PutOp { value, mode: PutMode::DryRun.into(), ..Default::default() };
    let record = computed(call.service.put(&call.caller, &map, &key, put, WriteOptions::default()).await?)?;
    respond(&keyed(&key, Stored::of_record(&call.service.latest(&map), &record)?))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct EntityFeatures<'a> {
    entity: &'a str,
    features: Members<'a>,
}

pub(super) async fn features(call: Call) -> Result<Response> {
    let map = call.map()?;
    let name = call.text(parameter::ENTITY);
    let entity = call.segment("entity");
    let record =
        computed(call.service.features(&call.caller, &map, name, entity, call.parse(parameter::AT)?).await?)?;
    let map = call.service.latest(&map);
    respond(&EntityFeatures { entity, features: Members(feature_values(&map, name, &record)?.collect()) })
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Forgotten {
    forgotten: u64,
}

/// Drops the state from which an entity's rolling features are computed. Its rows stay.
pub(super) async fn forget(call: Call) -> Result<Response> {
    let map = call.map()?;
    let name = call.text(parameter::ENTITY);
    let forgotten = call.service.forget_entity(&call.caller, &map, name, call.segment("entity")).await?;
    respond(&Forgotten { forgotten })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [{"idle_ms": 86400000}]))]
pub(super) struct Idle {
    /// The least age of an entity's newest event, in milliseconds.
    idle_ms: u64,
}

pub(super) async fn forget_idle(call: Call) -> Result<Response> {
    let map = call.map()?;
    let Idle { idle_ms } = call.json().await?;
    respond(&Forgotten { forgotten: call.service.forget_idle(&call.caller, &map, idle_ms).await? })
}

/// The value in the body.
async fn value(call: &Call, map: &Arc<MapView>) -> Result<Bytes> {
    let unit = call.parse(parameter::TIME_UNIT)?;
    let body = call.body().await?;
    let map = map.clone();
    offload(body.len(), move || decode::value(&map.map, unit, &body)).await
}

/// The row that the partition's primary has computed for a dry run or a read of features.
fn computed(outcome: Outcome) -> Result<Record> {
    outcome.record.ok_or_else(|| Error::internal("the answer lacks the row"))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [{"ttl_ms": 60000}, {"ttl_ms": null}], "required" = ["ttl_ms"]))]
pub(super) struct Ttl {
    /// Milliseconds from now; null for no expiry.
    #[serde(deserialize_with = "Option::deserialize")]
    ttl_ms: Option<NonZeroU64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Versioned {
    version: Option<RowVersion>,
}

pub(super) async fn set_ttl(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let Ttl { ttl_ms } = call.json().await?;
    let ttl_ms = ttl_ms.map_or(0, NonZeroU64::get);
    let outcome = call.service.set_ttl(&call.caller, &map, &key, ttl_ms, write_options(&call)?).await?;
    respond(&keyed(&key, Versioned { version: outcome.version }))
}

/// The map and the key that the request names.
pub(super) fn locate(call: &Call) -> Result<(Arc<MapView>, Key)> {
    let map = call.map()?;
    let key = Key::parse(call.segment("key"), map.map.key_kind, call.text(parameter::AFFINITY))?;
    Ok((map, key))
}

#[derive(JsonSchema)]
#[schemars(inline, rename_all = "snake_case")]
pub(super) enum Presence {
    Absent,
    Present,
}

impl FromStr for Presence {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text {
            "absent" => Ok(Presence::Absent),
            "present" => Ok(Presence::Present),
            _ => Err(CONDITIONS),
        }
    }
}

/// A put without its value: the condition and the time to live.
pub(super) fn put_options(call: &Call) -> Result<v1::PutOp> {
    let (mode, expected_version) = match (call.parse(parameter::IF)?, expected_version(call)?) {
        (None, None) => (PutMode::Always, 0),
        (Some(Presence::Absent), None) => (PutMode::IfAbsent, 0),
        (Some(Presence::Present), None) => (PutMode::IfPresent, 0),
        (None | Some(Presence::Present), Some(version)) => (PutMode::IfVersion, version),
        (Some(Presence::Absent), Some(_)) => {
            return Err(Error::invalid("an absent row has no version").hint(CONDITIONS));
        }
    };

    let mode = match (mode, call.flag(parameter::RESCORE)?) {
        (PutMode::Always, false) => PutMode::Always,
        (PutMode::Always, true) => PutMode::Rescore,
        // A condition reveals something about the stored row, so it needs the grant to read too.
        (conditional, false) => call.check(Need::Update).map(|()| conditional)?,
        (_, true) => {
            return Err(Error::invalid("a put with `rescore` takes no condition").hint("omit one of them"));
        }
    };

    let ttl_ms = call.parse(parameter::TTL_MS)?.map_or(0, NonZeroU64::get);
    Ok(v1::PutOp { mode: mode.into(), expected_version, ttl_ms, ..Default::default() })
}

const CONDITIONS: &str = "give one of `?if=absent`, `?if=present` and `?if_version=N`";

fn expected_version(call: &Call) -> Result<Option<u64>> {
    // HTTP's own conditions are rejected. Ignoring them would turn a conditional write into an unconditional
    // one.
    if call.headers.contains_key(IF_MATCH) || call.headers.contains_key(IF_NONE_MATCH) {
        return Err(
            Error::invalid("rows have no entity tags for `if-match` or `if-none-match`").hint(CONDITIONS)
        );
    }
    call.parse(parameter::IF_VERSION)
}

pub(super) fn write_options(call: &Call) -> Result<WriteOptions> {
    let deadline_ms = call.parse(parameter::DEADLINE_MS)?.unwrap_or(0);
    Ok(WriteOptions { deadline_ms, idempotency_key: call.idempotency_key })
}
