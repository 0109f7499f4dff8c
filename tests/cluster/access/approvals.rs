//! A second approver: which calls wait for one, who may be one, and what the audit log says.

use std::collections::BTreeSet;

use embergrid_client::{
    AccessToken, BackupDirectory, BackupReader, Class, Client, Deployment, RestoreScope, Result,
    admin::{Apply, ApproveChange, CALLS, GetChange, ListChanges, OverrideChange, RejectChange},
};
use serde_json::{Value, json};

use super::{Guarded, admin};
use crate::{node, nodes::soon};

const MAPS: &str = "
[map.blocked]
key = { name = 'card', type = 'str' }

[map.pay]
requires_approval = true
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [
  { name = 'card', type = 'str' },
  { name = 'at', type = 'timestamp' },
  { name = 'cents', type = 'i64' },
  { name = 'fraud', type = 'bool', nullable = true, label = true },
]
computed = [{ name = 'share_of_balance', expr = 'cents / 1000.0' }, { name = 'euros', expr = 'cents / 100' }]
scores = [{ name = 'risk', type = 'f32' }, { name = 'decision', type = 'str' }]
rolling = { entity = 'card', time = 'at', keep = 64, features = [{ name = 'n', agg = 'count', over = '1h' }] }
context.lookups = [{ name = 'is_blocked', map = 'blocked', key = 'card', static = false }]
";
const BINDING: &str = "
[binding.policy]
map = 'pay'
model = 'withdrawals@live'
deadline_ms = 60000
on_deadline = 'store_unscored'
outputs = { risk = 'probabilities.takeover' }
decision = { column = 'decision', rules = [{ name = 'bad', when = 'is_blocked or n > 9', then = 'decline' }], otherwise = 'ok', fallback = 'decline' }
";

fn model(version: u32, alias: Option<&str>) -> Deployment {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/models/withdrawals/1");
    let manifest = std::fs::read_to_string(format!("{directory}/manifest.toml")).unwrap();
    let (manifest, _) = manifest.split_once("[golden]").unwrap();
    Deployment {
        name: "withdrawals".into(),
        alias: alias.map(str::to_owned),
        manifest: Some(manifest.replace("version = 1", &format!("version = {version}"))),
        model_file: "model.onnx".into(),
        files: vec![("model.onnx".into(), std::fs::read(format!("{directory}/model.onnx")).unwrap().into())],
        ..Deployment::default()
    }
}

/// A node with the protected map `pay`, and users who were added before it.
struct Bank {
    guarded: Guarded,
    /// The administrator, who proposes.
    author: Client,
    /// May approve everything.
    owner: Client,
    /// May approve rules.
    analyst: Client,
    /// May deploy the model, and has no grant on the map.
    trainer: AccessToken,
}

impl Bank {
    async fn start() -> Bank {
        let guarded = Guarded::start().await;
        let author = guarded.client(&admin()).await;
        let owner = author.add_user("owner", ["admin:pay", "read:*"]).await.unwrap();
        let analyst = author.add_user("analyst", ["rules:pay", "read:pay"]).await.unwrap();
        let trainer = author.add_user("trainer", ["deploy:withdrawals"]).await.unwrap();

        author.deploy(model(1, Some("live"))).await.unwrap();
        for version in [2, 3] {
            author.deploy(model(version, None)).await.unwrap();
        }
        author.call(Apply::document("test", format!("{MAPS}{BINDING}"))).await.unwrap();
        let row = json!({ "card": "c", "at": "2025-01-01T00:00:00Z", "cents": 5, "id": 1 });
        let (status, answer) =
            guarded.http(&admin(), "POST", "/v1/maps/pay/rows?history=false", &format!("[{row}]")).await;
        assert_eq!(status, 200, "{answer}");

        let owner = guarded.client(&owner).await;
        let analyst = guarded.client(&analyst).await;
        Bank { guarded, author, owner, analyst, trainer }
    }

    async fn call(&self, name: &str, request: &Value) -> Result<Value> {
        Ok(self.author.call_json(name, request.to_string()).await?.parse().unwrap())
    }

    /// Applies a document that has to wait, and returns the number of its change.
    async fn propose(&self, text: &str) -> u32 {
        let error = self.author.call(Apply::document("test", text)).await.unwrap_err();
        error.held_change().unwrap_or_else(|| panic!("{error}"))
    }

    /// What serves `pay`, as any client sees it.
    async fn serving(&self) -> Vec<Value> {
        let mut serving = Vec::new();
        for resource in self.call("List", &json!({})).await.unwrap()["resources"].as_array().unwrap() {
            let status = &resource["status"];
            let candidate = &status["candidate"];
            let takes_traffic = candidate["guarded"] == true || candidate["percent"].as_f64() > Some(0.0);
            if ["pay", "blocked"].map(Value::from).contains(&resource["name"])
                || resource["kind"] == "binding"
            {
                let candidate = takes_traffic.then_some(candidate);
                serving.push(json!([
                    resource["spec"],
                    status["revision"],
                    status["model_version"],
                    candidate
                ]));
            }
        }
        serving
    }
}

/// What a request does about the protected map.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Effect {
    /// It waits, and changes what serves once it is approved.
    Held,
    /// It succeeds, and what serves stays.
    Free,
    /// It fails, for want of something to act on or because `pay` needs that. What serves stays.
    Rejected,
}

/// Each call of the table, in an order in which one prepares the next.
fn requests() -> Vec<(Effect, &'static str, Value)> {
    use Effect::*;
    let apply = |text: &str| json!({ "documents": [{ "place": "test", "text": text }] });
    let resource = |kind: &str, name: &str| json!({ "kind": kind, "name": name });
    let none = || json!({});
    let map = || json!({ "map": "pay" });
    let binding = || json!({ "binding": "policy" });
    let other_rules = BINDING.replace("n > 9", "n > 5");
    let shadow = || json!({ "binding": "policy", "model": "withdrawals@1" });
    let connector = || json!({ "connector": "nobody" });
    let job = || json!({ "job": 1 });
    let change = || json!({ "change": 99 });

    // Each definition of the maps differs from the one before in one place.
    let mut maps = MAPS.to_owned();
    let mut edit = |from: &str, to: &str| {
        assert!(maps.contains(from), "{from}");
        maps = maps.replacen(from, to, 1);
        apply(&maps)
    };

    vec![
        (Free, "List", none()),
        (Free, "Get", resource("map", "pay")),
        (Free, "BindingRevisions", binding()),
        (Free, "DraftRules", json!({ "binding": "policy", "rules": [] })),
        (Free, "Drift", binding()),
        (Rejected, "SetDriftReference", json!({ "binding": "policy", "where": "true" })),
        (Free, "RemoveModel", json!({ "model": "withdrawals", "version": 3 })),
        (Rejected, "RemoveModel", json!({ "model": "withdrawals", "version": 1 })),
        (Rejected, "Delete", resource("model", "withdrawals")),
        (Rejected, "Delete", resource("map", "blocked")),
        (Rejected, "DeployProcessor", json!({ "processor": "p", "module": "" })),
        (Rejected, "RemoveProcessor", json!({ "processor": "p", "version": 1 })),
        (Free, "Apply", apply(&format!("{MAPS}{BINDING}[map.other]\nkind = 'plain'"))),
        (Free, "Apply", apply("[model.withdrawals]\naliases = { next = 2 }")),
        (Free, "Delete", resource("map", "other")),
        // These change rows, or run the revision that serves.
        (
            Free,
            "SetLabel",
            json!({ "map": "pay", "key": "1", "affinity": "c", "label": "fraud", "value": true }),
        ),
        (Rejected, "Recall", map()),
        (Free, "ListFailedLabels", map()),
        (Free, "DiscardFailedLabels", map()),
        (Free, "Backtest", json!({ "binding": "policy", "file": other_rules })),
        (Free, "BacktestReport", job()),
        (Free, "StartScoring", json!({ "map": "pay", "binding": "policy" })),
        (Free, "StartBackfill", json!({ "map": "pay", "recompute": true })),
        (Free, "StartRebuild", map()),
        (Free, "StartVerification", map()),
        (Free, "StartUpdate", json!({ "map": "pay", "update": "SET fraud = false", "all": true })),
        (Free, "ListJobs", none()),
        (Free, "GetJob", job()),
        (Rejected, "PauseJob", json!({ "job": 99 })),
        (Rejected, "ResumeJob", json!({ "job": 99 })),
        (Rejected, "CancelJob", json!({ "job": 99 })),
        (Free, "ListConnectors", none()),
        (Rejected, "GetConnector", connector()),
        (Rejected, "PauseConnector", connector()),
        (Rejected, "ResumeConnector", connector()),
        (Rejected, "RetryConnector", connector()),
        (Rejected, "ResetConnector", json!({ "connector": "nobody", "to": "latest" })),
        // It changes no definition, and this map has no archive.
        (Rejected, "FlushArchive", json!({ "map": "pay" })),
        // These concern no map.
        (Free, "ListQueries", none()),
        (Rejected, "CancelQuery", json!({ "query": "00000000000000ff" })),
        (Free, "Status", none()),
        (Free, "GetRates", none()),
        (Free, "ListSlowWrites", none()),
        (Rejected, "DrainNode", json!({ "node": "nobody" })),
        (Rejected, "ForgetNode", json!({ "node": "nobody" })),
        (Free, "ResetLost", none()),
        (Free, "Resolve", json!({ "keep": "current" })),
        (Free, "ResetTime", none()),
        (Free, "Whoami", none()),
        (Free, "RotateToken", json!({ "user": "trainer", "overlap_ms": 0 })),
        (Free, "RevokeUser", json!({ "user": "trainer" })),
        (Free, "GetAudit", none()),
        (Free, "ListAuthorities", none()),
        (Free, "RenewAuthority", none()),
        (Free, "SwitchAuthority", none()),
        // These act only on a change that was held.
        (Free, "ListChanges", none()),
        (Rejected, "GetChange", change()),
        (Rejected, "ApproveChange", change()),
        (Rejected, "RejectChange", change()),
        (Rejected, "OverrideChange", json!({ "change": 99, "reason": "none" })),
        // Rules, aliases and rollouts.
        (Held, "Apply", apply(&other_rules)),
        (Held, "Apply", apply("[model.withdrawals]\naliases = { live = 2 }")),
        (Free, "Shadow", shadow()),
        (Free, "Compare", binding()),
        (Free, "Rollback", binding()),
        (Free, "Shadow", shadow()),
        (Held, "Canary", json!({ "binding": "policy", "percent": 1 })),
        (Held, "Canary", json!({ "binding": "policy", "percent": 100 })),
        (Held, "Rollback", binding()),
        (Free, "Shadow", shadow()),
        (Held, "Promote", json!({ "binding": "policy", "guarded": true })),
        (Held, "Promote", binding()),
        (Held, "Rollback", binding()),
        // What the rules and the model read.
        (Held, "Apply", edit("keep = 64", "keep = 1")),
        (Held, "Apply", edit("static = false", "static = true")),
        (Held, "Apply", edit(", { name = 'euros', expr = 'cents / 100' }", "")),
        (Held, "Apply", edit("[map.blocked]", "[map.blocked]\nttl = '1s'")),
        (Held, "Delete", resource("binding", "policy")),
        (Held, "Apply", apply(BINDING)),
        (Held, "Delete", resource("binding", "policy")),
        (Free, "StartErasure", json!({ "map": "pay", "values": ["c"] })),
        (Held, "Delete", resource("map", "pay")),
    ]
}

#[test]
fn every_call_is_classified() {
    let classified = BTreeSet::from_iter(requests().into_iter().map(|(_, name, _)| name));
    let unclassified = &classified ^ &CALLS.iter().map(|call| call.name).collect();
    assert_eq!(unclassified, BTreeSet::new(), "add to `requests` what each does about a protected map");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_changes_what_serves_without_a_second_user() {
    let bank = Bank::start().await;
    let mut misclassified = Vec::new();
    for (expected, name, request) in requests() {
        let before = bank.serving().await;
        let outcome = bank.call(name, &request).await;

        // An erasure goes on to purge the log, which takes long.
        if let Ok(reply) = &outcome
            && reply["state"] == "running"
            && name != "StartErasure"
        {
            let job = json!({ "job": reply["job"] });
            soon(async { while bank.call("GetJob", &job).await.unwrap()["state"] == "running" {} }).await;
        }
        assert_eq!(bank.serving().await, before, "{name} {request}");

        let held = outcome.as_ref().err().and_then(|error| error.held_change());
        let effect = match (&outcome, held) {
            (Ok(_), _) => Effect::Free,
            (Err(_), Some(_)) => Effect::Held,
            (Err(_), None) => Effect::Rejected,
        };
        if effect != expected {
            misclassified.push(format!("{name} {request}: {outcome:?}"));
        }

        let Some(change) = held else { continue };
        assert_eq!(bank.call(name, &request).await.unwrap_err().held_change(), held, "{name} {request}");
        assert_eq!(bank.author.call(ApproveChange { change }).await.unwrap_err().class, Class::Denied);
        let report = bank.owner.call(GetChange { change }).await.unwrap();
        assert!(report.differences.iter().all(|difference| !difference.diff.is_empty()), "{report:?}");
        assert_eq!(report.obstacle, None, "{name} {request}");

        bank.owner.call(ApproveChange { change }).await.unwrap();
        assert_ne!(bank.serving().await, before, "{name} {request}");
    }
    assert!(misclassified.is_empty(), "{misclassified:#?}");
    assert_eq!(bank.author.call(ListChanges {}).await.unwrap().changes, []);
    bank.guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_adds_its_version_and_its_alias_waits_for_an_owner_of_the_map() {
    let bank = Bank::start().await;
    let trainer = bank.guarded.client(&bank.trainer).await;
    let before = bank.serving().await;
    for _ in 0..2 {
        let error = trainer.deploy(model(4, Some("live"))).await.unwrap_err();
        assert!(error.message.starts_with("version 4 is deployed, but the alias has not moved"), "{error}");
        assert_eq!(error.held_change(), Some(1));
    }
    assert_eq!(bank.serving().await, before);

    // The author learns nothing about the map, and the grant `rules` does not cover a model.
    let own = trainer.call(GetChange { change: 1 }).await.unwrap();
    assert!(own.differences.is_empty() && own.summary.maps.is_empty(), "{own:?}");
    assert!(!own.obstacle.unwrap().contains("pay"));
    assert_eq!(bank.analyst.call(ApproveChange { change: 1 }).await.unwrap_err().class, Class::Denied);
    assert_eq!(bank.analyst.call(RejectChange { change: 1 }).await.unwrap_err().class, Class::Denied);

    let report = bank.owner.call(GetChange { change: 1 }).await.unwrap();
    bank.call("Backtest", &json!({ "binding": "policy", "file": report.differences[0].file })).await.unwrap();
    bank.owner.call(ApproveChange { change: 1 }).await.unwrap();
    let binding = bank.call("Get", &json!({ "kind": "binding", "name": "policy" })).await.unwrap();
    assert_eq!(binding["status"]["model_version"], 4);
    bank.guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_decide_who_reviews_and_the_audit_log_tells_an_override_apart() {
    let bank = Bank::start().await;
    let trainer = bank.guarded.client(&bank.trainer).await;
    let rules = |limit: u32| BINDING.replace("n > 9", &format!("n > {limit}"));

    let (_, preview) = bank.guarded.http(&admin(), "POST", "/v1/apply?dry_run=true", &rules(4711)).await;
    assert!(preview.to_string().contains("would wait for a second approver"), "{preview}");
    let (status, answer) = bank.guarded.http(&admin(), "POST", "/v1/apply", &rules(4711)).await;
    assert_eq!((status, &answer["change"]), (409, &json!(1)), "{answer}");
    assert_eq!(trainer.call(ListChanges {}).await.unwrap().changes, []);
    assert_eq!(trainer.call(GetChange { change: 1 }).await.unwrap_err().class, Class::Denied);
    bank.analyst.call(ApproveChange { change: 1 }).await.unwrap();

    // An administrator cannot make up the second person.
    let change = bank.propose(&rules(2)).await;
    let puppet = bank.guarded.client(&bank.author.add_user("puppet", ["all"]).await.unwrap()).await;
    let error = puppet.call(ApproveChange { change }).await.unwrap_err();
    assert!(error.message.contains("issued the access token of `puppet`"), "{error}");
    bank.analyst.call(RejectChange { change }).await.unwrap();

    let change = bank.propose(&MAPS.replace("requires_approval = true", "")).await;
    let emergency = |reason: &str| OverrideChange { change, reason: reason.to_owned() };
    assert_eq!(bank.owner.call(emergency("now")).await.unwrap_err().class, Class::Denied);
    assert_eq!(bank.author.call(emergency(" ")).await.unwrap_err().class, Class::Invalid);
    bank.author.call(emergency("incident 7")).await.unwrap();
    bank.author.call(Apply::document("test", rules(3))).await.unwrap();

    let lines = bank.guarded.stop().await;
    for (user, call, outcome, detail) in [
        ("admin", "Admin/Apply", "conflict", "waits for a second approver as change 1"),
        ("analyst", "Admin/ApproveChange", "done", "apply, proposed by admin for pay; binding policy"),
        ("analyst", "Admin/RejectChange", "done", "proposed by admin"),
        ("admin", "Admin/OverrideChange", "done", "emergency override without a second approver: incident 7"),
    ] {
        let is_match = |line: &Value| {
            [&line["user"], &line["call"], &line["outcome"]] == [user, call, outcome]
                && line["detail"].as_str().is_some_and(|text| text.contains(detail))
        };
        assert!(lines.iter().any(is_match), "{call}: {lines:#?}");
    }
    assert!(lines.iter().all(|line| !line.to_string().contains("> 4711")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_replaces_no_protected_map_and_brings_its_protection_back() {
    let bank = Bank::start().await;
    let folder = tempfile::tempdir().unwrap();
    bank.propose(&BINDING.replace("n > 9", "false")).await;
    bank.author.backup(folder.path(), drop).await.unwrap();
    let backup = BackupReader::open(BackupDirectory::open(folder.path()).unwrap()).await.unwrap();

    let in_place = RestoreScope::Map { map: "pay", name: "pay" };
    assert_eq!(bank.author.restore_from(&backup, in_place, drop).await.unwrap_err().class, Class::Conflict);

    let copy = RestoreScope::Map { map: "pay", name: "old" };
    bank.author.restore_from(&backup, copy, drop).await.unwrap();
    bank.author.delete("binding", "old-policy").await.expect("a copy is not protected");
    bank.guarded.stop().await;

    let node = node::start().await;
    node.client().await.restore_from(&backup, RestoreScope::Cluster, drop).await.unwrap();
    let client = super::connect(&node.address, &admin()).await.unwrap();
    assert_eq!(client.call(ListChanges {}).await.unwrap().changes, []);
    assert_eq!(client.delete("binding", "policy").await.unwrap_err().held_change(), Some(1));
    node.stop().await;
}
