//! The table of administrative calls, from which nodes and clients derive routes, checks and retries.
//!
//! Each row names a request type and, in parentheses, the field that holds its *subject*: the name or id on
//! which grants are checked, and which the audit log records. Then follow the reply type, the [`Effect`]
//! (whether a client may repeat the call), the [`Access`] (the grants that it needs), and the HTTP status,
//! method and path.

use super::{Access::*, MapGrant::*, *};
use crate::{
    report::{
        activity::{AuditLog, Rates},
        change::{ChangeList, ChangeReport, ChangeSummary},
        comparison::Comparison,
        drift::{DriftReference, DriftReport},
        job::{Job, JobList},
        query::{QueryList, RunningQuery},
        revisions::RevisionLog,
        slow_writes::SlowWriteList,
        status::ClusterStatus,
    },
    resource::{Applied, Resource, archive::ArchiveStatus},
};

/// Implements [`AdminCall`] for the request of each row, and defines [`CALLS`] and `for_each_admin_call!`.
macro_rules! calls {
    ($(
        $call:ident($($subject:ident)?) -> $reply:ty, $effect:ident, $access:expr,
        $status:literal $method:ident $path:literal;
    )*) => {
        $(impl AdminCall for $call {
            type Reply = $reply;
            const INFO: CallInfo = CallInfo {
                name: stringify!($call),
                audit_name: concat!("Admin/", stringify!($call)),
                subject: stringify!($($subject)?),
                effect: Effect::$effect,
                access: $access,
                method: stringify!($method),
                path: $path,
                status: $status,
            };
            $(fn subject(&self) -> String {
                self.$subject.to_string()
            })?
        })*

        /// Every administrative call.
        pub const CALLS: &[CallInfo] = &[$($call::INFO),*];

        /// Makes an array with `function::<Request>()` for each of the administrative calls.
        #[macro_export]
        macro_rules! for_each_admin_call {
            ($function:ident) => { [$($function::<$crate::admin::$call>()),*] };
        }
    };
}

calls! {
    // request(subject)           reply               effect      grants                      HTTP
    Apply()                    -> AllApplied,         Once,       ByKind,                     200 POST "/v1/apply";
    List()                     -> Resources,          Read,       ByKind,                     200 GET "/v1/resources";
    Get(name)                  -> Resource,           Read,       ByKind,                     200 GET "/v1/resources/{kind}/{name}";
    Delete(name)               -> Leftovers,          Once,       ByKind,                     200 DELETE "/v1/resources/{kind}/{name}";
    RemoveModel(model)         -> Leftovers,          Once,       Deploy,                     200 DELETE "/v1/models/{model}/versions/{version}";
    DeployProcessor(processor) -> DeployedProcessor,  Idempotent, Code,                       200 POST "/v1/processors/{processor}/versions";
    RemoveProcessor(processor) -> Done,               Once,       Code,                       204 DELETE "/v1/processors/{processor}/versions/{version}";

    BindingRevisions(binding)  -> RevisionLog,        Read,       ByHandler("read or admin"), 200 GET "/v1/bindings/{binding}/revisions";
    Shadow(binding)            -> Applied,            Once,       Binding(&[Rules, Read]),    200 POST "/v1/bindings/{binding}/shadow";
    Canary(binding)            -> Applied,            Once,       Binding(&[Admin]),          200 POST "/v1/bindings/{binding}/canary";
    Promote(binding)           -> Applied,            Once,       Binding(&[Rules]),          200 POST "/v1/bindings/{binding}/promote";
    Rollback(binding)          -> Applied,            Once,       Binding(&[Rules]),          200 POST "/v1/bindings/{binding}/rollback";
    Compare(binding)           -> Comparison,         Read,       Binding(&[Read]),           200 GET "/v1/bindings/{binding}/compare";
    Backtest(binding)          -> Job,                Once,       Binding(&[Read]),           202 POST "/v1/bindings/{binding}/backtest";
    BacktestReport(job)        -> Comparison,         Read,       Job(&[Read]),               200 GET "/v1/jobs/{job}/report";
    Drift(binding)             -> DriftReport,        Read,       Binding(&[Read]),           200 GET "/v1/bindings/{binding}/drift";
    SetDriftReference(binding) -> DriftReference,     Idempotent, Binding(&[Admin, Read]),    200 PUT "/v1/bindings/{binding}/reference";

    SetLabel(map)              -> Labelled,           Idempotent, Map(&[Label]),              200 POST "/v1/maps/{map}/label";
    FlushArchive(map)          -> ArchiveStatus,      Idempotent, Map(&[Admin, Read]),        200 POST "/v1/maps/{map}/archive";
    DraftRules(binding)        -> RulesDraft,         Read,       Binding(&[Read]),           200 POST "/v1/bindings/{binding}/draft";

    Recall(map)                -> Recalled,           Idempotent, Map(&[Read]),               200 POST "/v1/maps/{map}/recall";
    ListFailedLabels(map)      -> FailedLabels,       Read,       Map(&[Read]),               200 GET "/v1/maps/{map}/failed-labels";
    DiscardFailedLabels(map)   -> Discarded,          Once,       Map(&[Update]),             200 POST "/v1/maps/{map}/failed-labels/discard";

    ListChanges()              -> ChangeList,         Read,       Any,                        200 GET "/v1/changes";
    GetChange(change)          -> ChangeReport,       Read,       ByHandler("read or operate, unless it is your own"), 200 GET "/v1/changes/{change}";
    ApproveChange(change)      -> ChangeSummary,      Once,       ByHandler("read and admin (or rules, if only rules change)"), 200 POST "/v1/changes/{change}/approve";
    RejectChange(change)       -> ChangeSummary,      Once,       ByHandler("as for approve, or operate, unless it is your own"), 200 POST "/v1/changes/{change}/reject";
    OverrideChange(change)     -> ChangeSummary,      Once,       Operate,                    200 POST "/v1/changes/{change}/override";

    ListConnectors()           -> Resources,          Read,       Any,                        200 GET "/v1/connectors";
    GetConnector(connector)    -> Resource,           Read,       ByKind,                     200 GET "/v1/connectors/{connector}";
    PauseConnector(connector)  -> Resource,           Once,       ByKind,                     200 POST "/v1/connectors/{connector}/pause";
    ResumeConnector(connector) -> Resource,           Once,       ByKind,                     200 POST "/v1/connectors/{connector}/resume";
    ResetConnector(connector)  -> Resource,           Once,       ByKind,                     200 POST "/v1/connectors/{connector}/reset";
    RetryConnector(connector)  -> Retried,            Once,       ByKind,                     200 POST "/v1/connectors/{connector}/retry";

    StartScoring(map)          -> Job,                Once,       Map(&[Admin]),              202 POST "/v1/maps/{map}/jobs/score";
    StartBackfill(map)         -> Job,                Idempotent, Map(&[Admin]),              202 POST "/v1/maps/{map}/jobs/backfill";
    StartRebuild(map)          -> Job,                Once,       Map(&[Admin, Update]),      202 POST "/v1/maps/{map}/jobs/rebuild";
    StartVerification(map)     -> Job,                Once,       Map(&[Admin, Read]),        202 POST "/v1/maps/{map}/jobs/verify";
    StartUpdate(map)           -> Job,                Once,       Map(&[Admin, Update]),      202 POST "/v1/maps/{map}/jobs/update";
    StartErasure(map)          -> Job,                Idempotent, Map(&[Admin, Update]),      202 POST "/v1/maps/{map}/jobs/erase";
    ListJobs()                 -> JobList,            Read,       Any,                        200 GET "/v1/jobs";
    GetJob(job)                -> Job,                Read,       Job(&[Admin]),              200 GET "/v1/jobs/{job}";
    PauseJob(job)              -> Job,                Once,       Job(&[Admin]),              200 POST "/v1/jobs/{job}/pause";
    ResumeJob(job)             -> Job,                Once,       Job(&[Admin]),              200 POST "/v1/jobs/{job}/resume";
    CancelJob(job)             -> Job,                Once,       Job(&[Admin]),              200 POST "/v1/jobs/{job}/cancel";

    ListQueries()              -> QueryList,          Read,       Any,                        200 GET "/v1/queries";
    CancelQuery(query)         -> RunningQuery,       Once,       ByHandler("operate, unless it is your own"), 200 POST "/v1/queries/{query}/cancel";

    Status()                   -> ClusterStatus,      Read,       Monitor,                    200 GET "/v1/cluster/status";
    GetRates()                 -> Rates,              Read,       Monitor,                    200 GET "/v1/cluster/rates";
    ListSlowWrites()           -> SlowWriteList,      Read,       Monitor,                    200 GET "/v1/cluster/slow-writes";
    DrainNode(node)            -> AffectedNode,       Once,       Operate,                    202 POST "/v1/cluster/nodes/{node}/drain";
    ForgetNode(node)           -> AffectedNode,       Once,       Operate,                    200 POST "/v1/cluster/nodes/{node}/forget";
    ResetLost()                -> AffectedPartitions, Once,       Operate,                    200 POST "/v1/cluster/reset-lost";
    Resolve()                  -> AffectedPartitions, Once,       Operate,                    200 POST "/v1/cluster/resolve";
    ResetTime()                -> ClusterTime,        Once,       Operate,                    200 POST "/v1/cluster/reset-time";

    Whoami()                   -> Identity,           Read,       Any,                        200 GET "/v1/whoami";
    RotateToken(user)          -> RotatedToken,       Once,       Operate,                    200 POST "/v1/users/{user}/rotate";
    RevokeUser(user)           -> Revoked,            Once,       Operate,                    200 POST "/v1/users/{user}/revoke";
    GetAudit()                 -> AuditLog,           Read,       Operate,                    200 GET "/v1/cluster/audit";
    ListAuthorities()          -> Authorities,        Read,       Any,                        200 GET "/v1/cluster/ca";
    RenewAuthority()           -> Authorities,        Once,       Operate,                    200 POST "/v1/cluster/ca/renew";
    SwitchAuthority()          -> Authorities,        Once,       Operate,                    200 POST "/v1/cluster/ca/switch";
}
