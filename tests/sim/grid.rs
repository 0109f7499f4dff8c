//! The maps, the model and the bindings of a simulated cluster, through its catalog.

use std::sync::Arc;

use embergrid_api::resource::{
    binding::{BindingFile, Mode},
    decision::{DecisionSpec, RuleSpec},
    reasons::ReasonsSpec,
};
use embergrid_base::row::{Builder, Column, Kind, RowRef, Scalar, Schema, Writer, schema_file::MapFile};
use embergrid_catalog::{
    Catalog, Command, Configuration, ElementKind, Founding, InputSignature, ModelKind, ModelVersion, Node,
    NullPolicy, OutputRole, OutputSignature, Replica,
};
use embergrid_core::partition::View;
use embergrid_definitions::expr::{Scope, Update};
use embergrid_types::{Digest, Epoch, Generation, JoinId, MapId, NodeId, SchemaId};

/// A plain map.
pub(crate) const PLAIN: &str = "plain";
/// Another, whose rows are counters that clients read, raise and write back.
pub(crate) const TALLIES: &str = "tallies";
/// Another, to which every key is added once.
pub(crate) const MEMBERS: &str = "members";
/// Rows that are counters, raised where they are.
pub(crate) const COUNTERS: &str = "counters";
/// Bound: a write without its score is rejected.
pub(crate) const STRICT: &str = "strict";
/// Bound: a write without its score is stored, and scored later.
pub(crate) const LENIENT: &str = "lenient";

/// Bound: a write does not wait for its score.
pub(crate) const LATER: &str = "later";
/// Rows that are lists, to which clients append where they are.
pub(crate) const LISTS: &str = "lists";

/// The views through which a run goes, in order; in the last ones another version of the model scores.
pub(crate) fn views() -> Vec<Arc<View>> {
    let mut catalog = Catalog::default();
    let mut views = Vec::new();
    for command in commands() {
        catalog.apply(&command).unwrap();
        views.push(Arc::new(View::compile(&catalog).unwrap()));
    }
    views.split_off(views.len() - 3)
}

fn commands() -> Vec<Command> {
    let node = Node {
        id: NodeId(1),
        name: "one".into(),
        address: "127.0.0.1:7700".into(),
        peer_address: "127.0.0.1:7701".into(),
        ..Node::default()
    };
    let alias = || Some("champion".to_owned());
    vec![
        Command::Found(Founding::alone(9, 1, node)),
        Command::apply_map(&MapFile::plain(PLAIN)),
        Command::apply_map(&feature_map(STRICT)),
        Command::apply_map(&feature_map(LENIENT)),
        Command::AddModel {
            version: model(1),
            alias: alias(),
            at: Default::default(),
            by: None,
            force: false,
        },
        Command::apply_binding(&binding(STRICT, "reject")),
        Command::apply_binding(&binding(LENIENT, "store_unscored")),
        deploy(2),
        Command::set_alias("risk", "champion", 2),
    ]
}

/// Held by this node alone.
pub(crate) fn configuration() -> Configuration {
    Configuration::sole(Generation(1), Epoch(1), Replica { join: JoinId(1), node: NodeId(1) })
}

/// What a cluster of several nodes has from the beginning.
pub(crate) fn birth(founding: Founding) -> Vec<Command> {
    let plain = [PLAIN, TALLIES, MEMBERS].map(|name| Command::apply_map(&MapFile::plain(name)));
    let feature =
        [COUNTERS, LISTS, STRICT, LENIENT, LATER].map(|name| Command::apply_map(&feature_map(name)));
    let bindings = [deciding(STRICT, "reject"), deciding(LENIENT, "store_unscored"), later()];
    let bindings = bindings.map(explaining).each_ref().map(Command::apply_binding);
    let model = Command::AddModel {
        version: model(1),
        alias: Some("champion".to_owned()),
        at: Default::default(),
        by: None,
        force: false,
    };
    std::iter::once(Command::Found(founding))
        .chain(plain)
        .chain(feature)
        .chain([model])
        .chain(bindings)
        .collect()
}

/// Another version of the model, which takes over.
pub(crate) fn upgrade(version: u32) -> Command {
    Command::AddModel {
        version: model(version),
        alias: Some("champion".to_owned()),
        at: Default::default(),
        by: None,
        force: false,
    }
}

/// The versions of the model in a run with rollouts.
pub(crate) const ROLLED_OUT: [u32; 3] = [1, 2, 3];

/// A version of the model that no alias names.
pub(crate) fn deploy(version: u32) -> Command {
    Command::AddModel { version: model(version), alias: None, at: Default::default(), by: None, force: false }
}

/// The schema with which a map was created, as a client has it that never hears of a change.
pub(crate) fn first_schema(schema: &Schema) -> Arc<Schema> {
    let id = schema.history().ids()[0];
    let stored = |column: &Column| {
        let mut stored = column.clone();
        stored.kind = column.kind_at(id);
        stored
    };
    Arc::new(Schema::new(id, schema.history().columns_at(id).map(stored).collect()).unwrap())
}

fn feature_map(name: &str) -> MapFile {
    let mut columns = vec![Column::new("amount", Kind::I64)];
    match name {
        COUNTERS => {}
        LISTS => columns.push(Column::new("items", Kind::Str)),
        _ => columns.extend([
            Column::score("risk", Kind::F32),
            Column::score("decision", Kind::Str),
            Column::score("rule", Kind::Str),
            Column::score("why", Kind::Str),
        ]),
    }
    let schema = Some(Schema::new(SchemaId(0), columns).unwrap());
    MapFile { key_name: Some("id".into()), schema, ..MapFile::plain(name) }
}

pub(crate) fn model(version: u32) -> ModelVersion {
    let input = InputSignature {
        name: "X".into(),
        kind: ElementKind::I64,
        shape: Vec::new(),
        width: 1,
        features: vec!["amount".into()],
        null: NullPolicy::Reject,
        missing: None,
        categories: Vec::new(),
    };
    let output = OutputSignature::new("p", ElementKind::F32, OutputRole::Prediction, vec!["risky".into()]);
    ModelVersion {
        name: "risk".into(),
        version,
        digest: Digest::of(&version.to_le_bytes()),
        kind: ModelKind::Xgboost,
        backend: None,
        bytes: 4,
        reference: None,
        has_tree_shap: true,
        rewrite: Default::default(),
        inputs: vec![input],
        outputs: vec![output],
        training: Default::default(),
    }
}

pub(crate) fn binding(map: &str, on_deadline: &str) -> BindingFile {
    let text = format!(
        "format = 1\nname = \"{map}-risk\"\nmap = \"{map}\"\nmodel = \"risk@champion\"\ndeadline_ms = 5\n\
         on_deadline = \"{on_deadline}\"\n[outputs]\nrisk = \"p.risky\"\n"
    );
    BindingFile::parse("binding.toml", &text).unwrap()
}

/// A binding with rules. An amount of 0 is approved whatever its score.
pub(crate) fn deciding(map: &str, on_deadline: &str) -> BindingFile {
    let rule = |name: &str, when: &str, then: &str| RuleSpec {
        name: name.into(),
        when: when.into(),
        then: then.into(),
    };
    let mut file = binding(map, on_deadline);
    file.spec.decision = Some(DecisionSpec {
        column: "decision".into(),
        rule_column: Some("rule".into()),
        rules: vec![rule("free", "amount = 0", "approve"), rule("high", "risk > 1600", "decline")],
        otherwise: "approve".into(),
        fallback: "review".into(),
    });
    file
}

/// The outcome and the rule that those rules give.
pub(crate) fn decision(amount: i64, score: Option<f32>, revision: u32) -> [String; 2] {
    let (outcome, rule, suffix) = match score {
        _ if amount == 0 => ("approve", "free", ""),
        None => ("review", "high", ":fallback"),
        Some(score) if score > 1600.0 => ("decline", "high", ""),
        Some(_) => ("approve", "otherwise", ""),
    };
    [outcome.to_owned(), format!("{rule}@{revision}{suffix}")]
}

fn later() -> BindingFile {
    let mut file = binding(LATER, "store_unscored");
    file.spec.mode = Mode::Async;
    file
}

/// Rows with a smaller amount get reasons.
pub(crate) const EXPLAINED_BELOW: i64 = 500;

fn explaining(mut file: BindingFile) -> BindingFile {
    let when = format!("amount < {EXPLAINED_BELOW}");
    file.spec.reasons = Some(ReasonsSpec {
        column: "why".into(),
        when,
        top: 1,
        score: None,
        adverse: None,
        groups: Default::default(),
    });
    file
}

/// The reasons that a revision gives for an amount.
pub(crate) fn reasons(amount: i64, revision: u32) -> String {
    format!("{amount} by {revision}")
}

/// What a version of the model gives for an amount below 1,000: exact in `f32`.
pub(crate) fn risk(amount: i64, version: u32) -> f32 {
    (amount + 1_000 * i64::from(version)) as f32
}

pub(crate) fn map_id(view: &View, name: &str) -> MapId {
    view.maps.values().find(|map| map.map.name == name).unwrap().map.id
}

pub(crate) fn schema(view: &View, map: MapId) -> Option<&Arc<Schema>> {
    view.maps[&map].map.schema()
}

/// A value for a map: a row with this amount, or its digits.
pub(crate) fn value(view: &View, map: MapId, amount: i64) -> Vec<u8> {
    let Some(schema) = schema(view, map) else { return amount.to_string().into_bytes() };
    let mut row = Builder::of(schema, Writer::Client);
    row.set_named("amount", Scalar::I64(amount)).unwrap();
    if schema.column("items").is_some() {
        row.set_named("items", Scalar::Str("")).unwrap();
    }
    row.finish().unwrap()
}

/// What a value says: the amount, and the score if there is one.
pub(crate) fn read(view: &View, map: MapId, value: &[u8]) -> (i64, Option<f32>) {
    let Some(schema) = schema(view, map) else {
        return (std::str::from_utf8(value).unwrap().parse().unwrap(), None);
    };
    let row = RowRef::new(schema, value).unwrap();
    (row.i64(0).unwrap(), schema.column("risk").and_then(|column| row.f32(column)))
}

/// Appends an item to a list.
pub(crate) fn append(view: &View, item: i64) -> Update {
    let schema = schema(view, map_id(view, LISTS)).unwrap();
    Update::parse(
        &format!("SET amount = amount + 1, items = items || '{item} '"),
        &Scope::feature(schema, None),
    )
    .unwrap()
}

/// The item that it appends.
pub(crate) fn appended(update: &Update) -> i64 {
    let item = update.text().rsplit('\'').nth(1).expect("an item stands in quotes");
    item.trim_end().parse().expect("an item is a number")
}

/// The items of a list, in order.
pub(crate) fn items(view: &View, value: &[u8]) -> Vec<i64> {
    let row = RowRef::new(schema(view, map_id(view, LISTS)).unwrap(), value).unwrap();
    let Scalar::Str(items) = row.value(1) else { panic!("a list without items") };
    items.split_whitespace().map(|item| item.parse().unwrap()).collect()
}
