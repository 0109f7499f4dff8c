//! Administration: the status of the cluster, its nodes, jobs, token rotation and the caller's identity.

use std::time::Duration;

use axum::{
    Json,
    http::{StatusCode, header::CACHE_CONTROL},
    response::{IntoResponse, Response},
};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use super::{
    bindings,
    call::Call,
    encode::respond,
    route::{Need, Route},
};
use embergrid_base::report::{
    comparison::{BacktestOptions, Comparison},
    drift::{DriftReference, DriftReport},
    explanation::Explanation,
    revisions::RevisionLog,
};
use embergrid_base::types::{Error, JobId, Result, shown_name};
use embergrid_client::wire::v1;
use embergrid_service::{
    Service,
    report::{AuditLog, ClusterStatus, Job, JobList, Rates},
};

/// A request to score the stored rows of a map.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ScoreJob {
    /// The binding that scores the rows.
    binding: String,
    /// A SQL condition that selects the rows; all rows by default. It requires the grant `read` on the map.
    #[serde(rename = "where")]
    condition: Option<String>,
    /// Also replaces the scores behind decisions, which are then lost. It requires the grant `read` on the map.
    #[serde(default)]
    include_decided: bool,
}

/// A request to backfill the stored rows of a map.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BackfillJob {
    /// Replaces the windows of all rows, served ones included. It requires the grant `read` on the map.
    #[serde(default)]
    recompute: bool,
}

/// A request to replace a user's access token.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rotation {
    /// The time for which the current token stays valid; 0 revokes it at once.
    overlap_ms: u64,
}

/// A new access token. It cannot be retrieved again.
#[derive(Serialize, JsonSchema)]
struct RotatedToken {
    user: String,
    token: String,
}

/// The node that a request has affected.
#[derive(Serialize, JsonSchema)]
struct AffectedNode {
    /// The node's id, in hexadecimal.
    id: String,
}

/// The caller.
#[derive(Serialize, JsonSchema)]
struct Identity {
    /// The user's name; null if the cluster has no users.
    user: Option<String>,
    /// Grants such as `read:payments`; `all` if the cluster has no users.
    grants: Vec<String>,
}

/// The credentials that the cluster asks for.
#[derive(Serialize, JsonSchema)]
struct Authentication {
    /// Whether the cluster has users, so that requests need an access token.
    token_required: bool,
}

/// Registers the schemas of the request bodies.
pub(super) fn request_schemas(generator: &mut SchemaGenerator) {
    generator.subschema_for::<ScoreJob>();
    generator.subschema_for::<BackfillJob>();
    generator.subschema_for::<BacktestOptions>();
    generator.subschema_for::<Rotation>();
    generator.subschema_for::<bindings::ShadowRequest>();
    generator.subschema_for::<bindings::CanaryRequest>();
    generator.subschema_for::<bindings::PromoteRequest>();
    generator.subschema_for::<bindings::RollbackRequest>();
}

/// Registers the schemas of the responses.
pub(super) fn response_schemas(generator: &mut SchemaGenerator) {
    generator.subschema_for::<ClusterStatus>();
    generator.subschema_for::<Explanation>();
    generator.subschema_for::<JobList>();
    generator.subschema_for::<Comparison>();
    generator.subschema_for::<RotatedToken>();
    generator.subschema_for::<AffectedNode>();
    generator.subschema_for::<Identity>();
    generator.subschema_for::<Authentication>();
    generator.subschema_for::<Rates>();
    generator.subschema_for::<AuditLog>();
    generator.subschema_for::<DriftReport>();
    generator.subschema_for::<DriftReference>();
    generator.subschema_for::<RevisionLog>();
}

pub(super) fn cluster_routes() -> Vec<Route> {
    vec![
        Route::new("GET status", "/v1/cluster/status", Need::Monitor, status)
            .says("The status of nodes, partitions and maps.")
            .audited_as("Admin/Status")
            .query(&["partitions"])
            .gives(200, "ClusterStatus"),
        Route::new("POST drain node", "/v1/cluster/nodes/{node}/drain", Need::Operate, drain_node)
            .says(
                "Starts moving all replicas off a node. Its state becomes `drained` when it can be stopped.",
            )
            .audited_as("Admin/DrainNode")
            .gives(202, "AffectedNode"),
        Route::new("POST forget node", "/v1/cluster/nodes/{node}/forget", Need::Operate, forget_node)
            .says("Removes a node that is down from the cluster.")
            .audited_as("Admin/ForgetNode")
            .query(&["force"])
            .gives(200, "AffectedNode"),
        Route::new("POST rotate token", "/v1/users/{user}/rotate", Need::Operate, rotate_token)
            .says("Gives a user a new access token.")
            .audited_as("Admin/RotateToken")
            .takes("Rotation")
            .gives(200, "RotatedToken"),
        Route::new("GET whoami", "/v1/whoami", Need::Connect, whoami)
            .says("The name and grants of the caller.")
            .gives(200, "Identity"),
        Route::open("GET authentication", "/v1/authentication", authentication)
            .says("Whether requests need an access token.")
            .gives(200, "Authentication"),
    ]
}

pub(super) fn job_routes() -> Vec<Route> {
    vec![
        Route::new("POST score job", "/v1/maps/{map}/jobs/score", Need::Define, score)
            .says("Starts a job that scores the stored rows.")
            .audited_as("Admin/StartJob")
            .takes("ScoreJob")
            .gives(202, "Job"),
        Route::new("POST backfill job", "/v1/maps/{map}/jobs/backfill", Need::Define, backfill)
            .says("Starts a job that computes added features and replays loaded history, or returns the one in progress.")
            .audited_as("Admin/StartJob")
            .takes("BackfillJob")
            .gives(202, "Job"),
        Route::new("GET jobs", "/v1/jobs", Need::Connect, list_jobs)
            .says("Recent jobs on the maps that the caller administers, oldest first.")
            .audited_as("Admin/ListJobs")
            .gives(200, "JobList"),
        Route::new("GET job", "/v1/jobs/{job}", Need::Job, show_job)
            .says("The state and progress of a job.")
            .audited_as("Admin/DescribeJob")
            .gives(200, "Job"),
        Route::new("POST pause job", "/v1/jobs/{job}/pause", Need::Job, pause_job)
            .says("Pauses a job.")
            .audited_as("Admin/PauseJob")
            .gives(200, "Job"),
        Route::new("POST resume job", "/v1/jobs/{job}/resume", Need::Job, resume_job)
            .says("Resumes a paused job.")
            .audited_as("Admin/ResumeJob")
            .gives(200, "Job"),
        Route::new("POST cancel job", "/v1/jobs/{job}/cancel", Need::Job, cancel_job)
            .says("Cancels a job. The scores that it has stored are kept.")
            .audited_as("Admin/CancelJob")
            .gives(200, "Job"),
    ]
}

async fn status(call: Call) -> Result<Response> {
    let partitions = call.parse("partitions")?.unwrap_or(false);
    respond(&ClusterStatus::from(call.service.status(&call.caller, partitions).await?))
}

async fn drain_node(call: Call) -> Result<Response> {
    expect_no_fields(&call).await?;
    let node = call.service.drain_node(&call.caller, call.segment("node")).await?;
    respond(&AffectedNode { id: node.to_string() }).map(accepted)
}

async fn forget_node(call: Call) -> Result<Response> {
    expect_no_fields(&call).await?;
    let force = call.parse("force")?.unwrap_or(false);
    let node = call.service.forget_node(&call.caller, call.segment("node"), force).await?;
    respond(&AffectedNode { id: node.to_string() })
}

async fn rotate_token(call: Call) -> Result<Response> {
    let Rotation { overlap_ms } = call.json(r#"{"overlap_ms": 3600000}"#).await?;
    let user = call.segment("user");
    let token = call.service.rotate_token(&call.caller, user, Duration::from_millis(overlap_ms)).await?;
    let response = respond(&RotatedToken { user: user.to_owned(), token: token.reveal() })?;
    Ok(([(CACHE_CONTROL, "no-store")], response).into_response())
}

async fn whoami(call: Call) -> Result<Response> {
    respond(&match call.caller.user() {
        Some(user) => Identity {
            user: Some(user.name.clone()),
            grants: user.grants.iter().map(ToString::to_string).collect(),
        },
        None => Identity { user: None, grants: vec!["all".to_owned()] },
    })
}

fn authentication(service: &Service) -> Response {
    Json(Authentication { token_required: service.requires_token() }).into_response()
}

async fn score(call: Call) -> Result<Response> {
    let ScoreJob { binding, condition, include_decided } =
        call.json(r#"{"binding": "fraud", "where": "fraud IS NULL"}"#).await?;
    let map = call.segment("map").to_owned();
    let request =
        v1::StartJobRequest { map, binding, r#where: condition, include_decided, ..Default::default() };
    start_job(&call, request).await
}

async fn backfill(call: Call) -> Result<Response> {
    let BackfillJob { recompute } = call.json(r#"{"recompute": true}"#).await?;
    let map = call.segment("map").to_owned();
    start_job(&call, v1::StartJobRequest { map, backfill: true, recompute, ..Default::default() }).await
}

pub(super) async fn start_job(call: &Call, request: v1::StartJobRequest) -> Result<Response> {
    respond(&Job::from(call.service.start_job(&call.caller, request).await?)).map(accepted)
}

async fn list_jobs(call: Call) -> Result<Response> {
    respond(&JobList::from(call.service.list_jobs(&call.caller).await?))
}

async fn show_job(call: Call) -> Result<Response> {
    respond(&Job::from(call.service.describe_job(&call.caller, job_id(&call)?).await?))
}

async fn pause_job(call: Call) -> Result<Response> {
    expect_no_fields(&call).await?;
    respond(&Job::from(call.service.pause_job(&call.caller, job_id(&call)?).await?))
}

async fn resume_job(call: Call) -> Result<Response> {
    expect_no_fields(&call).await?;
    respond(&Job::from(call.service.resume_job(&call.caller, job_id(&call)?).await?))
}

async fn cancel_job(call: Call) -> Result<Response> {
    expect_no_fields(&call).await?;
    respond(&Job::from(call.service.cancel_job(&call.caller, job_id(&call)?).await?))
}

fn job_id(call: &Call) -> Result<JobId> {
    let text = call.segment("job");
    let refuse = |_| Error::invalid(format!("expected a job id (an integer), got `{}`", shown_name(text)));
    text.parse().map(JobId).map_err(refuse)
}

/// Refuses any body but an empty one or `{}`, so that an option that was put there by mistake is not ignored.
async fn expect_no_fields(call: &Call) -> Result<()> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Empty {}
    call.json("{}").await.map(|Empty {}| ())
}

/// Marks the response to a request whose work continues in the background.
fn accepted(mut response: Response) -> Response {
    *response.status_mut() = StatusCode::ACCEPTED;
    response
}
