//! A map with context on the command line: history and live loads, labels, other entities, and grants.

use std::{fs, io::Write, process::Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Ended, Node, embergrid, eventually};

const CUSTOMERS: &str = r#"
format = 1
map = "customers"
key = { name = "id", type = "str" }
columns = [{ name = "age", type = "i64" }]
"#;

const PAYMENTS: &str = r#"
format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "merchant", type = "i64" },
  { name = "tip", type = "f64", nullable = true },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
[rolling]
entity = "card"
time = "time"
features = [{ name = "n", agg = "count", over = "30d" }, { name = "tips", agg = "sum", of = "tip", over = "30d" }]
[context]
deadline_ms = 60000
[[context.windows]]
entity = "merchant"
features = [{ name = "sales", agg = "count", over = "30d" }]
[[context.windows]]
entity = "merchant"
on = "is_fraud"
features = [{ name = "frauds", agg = "count", over = "30d" }]
[[context.lookups]]
name = "customer"
map = "customers"
key = "card"
columns = ["age"]
"#;

const ROWS: &str = "id,card,time,merchant,is_fraud,customer_age
1,a,2024-01-01T00:00:00Z,4,true,41
2,b,2024-01-02T00:00:00Z,4,false,
3,a,2024-01-10T00:00:00Z,4,,41
";

const ROW: &str = r#"{"card": "a", "time": "2024-01-11T00:00:00Z", "merchant": 4}"#;

struct Grid {
    node: Node,
    dir: TempDir,
}

impl Grid {
    fn new() -> Self {
        Grid::on(Node::start(&[]))
    }

    fn on(node: Node) -> Self {
        Grid::with_schema(node, PAYMENTS)
    }

    fn with_schema(node: Node, payments: &str) -> Self {
        let grid = Grid { node, dir: tempfile::tempdir().unwrap() };
        for (map, schema) in [("customers", CUSTOMERS), ("payments", payments)] {
            grid.node.run(&["map", "create", map, "--schema", &grid.file("schema.toml", schema)]).json();
        }
        grid.node.run(&["map", "put", "customers", "a", r#"{"age": 42}"#]).json();
        grid
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Runs `map load` or `map update` with a CSV file.
    fn send(&self, command: &str, text: &str, flags: &[&str]) -> Ended {
        self.node.run(&[&["map", command, "payments", &self.file("rows.csv", text)], flags].concat())
    }

    fn run_as(&self, token: &str, arguments: &[&str]) -> Ended {
        let mut command = embergrid(&[&["--json", "--addr", &self.node.address], arguments].concat());
        command.env("EMBERGRID_TOKEN", token).output().unwrap().into()
    }

    /// Adds an administrator, and a user with these options. Returns their tokens.
    fn add_users(&self, grants: &[&str]) -> (String, String) {
        let token = |ended: Ended| ended.json()["token"].as_str().unwrap().to_owned();
        let admin = token(self.node.run(&["user", "add", "ops", "--can", "all"]));
        let user = token(self.run_as(&admin, &[&["user", "add", "app"], grants].concat()));
        (admin, user)
    }

    /// The exported rows, by id.
    fn rows(&self) -> Vec<Value> {
        let mut rows = self.node.run(&["map", "export", "payments"]).lines();
        rows.sort_by_key(|row| row["id"].as_i64());
        rows
    }

    fn column(&self, name: &str) -> Value {
        self.rows().iter().map(|row| row[name].clone()).collect()
    }
}

/// Checks that a command has failed with `text` in its message or its hint.
fn assert_rejected(ended: &Ended, text: &str) {
    let rejection = ended.rejection(1).to_string();
    assert!(rejection.contains(text), "{rejection} lacks {text}");
}

#[test]
fn history_is_checked_replayed_and_read_by_entity() {
    let grid = Grid::new();
    assert_rejected(&grid.send("load", ROWS, &["--ignore-columns", "customer_age"]), "--history");
    assert_rejected(&grid.send("load", ROWS, &["--live"]), "only Embergrid writes it");
    assert_rejected(&grid.send("load", ROWS, &["--history", "--skip-errors"]), "`is_fraud_at` is missing");
    assert_rejected(&grid.send("load", ROWS, &["--history", "--label-delay", "0"]), "above zero");
    assert!(grid.rows().is_empty());

    let first = grid.send("load", ROWS, &["--history", "--label-delay", "7d", "--no-replay"]);
    assert!(first.json()["replay"].is_null() && first.stderr.contains("job backfill payments"), "{first:?}");
    assert_eq!(grid.column("__context"), json!(["pending", "pending", "pending"]));
    let more = "id,card,time,merchant\n4,c,2024-01-11T00:00:00Z,4\n";
    assert_eq!(grid.send("load", more, &["--history"]).json()["replay"]["state"], "done");
    assert_eq!(grid.column("sales"), json!([0, 1, 2, 3]));
    assert_eq!(grid.column("frauds"), json!([0, 0, 1, 1]));
    assert_eq!(grid.column("customer_age"), json!([41, null, 41, null]));
    let fraud = &grid.rows()[0];
    assert!(fraud["is_fraud_at"].as_str().unwrap().starts_with("2024-01-08T00:00:00"), "{fraud}");
    assert!(fraud["__context"] == "replayed" && fraud.get("__backfill").is_none(), "{fraud}");

    // An export can be loaded again, and an overwrite brings no context.
    let export = grid.file("export.csv", "");
    grid.node.run(&["map", "export", "payments", &export]).json();
    let again = grid.node.run(&["map", "load", "payments", &export, "--history", "--no-replay"]);
    assert_eq!(again.json()["existed"], 4);
    let aged = "id,card,time,merchant,customer_age\n4,c,2024-01-11T00:00:00Z,4,30\n";
    grid.send("load", aged, &["--history", "--no-replay"]).json();
    assert_eq!(grid.column("customer_age"), json!([41, null, 41, null]));

    let features = |arguments: &[&str]| {
        grid.node.run(&[&["map", "features", "payments", "--at", "2024-01-12"], arguments].concat())
    };
    let merchant = json!({ "sales": 4, "frauds": 1 });
    assert_eq!(features(&["4", "--entity", "merchant"]).json()["features"], merchant);
    assert_eq!(features(&["a"]).json()["features"], json!({ "n": 2, "tips": 0.0 }));
    assert_rejected(&features(&["m-4", "--entity", "merchant"]), "not a valid value of `merchant`");
    assert_rejected(&features(&["4", "--entity", "shop"]), "`merchant`");
    let body = grid.node.get("/v1/maps/payments/features/4?entity=merchant&at=2024-01-12T00:00:00Z");
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["features"], merchant);
}

#[test]
fn delayed_rows_are_live_and_updates_report_labels() {
    let grid = Grid::new();
    let rows = "id,card,time,merchant\n1,a,2024-01-01T00:00:00Z,4\n";
    let mut load = embergrid(&["--json", "--addr", &grid.node.address, "map", "load", "payments", "-"]);
    let mut load = load.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    load.stdin.take().unwrap().write_all(rows.as_bytes()).unwrap();
    assert_rejected(&load.wait_with_output().unwrap().into(), "--live");
    assert!(grid.rows().is_empty());

    let live = grid.send("load", rows, &["--live"]);
    assert_eq!((&live.json()["missed"], live.stderr.as_str()), (&json!(0), ""));
    let got = grid.node.run(&["map", "get", "payments", "1", "--affinity", "a"]).json();
    assert_eq!([&got["row"]["__context"], &got["row"]["customer_age"]], [&json!("served"), &json!(42)]);
    assert!(got["row"].get("__backfill").is_none(), "{got}");
    grid.node.run(&["map", "put", "payments", "2", ROW]).json();

    let labels = grid.send("update", "id,card,is_fraud\n1,a,true\n9,a,true\n", &[]);
    assert_eq!(labels.json()["absent_keys"], json!([9]));
    assert!(
        labels.stdout.contains("a label without a row") && !labels.stderr.contains("warning"),
        "{labels:?}"
    );
}

#[test]
fn a_list_is_a_map_of_typed_keys() {
    const LIST: &str = "format = 1\nmap = 'blocked'\nkey = { name = 'merchant', type = 'i64' }\n";
    let grid = Grid::new();
    let apply = |map: &str, text: &str| {
        grid.node.run(&["map", "create", map, "--schema", &grid.file("map.toml", text)])
    };
    let looking_up = |map: &str| {
        format!("{PAYMENTS}[[context.lookups]]\nname = 'listed'\nmap = '{map}'\nkey = 'merchant'")
    };
    grid.node.run(&["map", "create", "untyped", "--plain"]).json();
    assert_rejected(&apply("payments", &looking_up("untyped")), "declares no type of key");

    apply("blocked", LIST).json();
    apply("payments", &looking_up("blocked")).json();
    let load = |text: &str| grid.node.run(&["map", "load", "blocked", &grid.file("keys.csv", text)]);
    for header in ["shop", "0"] {
        assert_rejected(&load(&format!("{header}\n5\n")), "no column `merchant`");
    }
    load("merchant\n7\n").json();
    grid.node.run(&["map", "load", "blocked", &grid.file("keys.txt", "4\n8\n")]).json();
    grid.node.run(&["map", "put", "blocked", "6"]).json();
    assert!(grid.node.run(&["map", "put", "customers", "a"]).stderr.contains("needs a row"));
    assert_eq!(grid.node.run(&["map", "export", "blocked"]).lines().len(), 4);
    let pay = |id: &str| {
        grid.node.run(&["map", "put", "payments", id, &ROW.replace("4}", &format!("{id}}}"))]).json()
    };
    pay("4");
    pay("5");
    apply("blocked", &format!("{LIST}columns = [{{ name = 'note', type = 'str', nullable = true }}]")).json();
    pay("6");
    assert_eq!(grid.column("listed"), json!([true, false, true]));
    assert_eq!(grid.node.run(&["map", "get", "blocked", "4"]).json()["row"], json!({ "note": null }));
}

#[test]
fn history_takes_admin_and_a_dry_run_takes_the_looked_up_map() {
    let grid = Grid::new();
    let (admin, app) = grid.add_users(&["--can", "read:payments", "--can", "write:payments"]);

    let dry_run = ["map", "put", "payments", "1", ROW, "--dry-run"];
    assert_rejected(&grid.run_as(&app, &dry_run), "`read:customers`");
    assert_eq!(grid.run_as(&admin, &dry_run).json()["row"]["customer_age"], 42);
    let file = grid.file("rows.csv", ROWS);
    let load = ["map", "load", "payments", &file, "--history", "--label-delay", "1d"];
    assert_rejected(&grid.run_as(&app, &load), "`admin:payments`");
}

#[test]
fn a_writer_without_read_is_not_told_why_context_is_rejected() {
    const MODEL: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nmax_feature_idx=0\n\
        objective=regression\nfeature_names=level\nfeature_infos=[0:99]\n\n\
        Tree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\nthreshold=15\ndecision_type=10\nleft_child=-1\nright_child=-2\n\
        leaf_value=0.25 0.75\n\nend of trees\n";
    const ORDERS: &str = r#"
        format = 1
        map = "orders"
        key = { name = "id", type = "i64" }
        columns = [{ name = "card", type = "str" }]
        scores = [{ name = "prediction", type = "f64" }]
        context = { deadline_ms = 60000, lookups = [{ name = "customer", map = "customers", key = "card", columns = ["age"] }] }
    "#;
    // The error of the expression reveals that the customer exists.
    const BINDING: &str = r#"
        format = 1
        name = "risk"
        map = "orders"
        model = "risk@1"
        deadline_ms = 60000
        features = { level = "CAST('age ' || CAST(customer_age AS VARCHAR) AS DOUBLE)" }
        outputs = { prediction = "prediction" }
    "#;
    let grid = Grid::new();
    grid.node.run(&["map", "create", "orders", "--schema", &grid.file("orders.toml", ORDERS)]).json();
    grid.node.run(&["model", "deploy", "risk", &grid.file("risk.model", MODEL)]).json();
    grid.node.run(&["binding", "apply", &grid.file("binding.toml", BINDING)]).json();
    let (admin, writer) = grid.add_users(&["--can", "write:orders"]);

    let put = ["map", "put", "orders", "1", r#"{"card": "a"}"#];
    assert_rejected(&grid.run_as(&admin, &put), "a value is not");
    let rejected = grid.run_as(&writer, &put);
    assert_rejected(&rejected, "requires the grant `read`");
    assert!(!rejected.stderr.contains("a value is not"), "{rejected:?}");

    // A row of history is stored before the model rejects it.
    let file = grid.file("orders.csv", "id,card,customer_age\n1,a,41\n");
    let loaded = grid.run_as(&admin, &["map", "load", "orders", &file, "--history"]);
    assert_eq!(loaded.json()["replay"]["state"], "done");
    assert!(loaded.stderr.contains("without a score of the binding risk: 1;"), "{loaded:?}");
}

#[test]
fn history_and_labels_before_replayed_rows_give_a_warning() {
    let grid = Grid::new();
    let load = |line: &str| grid.send("load", &format!("id,card,time,merchant\n{line}\n"), &["--history"]);
    let second = "2,b,2024-01-02T00:00:00Z,4";
    let third = "3,c,2024-01-03T00:00:00Z,4";
    for line in [second, third, second] {
        assert_eq!(load(line).json()["warnings"], json!([]), "{line}");
    }
    let older = load("1,a,2024-01-01T00:00:00Z,4");
    assert!(
        older.json()["warnings"].to_string().contains("served or replayed")
            && older.stderr.contains("--no-replay"),
        "{older:?}"
    );

    let label = |line: &str| grid.send("update", &format!("id,card,is_fraud,is_fraud_at\n{line}\n"), &[]);
    grid.send("load", "id,card,time,merchant\n4,d,2024-01-04T00:00:00Z,4\n", &["--history", "--no-replay"])
        .json();
    assert_eq!(label("4,d,true,2024-01-05T00:00:00Z").json()["warnings"], json!([]));
    let past = label("1,a,true,2024-01-02T12:00:00Z");
    assert!(
        past.json()["warnings"].to_string().contains("served or replayed")
            && !past.stderr.contains("--recompute"),
        "{past:?}"
    );

    let labelled = "id,card,time,merchant,is_fraud\n1,a,2024-01-01T00:00:00Z,4,true\n";
    for mode in ["--history", "--live"] {
        let again = grid.send("load", labelled, &[mode, "--label-delay", "36h"]);
        assert!(again.json()["warnings"].to_string().contains("served or replayed"), "{again:?}");
    }
}

#[test]
fn labels_that_were_taken_back_replay_as_they_were_served() {
    let labels = "columns = [
        { name = 'loss', type = 'f64', nullable = true, label = true },
        { name = 'is_repaid', type = 'bool', nullable = true, label = true },";
    let with_sum = |schema: &str, name: &str| {
        let sum =
            format!("{{ name = '{name}', agg = 'sum', of = 'loss', where = 'not is_repaid', over = '30d' }}");
        schema.replace(r#"{ name = "frauds""#, &format!(r#"{sum}, {{ name = "frauds""#))
    };
    let schema = with_sum(&PAYMENTS.replacen("columns = [", labels, 1), "lost")
        .replace("[rolling]", "[rolling]\nlateness = '9d'");
    let grid = Grid::with_schema(Node::start(&[]), &schema);
    let pay = |day: u32| {
        let row = ROW.replace("01-11", &format!("01-0{day}"));
        grid.node.run(&["map", "put", "payments", &day.to_string(), &row]).json()
    };
    pay(1);
    let changes = [
        ("is_fraud", "true"),
        ("is_repaid", "true"),
        ("is_fraud", "false"),
        ("is_repaid", "false"),
        ("is_fraud", "true"),
        ("is_fraud", ""),
    ];
    for (day, (label, value)) in (2..).zip(changes) {
        let file = format!("id,{label}_at,{label},loss\n1,2024-01-0{day}T00:00:00Z,{value},0.1\n");
        let warnings = grid.send("update", &file, &[]).json()["warnings"].to_string();
        assert_eq!(warnings.contains("dated back"), label == "is_fraud", "{warnings}");
        pay(day);
    }
    let served = json!([0.0, 0.1, 0.1, 0.0, 0.0, 0.1, 0.0]);
    assert_eq!(grid.column("lost"), served);

    let outdated = grid.send("update", "id,is_fraud,is_fraud_at\n1,true,2024-01-02T00:00:00Z\n", &[]);
    assert!(outdated.stderr.contains("the stored value of `is_fraud` was kept"), "{outdated:?}");
    let report = "SET is_fraud = true, is_fraud_at = TIMESTAMP '2024-01-02T00:00:00Z'";
    let outdated = grid.node.run(&["execute", "payments", "1", report, "--affinity", "a"]).json();
    assert_eq!(outdated["ignored"], json!(["is_fraud"]));
    let job = grid.node.run(&["job", "update", "payments", report, "--where", "id = 1"]);
    assert!(format!("{job:?}").contains("the stored value of `is_fraud` was kept"), "{job:?}");

    for format in ["csv", "jsonl"] {
        let copy = Grid::with_schema(Node::start(&[]), &schema);
        let export = grid.dir.path().join("all").with_extension(format);
        grid.node.run(&["map", "export", "payments", export.to_str().unwrap()]).json();
        copy.node.run(&["map", "load", "payments", export.to_str().unwrap(), "--history"]).json();
        for column in ["lost", "frauds", "is_fraud", "is_fraud_at", "is_fraud_changes"] {
            assert_eq!(copy.column(column), grid.column(column), "{column} from {format}");
        }
    }
    grid.node.run(&["job", "backfill", "payments", "--recompute", "--yes"]).json();
    assert_eq!(grid.column("lost"), served);
    grid.node
        .run(&[
            "map",
            "create",
            "payments",
            "--schema",
            &grid.file("schema.toml", &with_sum(&schema, "added")),
        ])
        .json();
    eventually(|| grid.column("added") == served);
    pay(8);
    assert_eq!(grid.column("added"), grid.column("lost"));
}

#[test]
fn a_window_on_a_label_reads_what_was_known_at_its_event() {
    let labels = "columns = [
        { name = 'loss', type = 'i64', nullable = true, label = true },
        { name = 'is_repaid', type = 'bool', nullable = true, label = true },";
    let features = r#"{ name = "last_fraud", agg = "last", of = "is_fraud_at", over = "30d" },
        { name = "lost", agg = "sum", of = "loss", where = "is_fraud and not is_repaid", over = "30d" },
        { name = "frauds""#;
    let schema = PAYMENTS.replacen("columns = [", labels, 1).replace(r#"{ name = "frauds""#, features);
    let grid = Grid::with_schema(Node::start(&[]), &schema);
    grid.send(
        "load",
        "id,card,time,merchant\n1,a,2024-01-01T00:00:00Z,4\n2,a,2024-01-01T00:00:00Z,4\n",
        &["--live"],
    )
    .json();
    for labels in [
        "is_repaid,is_repaid_at\n2,a,true,2024-01-02T00:00:00Z",
        "is_fraud,is_fraud_at,loss\n1,a,true,2024-01-03T00:00:00Z,70\n2,a,true,2024-01-04T00:00:00Z,5",
        "is_repaid,is_repaid_at\n1,a,true,2024-01-20T00:00:00Z",
    ] {
        let sent = grid.send("update", &format!("id,card,{labels}\n"), &[]);
        assert!(sent.json()["acknowledged"] != 0 && !sent.stderr.contains("windows read"), "{sent:?}");
    }
    grid.node.run(&["map", "put", "payments", "3", ROW]).json();
    let windows = || [grid.column("lost")[2].clone(), grid.column("last_fraud")[2].clone()];
    let served = windows();
    assert_eq!(served, [json!(70.0), grid.column("is_fraud_at")[1].clone()]);
    grid.node.run(&["job", "backfill", "payments", "--recompute", "--yes"]).json();
    assert_eq!(windows(), served);
}

#[test]
fn a_recompute_repairs_windows_once_confirmed() {
    let grid = Grid::new();
    // In the wrong order: the second row misses the first, which is too late for rolling features.
    for line in ["2,a,2024-01-02T00:00:00Z,4", "1,a,2024-01-01T00:00:00Z,4"] {
        grid.send("load", &format!("id,card,time,merchant\n{line}\n"), &["--history", "--allow-late"]).json();
    }
    grid.node.run(&["map", "put", "payments", "3", ROW]).json();
    assert_eq!(grid.column("n"), json!([null, 0, 2]));
    assert_eq!(grid.column("sales"), json!([0, 0, 2]));
    assert_eq!(grid.column("__context"), json!(["replayed", "replayed", "served"]));

    let state = || (grid.node.run(&["job", "list"]).json()["jobs"].as_array().unwrap().len(), grid.rows());
    let before = state();
    let rejection = grid.node.run(&["job", "backfill", "payments", "--recompute"]).rejection(2);
    assert_eq!(rejection["hint"], "add --yes to confirm");
    assert_eq!(state(), before);

    let job = grid.node.run(&["job", "backfill", "payments", "--recompute", "--yes"]).json();
    assert_eq!([&job["state"], &job["recompute"]], [&json!("done"), &json!(true)]);
    assert_eq!(grid.column("n"), json!([0, 1, 2]));
    assert_eq!(grid.column("sales"), json!([0, 1, 2]));
    assert_eq!(grid.column("__context"), json!(["replayed", "replayed", "replayed"]));
    assert_eq!(grid.column("customer_age"), json!([null, null, 42]));
}

#[test]
fn a_recompute_requires_read_and_is_audited() {
    let data = tempfile::tempdir().unwrap();
    let arguments = ["--data-dir", data.path().to_str().unwrap()];
    let grid = Grid::on(Node::start_with(&arguments, &[("EMBERGRID_NODE__PARTITIONS", "4")]));
    let (admin, app) = grid.add_users(&["--can", "admin:payments"]);

    let recompute = ["job", "backfill", "payments", "--recompute", "--yes"];
    assert_rejected(&grid.run_as(&app, &recompute), "`read:payments`");
    grid.run_as(&app, &["job", "backfill", "payments"]).json();
    grid.run_as(&admin, &recompute).json();

    // Rejections are written in the background, so the order of the lines is not fixed.
    let is_audited = |user: &str, outcome: &str| {
        let audit = fs::read_to_string(data.path().join("audit.log")).unwrap();
        audit.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).any(|line| {
            line["call"] == "Admin/StartBackfill"
                && line["on"] == "recompute of payments"
                && line["user"] == user
                && line["outcome"] == outcome
        })
    };
    eventually(|| is_audited("app", "denied") && is_audited("ops", "done"));
    assert!(!is_audited("app", "done"), "a plain backfill is not a recompute");
}

#[test]
fn forgetting_a_merchant_drops_only_its_window_states() {
    let grid = Grid::new();
    let rows = format!("{ROWS}4,c,2024-01-10T00:00:00Z,5,,\n");
    grid.send("load", &rows, &["--history", "--label-delay", "7d"]).json();
    let features = |arguments: &[&str]| {
        grid.node.run(&[&["map", "features", "payments", "--at", "2024-01-12"], arguments].concat())
    };
    let merchant = |id: &str| features(&[id, "--entity", "merchant"]);
    let forget = |entity: &str| grid.node.run(&["map", "forget", "payments", "4", "--entity", entity]);
    let before = grid.rows();

    assert_rejected(&forget("shop"), "`merchant`");
    assert_eq!(merchant("4").json()["features"], json!({ "sales": 3, "frauds": 1 }));
    assert_eq!(forget("merchant").json()["forgotten"], 1);
    assert_eq!(forget("merchant").json()["forgotten"], 0);
    assert_rejected(&merchant("4"), "nothing of the entity");
    let other = grid.node.run(&["map", "forget", "payments", "5", "--entity", "merchant"]);
    assert_eq!(other.json()["forgotten"], 1);
    assert_eq!(features(&["a"]).json()["features"]["n"], 2);
    assert_eq!(grid.rows(), before);
}

#[test]
fn the_label_of_a_pending_row_does_not_hide_served_rows() {
    let grid = Grid::new();
    grid.send("load", "id,card,time,merchant\n1,b,2024-01-01T00:00:00Z,4\n", &["--history", "--no-replay"])
        .json();
    grid.node.run(&["map", "put", "payments", "2", ROW]).json();
    let labels =
        "id,card,is_fraud,is_fraud_at\n1,b,true,2024-01-02T00:00:00Z\n2,a,true,2024-01-12T00:00:00Z\n";
    let sent = grid.send("update", labels, &[]);
    assert!(sent.json()["warnings"].to_string().contains("served or replayed"), "{sent:?}");
}

#[test]
fn the_part_of_a_lookup_that_history_does_not_bring_is_missing() {
    let computed =
        "computed = [{ name = 'gap', expr = 'missing(customer) or missing(customer_age)' }]\n[rolling]";
    let grid = Grid::with_schema(Node::start(&[]), &PAYMENTS.replace("[rolling]", computed));
    let rows = "id,card,time,merchant,customer,customer_age
1,a,2024-01-01T00:00:00Z,4,true,41
2,a,2024-01-02T00:00:00Z,4,false,
3,a,2024-01-03T00:00:00Z,4,true,
4,a,2024-01-04T00:00:00Z,4,,41
";
    grid.send("load", rows, &["--history"]).json();
    assert_eq!(grid.column("gap"), json!([false, false, true, true]));
}

#[test]
fn a_backfill_leaves_windows_over_a_newer_column_missing() {
    let grid = Grid::new();
    grid.node.run(&["map", "put", "payments", "1", ROW]).json();
    let head = "computed = [{ name = 'gaps', expr = 'missing(own) and missing(others)' }]
        columns = [{ name = 'fee', type = 'f64', nullable = true },";
    let mut schema = PAYMENTS.replacen("columns = [", head, 1);
    for (name, next) in [("own", r#"{ name = "n""#), ("others", r#"{ name = "sales""#)] {
        schema = schema
            .replace(next, &format!("{{ name = '{name}', agg = 'sum', of = 'fee', over = '1d' }}, {next}"));
    }
    grid.node.run(&["map", "create", "payments", "--schema", &grid.file("schema.toml", &schema)]).json();
    grid.node.run(&["job", "backfill", "payments"]).json();
    grid.node.run(&["map", "put", "payments", "2", ROW]).json();
    assert_eq!(grid.column("gaps"), json!([true, false]));
}
