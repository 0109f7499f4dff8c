//! The table of administrative calls, call by call: who may make each, and what the audit log says of it.

use std::collections::BTreeSet;

use embergrid_client::{
    AccessToken,
    admin::{CALLS, CallInfo, Effect},
    wire::v1,
};
use prost::Message;
use serde_json::{Value, json};

use super::{
    BINDING, Guarded, MAP, MODEL, head,
    matrix::{self, may, roles},
};
use crate::{nodes::soon, scoring::text};

/// Requests that change as little as possible, each with the roles that may make it beside the administrator.
fn samples() -> Vec<(&'static str, Value, &'static str)> {
    let apply = |text: &str| json!({ "documents": [{ "place": "test", "text": text }] });
    let resource = |kind: &str, name: &str| json!({ "kind": kind, "name": name });
    let binding = || json!({ "binding": BINDING });
    let job = || json!({ "job": 1 });
    let none = || json!({});
    let connector = || json!({ "connector": "nobody" });
    vec![
        ("Apply", apply("[map.screening]\nkind = 'plain'"), "definer"),
        ("Apply", apply("[model.breast-cancer]\naliases = { nobody = 9 }"), "deployer"),
        ("Apply", apply(&text("cluster/screening.binding.toml")), "binder"),
        ("Apply", apply("[user.nobody]\ngrants = []"), "operator"),
        ("Get", resource("map", MAP), "reader writer both definer labeller ruler"),
        ("Get", resource("model", MODEL), "predictor deployer monitor operator"),
        ("Get", resource("binding", BINDING), "reader writer both definer labeller ruler"),
        ("Get", resource("user", "reader"), "operator"),
        ("List", none(), "users"),
        ("List", json!({ "kind": "user" }), "operator"),
        ("Delete", resource("map", MAP), "definer"),
        ("Delete", resource("model", MODEL), "deployer"),
        ("Delete", resource("user", "nobody"), "operator"),
        ("Delete", resource("processor", MODEL), "coder"),
        ("RemoveModel", json!({ "model": MODEL, "version": 9 }), "deployer"),
        ("DeployProcessor", json!({ "processor": MODEL, "module": "" }), "coder"),
        ("RemoveProcessor", json!({ "processor": MODEL, "version": 9 }), "coder"),
        ("BindingRevisions", binding(), "reader both definer"),
        ("Shadow", binding(), "binder"),
        ("Shadow", json!({ "binding": BINDING, "model": "unbound@1" }), ""),
        ("Canary", json!({ "binding": BINDING, "percent": 5 }), "definer"),
        ("Canary", json!({ "binding": BINDING, "percent": 5, "by": "diagnosis" }), "binder"),
        ("Promote", binding(), "definer"),
        ("Promote", json!({ "binding": BINDING, "guarded": true }), "definer ruler"),
        ("Rollback", json!({ "binding": BINDING, "only_candidate": true }), "definer ruler"),
        ("DraftRules", json!({ "binding": BINDING, "rules": [] }), "reader both"),
        ("SetLabel", json!({ "map": MAP, "key": "1", "label": "none", "value": "x" }), "labeller both"),
        ("FlushArchive", json!({ "map": MAP }), "binder"),
        ("Recall", json!({ "map": MAP }), "reader both"),
        ("Recall", json!({ "map": MAP, "retry": true }), "both"),
        ("ListFailedLabels", json!({ "map": MAP }), "reader both"),
        ("DiscardFailedLabels", json!({ "map": MAP }), "both"),
        ("Compare", binding(), "reader both"),
        ("Backtest", binding(), "reader both"),
        ("Backtest", json!({ "binding": BINDING, "model": "unbound@1" }), ""),
        ("Drift", binding(), "reader both"),
        ("SetDriftReference", json!({ "binding": BINDING, "where": "true" }), "binder"),
        // `approvals.rs` has the grants for changes that exist.
        ("ListChanges", none(), "users"),
        ("GetChange", json!({ "change": 1 }), "users"),
        ("ApproveChange", json!({ "change": 1 }), "users"),
        ("RejectChange", json!({ "change": 1 }), "users"),
        ("OverrideChange", json!({ "change": 1, "reason": "none" }), "operator"),
        ("ListConnectors", none(), "users"),
        // The tests of connectors have the grants for those that exist.
        ("GetConnector", connector(), "users"),
        ("PauseConnector", connector(), "users"),
        ("ResumeConnector", connector(), "users"),
        ("RetryConnector", connector(), "users"),
        ("ResetConnector", json!({ "connector": "nobody", "to": "latest" }), "users"),
        ("StartScoring", json!({ "map": MAP, "binding": "nobody" }), "definer"),
        ("StartScoring", json!({ "map": MAP, "binding": "nobody", "where": "true" }), "binder"),
        ("StartScoring", json!({ "map": MAP, "binding": "nobody", "include_decided": true }), "binder"),
        ("StartBackfill", json!({ "map": MAP }), "definer"),
        ("StartBackfill", json!({ "map": MAP, "recompute": true }), "binder"),
        ("StartRebuild", json!({ "map": MAP }), ""),
        ("StartVerification", json!({ "map": MAP }), "binder"),
        ("StartUpdate", json!({ "map": MAP }), ""),
        ("StartErasure", json!({ "map": MAP, "values": [] }), ""),
        ("ListJobs", none(), "users"),
        ("GetJob", job(), "definer"),
        ("BacktestReport", job(), "reader both"),
        ("PauseJob", job(), "definer"),
        ("ResumeJob", job(), "definer"),
        ("CancelJob", job(), "definer"),
        ("ListQueries", none(), "users"),
        ("CancelQuery", json!({ "query": "00000000000000ff" }), "users"),
        ("Status", none(), "monitor operator"),
        ("GetRates", none(), "monitor operator"),
        ("ListSlowWrites", none(), "monitor operator"),
        ("DrainNode", json!({ "node": "nobody" }), "operator"),
        ("ForgetNode", json!({ "node": "nobody" }), "operator"),
        ("ResetLost", none(), "operator"),
        ("Resolve", json!({ "keep": "current" }), "operator"),
        ("ResetTime", none(), "operator"),
        ("Whoami", none(), "users"),
        ("RotateToken", json!({ "user": "nobody", "overlap_ms": 0 }), "operator"),
        ("RevokeUser", json!({ "user": "nobody" }), "operator"),
        ("GetAudit", none(), "operator"),
        ("ListAuthorities", none(), "users"),
        ("SwitchAuthority", none(), "operator"),
        ("RenewAuthority", none(), "operator"),
        ("Delete", resource("binding", BINDING), "definer"),
    ]
}

/// Whether the call is authorized. It may still fail for another reason.
async fn over_grpc(address: &str, call: &CallInfo, request: &Value, token: Option<&AccessToken>) -> bool {
    let message = v1::CallRequest { name: call.name.to_owned(), json: request.to_string() };
    matrix::calls(address, "Admin/Call", token, &message.encode_to_vec()).await
}

/// The same with the fields in the path and the query.
async fn over_http(address: &str, call: &CallInfo, request: &Value, token: Option<&AccessToken>) -> bool {
    let mut target = format!("{} {}?", call.method, call.path);
    let mut body = "";
    for (name, value) in request.as_object().unwrap() {
        let text = value.to_string().replace('"', "");
        let segment = format!("{{{name}}}");
        match name.as_str() {
            "documents" => body = value[0]["text"].as_str().unwrap(),
            "values" => body = r#"{"values": []}"#,
            "rules" => body = r#"{"rules": []}"#,
            "value" => body = r#"{"value": "x"}"#,
            "module" => {}
            _ if target.contains(&segment) => target = target.replace(&segment, &text),
            _ => target += &format!("{name}={text}&"),
        }
    }
    head(address, (&target, ""), token, body.as_bytes()).await.0 != if token.is_some() { 403 } else { 401 }
}

async fn walk(is_authorized: impl AsyncFn(&str, &CallInfo, &Value, Option<&AccessToken>) -> bool) {
    let guarded = Guarded::start().await;
    let roles = roles(&guarded).await;
    let mut audited = BTreeSet::new();
    for (name, request, expected) in samples() {
        let call = CallInfo::named(name).unwrap();
        // Rejected roles come first: a deleted binding has no map to check their grants against.
        let (allowed, rejected): (Vec<_>, Vec<_>) = roles.iter().partition(|(role, _)| may(role, expected));
        for (role, token) in rejected.into_iter().chain(allowed) {
            let is_allowed = soon(is_authorized(&guarded.node.address, call, &request, token.as_ref())).await;
            assert_eq!(is_allowed, may(role, expected), "{name} {request} by {role}");
            if token.is_some() && (!is_allowed || call.effect != Effect::Read) {
                audited.insert((*role, call.audit_name, is_allowed));
            }
        }
    }
    let lines = guarded.stop().await;
    let is_call = |line: &&Value| CALLS.iter().any(|call| line["call"] == call.audit_name);
    let records = lines.iter().filter(is_call).map(|line| {
        (line["user"].as_str().unwrap(), line["call"].as_str().unwrap(), line["outcome"] != "denied")
    });
    assert_eq!(&BTreeSet::from_iter(records) ^ &audited, BTreeSet::new());
}

#[test]
fn every_call_has_a_sample() {
    let sampled = BTreeSet::from_iter(samples().into_iter().map(|(name, ..)| name));
    assert_eq!(&sampled ^ &CALLS.iter().map(|call| call.name).collect(), BTreeSet::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_over_grpc_takes_its_grants_and_is_audited() {
    walk(over_grpc).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_over_http_takes_its_grants_and_is_audited() {
    walk(over_http).await;
}
