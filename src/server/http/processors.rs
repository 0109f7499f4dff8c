//! Entry processors: their versions and their calls; and jobs that update all rows.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{
    admin::start_job,
    batch::{self, Encode},
    call::Call,
    encode::respond,
    models::version,
    route::{Need, Route},
    rows::{locate, write_options},
};
use embergrid_base::{
    resource::processor::check_argument,
    types::{Error, Result},
};
use embergrid_client::wire::v1::{self, op::Verb};
use embergrid_service::row_json::{Invoked, keyed};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST processor version", "/v1/processors/{processor}/versions", Need::DeployProcessor, deploy)
            .says("Deploys the WebAssembly module in the body as a version of an entry processor.")
            .audited_as("Admin/DeployProcessor")
            .query(&["alias"])
            .takes("Module")
            .gives(200, "DeployedProcessor"),
        Route::new("DELETE processor version", "/v1/processors/{processor}/versions/{number}", Need::DeployProcessor, remove)
            .says("Removes a version of a processor that no alias and no unfinished job names.")
            .audited_as("Admin/RemoveProcessor")
            .gives(204, "Done"),
        Route::new("POST invoke", "/v1/maps/{map}/rows/{key}/invoke", Need::Update, invoke)
            .keyed()
            .says("Runs a processor on the key, atomically. Returns its value, and the scores of a row that it writes.")
            .query(&["affinity", "deadline_ms"])
            .takes("Invoke")
            .gives(200, "Invoked"),
        Route::new("POST batch invoke", "/v1/maps/{map}/invoke", Need::Update, invoke_all)
            .keyed()
            .says("Runs a processor on a batch of keys, on each atomically.")
            .takes("BatchInvoke")
            .gives(200, "BatchInvoked")
            .gives(207, "BatchInvoked"),
        Route::new("POST update job", "/v1/maps/{map}/jobs/update", Need::UpdateJob, start_update)
            .says("Starts a job that runs a SQL update or a processor on each stored row, exactly once.")
            .audited_as("Admin/StartJob")
            .takes("UpdateJob")
            .gives(202, "Job"),
    ]
}

async fn deploy(call: Call) -> Result<Response> {
    let (name, alias) = (call.segment("processor"), call.text("alias"));
    let request = v1::DeployProcessorRequest {
        name: name.to_owned(),
        module: call.body().await?,
        alias: alias.map(str::to_owned),
    };
    let v1::DeployProcessorReply { version, created } =
        call.service.deploy_processor(&call.caller, request).await?;
    respond(&json!({ "name": name, "version": version, "created": created, "alias": alias }))
}

async fn remove(call: Call) -> Result<Response> {
    call.service.remove_processor_version(&call.caller, call.segment("processor"), version(&call)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn invoke(call: Call) -> Result<Response> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Invoke {
        processor: String,
        argument: Option<Box<RawValue>>,
    }
    let (map, key) = locate(&call)?;
    let Invoke { processor, argument } = call.json(r#"{"processor": "counter", "argument": 1}"#).await?;
    let op = v1::InvokeOp { processor, argument: text(argument)?, user: None };
    let outcome = call.service.invoke(&call.caller, &map, &key, op, write_options(&call)?).await?;
    respond(&keyed(&key, Invoked::of_outcome(&call.service.for_reply(&map, &outcome), &outcome)?))
}

async fn invoke_all(call: Call) -> Result<Response> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Invoke {
        processor: String,
        argument: Option<Box<RawValue>>,
        keys: Box<RawValue>,
    }
    let Invoke { processor, argument, keys } =
        call.json(r#"{"processor": "counter", "argument": 1, "keys": [17, 18]}"#).await?;
    call.service.check_processor(&processor, call.idempotency_key)?;
    let encode: Encode =
        |page, map, key, done| page.push(&keyed(key, Invoked::of_outcome(map, &done.written()?)?));
    batch::on_keys(
        call,
        &keys,
        Verb::Invoke(v1::InvokeOp { processor, argument: text(argument)?, user: None }),
        encode,
    )
    .await
}

async fn start_update(call: Call) -> Result<Response> {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct UpdateJob {
        update: String,
        processor: String,
        argument: Option<Box<RawValue>>,
        r#where: Option<String>,
        all: bool,
        decide_again: bool,
    }
    call.check(Need::Update)?;
    let UpdateJob { update, processor, argument, r#where, all, decide_again } =
        call.json(r#"{"update": "SET n = n + 1", "where": "n < 100"}"#).await?;
    if all == r#where.is_some() {
        return Err(Error::invalid(r#"an update job takes either `"where": "CONDITION"` or `"all": true`"#));
    }
    let (map, update) = (
        call.segment("map").to_owned(),
        Some(v1::RowUpdate { update, processor, argument: text(argument)?, decide_again }),
    );
    start_job(&call, v1::StartJobRequest { map, update, r#where, ..Default::default() }).await
}

/// The JSON of an argument; empty for null.
fn text(argument: Option<Box<RawValue>>) -> Result<String> {
    let json = argument.as_deref().map_or("", RawValue::get);
    check_argument(json).map(|()| json.to_owned())
}
