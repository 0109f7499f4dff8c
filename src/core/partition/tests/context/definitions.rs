//! Definitions of labels, context and computed columns, from the document to the compiled view.

use std::cell::RefCell;

use embergrid_api::resource::{Resource, ResourceFile, toml_file};
use embergrid_base::row::Kind;
use embergrid_catalog::{Action, Catalog, ChangeSet, Command, Founding, Map, Need, Node, kind_named};
use embergrid_types::{Class, NodeId, Result, Timestamp};

use crate::{
    binding::admit,
    partition::{MapView, tests::bench::model},
};

/// `payments` sorts before the maps that it looks up.
const GRID: &str = "
[map.payments]
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [
  { name = 'card', type = 'str' }, { name = 'at', type = 'timestamp' }, { name = 'amount', type = 'f64' },
  { name = 'shop id', type = 'i32', nullable = true }, { name = 'user_id', type = 'i64' },
  { name = 'tip', type = 'f64', nullable = true }, { name = 'note', type = 'str', nullable = true },
  { name = 'fraud', type = 'bool', nullable = true, label = true },
]
computed = [
  { name = 'radius', expr = 'ratio * user_age' },
  { name = 'ratio', expr = 'amount / nullif(tips, 0)' },
  { name = 'hour', expr = 'extract(hour from at)' },
]
scores = [{ name = 'malignant', type = 'f32' }]
rolling = { entity = 'card', time = 'at', features = [{ name = 'n', agg = 'count', over = '1h' }] }
[[map.payments.context.windows]]
entity = 'shop id'
features = [{ name = 'tips', agg = 'sum', of = 'tip', over = '1d' }]
[[map.payments.context.windows]]
entity = 'shop id'
on = 'fraud'
features = [{ name = 'frauds', agg = 'count', over = '30d' }]
[[map.payments.context.lookups]]
name = 'user'
map = 'users'
key = 'user_id'
columns = ['age']
[[map.payments.context.lookups]]
name = 'stolen'
map = 'stolen'
key = 'card'
[map.stolen]
kind = 'plain'
key = { name = 'card', type = 'str' }
[map.users]
key = { name = 'id', type = 'i64' }
columns = [
  { name = 'age', type = 'i32', nullable = true }, { name = 'city', type = 'str' },
  { name = 'churned', type = 'bool', nullable = true, label = true },
]
";
const FRAUDS: &str = "[[map.payments.context.windows]]
entity = 'shop id'
on = 'fraud'
features = [{ name = 'frauds', agg = 'count', over = '30d' }]
";
const STOLEN: &str = "[[map.payments.context.lookups]]\nname = 'stolen'\nmap = 'stolen'\nkey = 'card'\n";
const HOUR: &str = "{ name = 'hour', expr = 'extract(hour from at)' },";

fn empty() -> Catalog {
    let node = Node { id: NodeId(1), name: "n1".into(), address: "a:1".into(), ..Node::default() };
    let mut catalog = Catalog::default();
    catalog.apply(&Command::Found(Founding::alone(5, 1, node))).unwrap();
    catalog
        .apply(&Command::AddModel {
            version: model(1, "radius"),
            alias: None,
            at: Default::default(),
            by: None,
            force: false,
        })
        .unwrap();
    catalog
}

fn defined() -> Catalog {
    let mut catalog = empty();
    apply(&mut catalog, GRID).unwrap();
    catalog
}

fn parse(text: &str) -> Result<ChangeSet> {
    ChangeSet::parse(&[ResourceFile { place: "g.toml".into(), text: text.into() }], None)
}

/// Applies a document, and returns the consequences that are announced.
fn apply(catalog: &mut Catalog, text: &str) -> Result<Vec<String>> {
    let set = parse(text)?;
    let after = admit(catalog, &Command::Apply(set.clone()))?;
    let report = set.report(catalog, &after, Timestamp(0))?;
    *catalog = after;
    Ok(report.into_iter().flat_map(|applied| applied.changes).collect())
}

fn edited(from: &str, to: &str) -> String {
    assert!(GRID.contains(from), "{from}");
    GRID.replacen(from, to, 1)
}

fn assert_rejected(catalog: &Catalog, text: &str, expected: &str) {
    let rejection = apply(&mut catalog.clone(), text).expect_err(expected).to_string();
    assert!(rejection.contains(expected), "{rejection:?} lacks {expected:?}");
}

fn payments(catalog: &Catalog) -> &Map {
    catalog.map("payments").unwrap()
}

fn view(catalog: &Catalog) -> MapView {
    MapView::compile(catalog, catalog.map("payments").unwrap()).unwrap()
}

fn names(catalog: &Catalog, columns: impl IntoIterator<Item = usize>) -> Vec<&str> {
    let schema = payments(catalog).schema().unwrap();
    columns.into_iter().map(|at| schema.columns()[at].name.as_str()).collect()
}

fn maps(catalog: &Catalog) -> Vec<Resource> {
    let kind = kind_named("map").unwrap();
    kind.names(catalog).into_iter().map(|name| kind.get(catalog, name, Timestamp(0)).unwrap()).collect()
}

/// A binding whose model has the one feature `radius`.
fn binding(radius: &str) -> String {
    format!(
        "[binding.b]\nmap = 'payments'\nmodel = 'fraud@1'\non_deadline = 'store_unscored'\n\
         outputs = {{ malignant = 'p' }}\nfeatures = {{ radius = '{radius}' }}\n"
    )
}

#[test]
fn derived_columns_get_their_types() {
    let catalog = defined();
    let schema = payments(&catalog).schema().unwrap();
    let derived = schema.columns().iter().filter(|column| column.is_derived);
    assert_eq!(
        derived.map(|column| format!("{} {}", column.name, column.kind)).collect::<Vec<_>>().join(", "),
        "n i64, __created i64, __admitted_us i64, __corrected timestamp, tips f64, frauds i64, user bool, user_age i32, stolen bool, __context str, \
         __backfill i64, __labels_sent bytes, __labels_admitted_us str, ratio f64, radius f64, hour i64"
    );
    let time = schema.named("fraud_at").unwrap();
    assert_eq!((time.kind, time.nullable, time.is_generated()), (Kind::Timestamp, true, false));
    assert_eq!(payments(&catalog).features_added(None), [""; 0]);
    assert_eq!(
        names(&catalog, Vec::from_iter(view(&catalog).window_inputs.iter().copied())),
        ["at", "shop id", "tip"]
    );
}

#[test]
fn the_enricher_has_sections_and_layers() {
    let catalog = defined();
    let map = payments(&catalog);
    let enricher = view(&catalog).enricher.unwrap();
    let sections = enricher.sections.iter().map(|section| (section.number, section.name.as_str()));
    assert_eq!(sections.collect::<Vec<_>>(), [(0, "shop id"), (1, "shop id"), (2, "user"), (3, "stolen")]);
    assert_eq!(enricher.sections[1].table(), map.id.section(1).window_states());
    assert_eq!(enricher.sections[2].table(), catalog.map("users").unwrap().id);
    assert_eq!(
        names(&catalog, enricher.windows().filter_map(|(_, windows)| Some(windows.on?.time))),
        ["fraud_at"]
    );
    assert_eq!(names(&catalog, enricher.computed.iter().map(|(at, _)| at)), ["ratio", "hour", "radius"]);
    assert_eq!((enricher.progress.sent, enricher.progress.filled), (map.level(), map.level()));
    assert_eq!(enricher.deadline_us, 50_000);
}

#[test]
fn the_output_of_get_is_unchanged_by_apply_and_recreates_the_specs() {
    let mut catalog = defined();
    apply(&mut catalog, &edited(FRAUDS, "").replace(HOUR, "").replace("['age']", "['city', 'age']")).unwrap();
    let text = toml_file(&maps(&catalog)).unwrap();
    assert!(!text.contains("fraud_at"), "{text}");
    let mut same = catalog.clone();
    let mut fresh = empty();
    apply(&mut same, &text).unwrap();
    assert_eq!(same, catalog, "{text}");
    apply(&mut fresh, &text).unwrap();
    let specs = |catalog: &Catalog| maps(catalog).into_iter().map(|map| map.spec).collect::<Vec<_>>();
    assert_eq!(specs(&fresh), specs(&catalog));
}

#[test]
fn the_time_of_a_label_may_be_listed() {
    let mut catalog = defined();
    let listed = "{ name = 'fraud_at', type = 'timestamp', nullable = true }, { name = 'card',";
    apply(&mut catalog, &edited("{ name = 'card',", listed)).unwrap();
    assert_eq!(catalog, defined());
}

#[test]
fn errors_in_a_spec_name_their_line() {
    for (from, to, expected) in [
        ("nullable = true, label", "label", "g.toml:8: map `payments`: the label `fraud` is not nullable"),
        ("'note'", "'fraud_at'", "g.toml:8: map `payments`: the label `fraud` needs the name `fraud_at`"),
        (
            "name = 'hour'",
            "name = 'user_age'",
            "g.toml:13: map `payments`: computed column `user_age`: there are two",
        ),
        ("name = 'hour'", "name = 'id'", "there are two columns `id`"),
        ("name = 'hour'", "name = '__context'", "`__context` cannot name a column"),
        (
            "name = 'frauds'",
            "name = 'n'",
            "g.toml:23: map `payments`: feature `n`: there are two columns `n`",
        ),
        ("name = 'frauds'", "name = 'tips'", "there are two columns `tips`"),
        ("on = 'fraud'", "on = 'note'", "`on` names `note`, which is not a label of the type bool"),
        ("on = 'fraud'", "", "another [[context.windows]] table has the same `entity`, `read_by` and `on`"),
        ("[{ name = 'frauds', agg = 'count', over = '30d' }]", "[]", "`features` is empty"),
        ("rolling = ", "# ", "the map has no [rolling] table"),
        (
            "rolling = ",
            "context.deadline_ms = 0\nrolling = ",
            "g.toml:16: map `payments`: `deadline_ms` is 0",
        ),
        ("['age']", "['age', 'age']", "lookup `user`: there are two columns `user_age`"),
        ("['age']", "['__context']", "`__context` cannot name a column"),
        ("map = 'users'", "map = 'payments'", "a map cannot look itself up"),
        ("kind = 'plain'", "kind = 'plain'\ncontext = {}", "a plain map has no context"),
    ] {
        assert_rejected(&empty(), &edited(from, to), expected);
    }
}

#[test]
fn sections_features_and_computed_columns_are_limited() {
    let lookups = |count| (0..count).map(|n| STOLEN.replace("name = 'stolen'", &format!("name = 's{n}'")));
    apply(&mut empty(), &edited(STOLEN, &lookups(13).collect::<String>())).unwrap();
    let text = edited(STOLEN, &lookups(14).collect::<String>());
    assert_rejected(
        &empty(),
        &text,
        "the context has 17 tables of windows and lookups, more than the limit of 16",
    );

    let windows: Vec<String> = (1..=128).map(|n| format!("{n}s")).collect();
    let text = edited("over = '30d'", &format!("over = {windows:?}"));
    assert_rejected(&empty(), &text, "at most 128 features in its context");
    let computed: String = (0..127).map(|n| HOUR.replace("'hour'", &format!("'h{n}'"))).collect();
    assert_rejected(&empty(), &edited(HOUR, &computed), "at most 128 computed columns");

    let mut catalog = defined();
    let rejected = lookups(130).position(|lookup| apply(&mut catalog, &edited(STOLEN, &lookup)).is_err());
    assert_eq!(rejected, Some(123 - 4), "retired sections keep their numbers");
}

#[test]
fn nothing_reads_a_label_before_it_is_known() {
    const LABEL: &str = "the column `fraud` is a label";
    const TIME: &str = "the column `fraud_at` is the time of the label `fraud`";
    for (from, to, expected) in [
        ("over = '1h'", "over = '1h', where = 'fraud'", LABEL),
        ("over = '1h'", "over = '1h', of = 'fraud_at'", TIME),
        ("over = '1d'", "over = '1d', where = 'not fraud'", LABEL),
        ("agg = 'count', over = '30d'", "agg = 'unseen', of = 'fraud_at', over = '30d'", TIME),
        ("entity = 'shop id'", "entity = 'cast(fraud as varchar)'", LABEL),
        ("key = 'user_id'", "key = 'case when fraud then 1 end'", LABEL),
        ("hour from at", "hour from fraud_at", TIME),
        ("['age']", "['age', 'churned']", "in the map `users`: the column `churned` is a label"),
        ("['age']", "['age', 'churned_at']", "is the time of the label `churned`"),
    ] {
        assert_rejected(&empty(), &edited(from, to), expected);
    }
    assert_rejected(&defined(), &binding("fraud"), &format!("binding `b`: feature `radius`: {LABEL}"));
    assert_rejected(&defined(), &binding("fraud_at is null"), TIME);
}

#[test]
fn an_alias_does_not_move_to_a_model_that_reads_a_label_by_its_name() {
    let mut catalog = defined();
    let text = binding("").replace("@1", "@live").replace("features = { radius = '' }", "");
    apply(&mut catalog, &format!("{text}[model.fraud]\naliases = {{ live = 1 }}")).unwrap();
    let leaky = model(2, "fraud");
    let error = admit(
        &catalog,
        &Command::AddModel {
            version: leaky,
            alias: Some("live".into()),
            at: Default::default(),
            by: None,
            force: false,
        },
    )
    .unwrap_err();
    assert!(error.message.contains("the column `fraud` is a label"), "{error}");
}

#[test]
fn expressions_and_lookups_are_checked_against_the_catalog() {
    for (from, to, expected) in [
        ("amount / ", "radius / ", "computed columns form a cycle: `radius` -> `ratio` -> `radius`"),
        ("extract(hour from at)", "hour + 1", "computed columns form a cycle: `hour` -> `hour`"),
        ("amount / ", "amuont / ", "computed column `ratio`: there is no column `amuont`"),
        ("hour from at", "hour from now()", "now()"),
        ("extract(hour from at)", "__context", "the column `__context` is hidden"),
        ("extract(hour from at)", "null", "`null` is always null"),
        (
            "entity = 'shop id'",
            "entity = 'amount'",
            "expected an entity of the type str, i64 or bytes, got f64",
        ),
        ("entity = 'shop id'", "entity = 'user_age'", "the column `user_age` is filled by Embergrid"),
        ("on = 'fraud'", "read_by = 'card'", "`entity` is i64, but `read_by` is str"),
        ("on = 'fraud'", "read_by = 'n'", "the column `n` is filled by Embergrid"),
        ("on = 'fraud'", "read_by = 'cast(fraud as bigint)'", "the column `fraud` is a label"),
        ("of = 'tip'", "of = 'n'", "the column `n` is filled by Embergrid"),
        ("over = '30d'", "over = '30d', of = 'radius'", "the column `radius` is filled by Embergrid"),
        ("of = 'tip'", "of = 'hour'", "the column `hour` is filled by Embergrid"),
        ("over = '30d'", "over = '30d', of = 'user_age'", "the column `user_age` is filled by Embergrid"),
        ("over = '30d'", "over = '30d', of = 'frauds'", "the column `frauds` is filled by Embergrid"),
        ("over = '30d'", "over = '30d', of = 'malignant'", "the column `malignant` is a score"),
        ("over = '30d'", "over = '30d', where = 'fraud is null'", "never null in a window"),
        ("key = 'user_id'", "key = 'hour'", "the column `hour` is filled by Embergrid"),
        ("key = 'user_id'", "key = 'card'", "the map `users` has keys of the type i64, but `card` is str"),
        ("key = 'card'", "key = 'at'", "keys of the type str, but `at` is timestamp"),
        ("key = { name = 'card', type = 'str' }", "", "the map `stolen` declares no type of key"),
        ("map = 'users'", "map = 'people'", "lookup `user`: there is no map `people`"),
        ("['age']", "['agee']", "in the map `users`: there is no column `agee`"),
        ("key = 'card'", "key = 'card'\ncolumns = ['x']", "the map `stolen` is plain"),
        ("type = 'i64' }\ncolumns", "type = 'i64', affinity = 'city' }\ncolumns", "`users` has an affinity"),
    ] {
        assert_rejected(&empty(), &edited(from, to), expected);
    }
}

#[test]
fn lookups_form_no_cycle() {
    let lookup = |from: &str, to: &str| {
        format!(
            "[map.{from}]\nkey = {{ name = 'id', type = 'i64' }}\ncolumns = [{{ name = 'x', type = 'i64' }}]\n\
             context.lookups = [{{ name = 'l{to}', map = '{to}', key = 'x' }}]\n"
        )
    };
    assert_rejected(&empty(), &(lookup("a", "b") + &lookup("b", "a")), "in a cycle: `a` -> `b` -> `a`");
    let mut catalog = defined();
    apply(&mut catalog, &(lookup("a", "b") + &lookup("b", "c") + &lookup("c", "users"))).unwrap();
    assert_rejected(&catalog, &lookup("c", "a"), "its lookups form a cycle");
}

#[test]
fn definitions_do_not_change_without_consent() {
    for (from, to, expected) in [
        ("of = 'tip'", "of = 'amount'", "the column `tips` has another definition"),
        ("entity = 'shop id'", "entity = 'note'", "the column `tips` has another definition"),
        ("hour from at", "minute from at", "the column `hour` has another definition"),
        ("key = 'user_id'", "key = 'user_id + 1'", "the columns `user`, `user_age` have other definitions"),
    ] {
        assert_rejected(&defined(), &edited(from, to), expected);
    }
    let taken = edited(FRAUDS, "").replace(HOUR, "{ name = 'frauds', expr = 'n' },");
    assert_rejected(&defined(), &taken, "the column `frauds` has another definition");
    let fewer = edited("['age']", "[]").replace(" * user_age", "").replace("'radius'", "'other'");
    assert_rejected(&defined(), &fewer, "`columns` lacks `age`");
    let unlabelled = edited(FRAUDS, "").replacen(", label = true", "", 1);
    assert_rejected(&defined(), &unlabelled, "the column `fraud` is a label, and the file lacks that label");
}

#[test]
fn window_features_await_their_backfill_until_they_are_retired() {
    let mut catalog = defined();
    let mut step = |text: &str| {
        let before = payments(&catalog).clone();
        apply(&mut catalog, text).unwrap();
        let map = payments(&catalog);
        let progress = view(&catalog).enricher.unwrap().progress;
        assert_eq!((progress.sent, progress.filled), (map.level(), map.enrichment.ready));
        (map.features_added(Some(&before)), progress.sent > before.level(), progress.filled == progress.sent)
    };
    let wider = |text: &str| text.replace(HOUR, &format!("{HOUR} {{ name = 'twice', expr = '2 * n' }},"));
    assert_eq!(step(&edited(FRAUDS, "")), (vec![], false, true));
    assert_eq!(step(GRID), (vec!["frauds".to_owned()], true, false), "revived without a new schema");
    assert_eq!(step(&wider(GRID)), (vec!["twice".to_owned()], true, false));
    assert_eq!(step(&wider(&edited(FRAUDS, ""))), (vec![], false, true));
    assert_eq!(payments(&catalog).enrichment.sections.len(), 4);
}

#[test]
fn lookups_and_computed_columns_are_retired_and_return() {
    let mut catalog = defined();
    let without = edited(STOLEN, "").replace(HOUR, "");
    assert!(apply(&mut catalog, &without).unwrap()[0].starts_with("retired `stolen`, `hour`, "));
    assert_rejected(&catalog, &binding("hour"), "it reads the column `hour`, which the schema lacks");
    assert_eq!(view(&catalog).enricher.unwrap().sections.len(), 3);

    let before = payments(&catalog).clone();
    let text = edited("['age']", "['age', 'city']\nstatic = true");
    let changes =
        apply(&mut catalog, &text.replace("rolling = ", "context.deadline_ms = 9\nrolling = ")).unwrap();
    assert_eq!(
        changes.iter().map(|change| change.rsplit_once(": ").unwrap().0).collect::<Vec<_>>(),
        [
            "`deadline_ms` is 9, was 50",
            "lookup `user`: `static` is true, was false",
            "added `user_city`, from the map `users`",
            "added `stolen`, from the map `stolen`",
            "added `hour`",
            "if a load of history is unfinished"
        ]
    );
    let map = payments(&catalog);
    assert_eq!(map.features_added(Some(&before)), ["user", "user_age", "user_city", "hour"]);
    assert_eq!(map.features_added(None), map.features_added(Some(&before)));
    assert_eq!(map.enrichment.ready, map.level());
}

#[test]
fn a_column_with_unchecked_times_does_not_become_a_label() {
    let mut catalog = empty();
    let plain = "[map.m]\nkey = { name = 'id', type = 'i64' }\ncolumns = [
        { name = 'lost', type = 'bool', nullable = true }, { name = 'lost_at', type = 'timestamp', nullable = true }]";
    apply(&mut catalog, plain).unwrap();
    assert_rejected(
        &catalog,
        &plain.replace("'bool'", "'bool', label = true"),
        "already has the column `lost_at`",
    );
}

#[test]
fn a_column_becomes_a_label_once_nothing_reads_it() {
    let labelled = |text: &str, column: &str| text.replace(column, &format!("label = true, {column}"));
    let tip = "name = 'tip'";
    let note = "name = 'note'";
    let age = "name = 'age'";
    let mut catalog = defined();
    assert_rejected(&catalog, &labelled(GRID, tip), "the column `tip` is a label");
    let users = &GRID[GRID.find("[map.users]").unwrap()..];
    let error = apply(&mut catalog, &labelled(users, age)).unwrap_err().to_string();
    assert!(error.contains("copies the column `age`") && !error.contains("payments"), "{error}");

    apply(&mut catalog, &binding("note is null")).unwrap();
    assert_rejected(&catalog, &labelled(GRID, note), "the column `note` is a label");
    assert_rejected(&catalog, &(labelled(GRID, note) + &binding("amount")), "cannot be rolled back");
    apply(&mut catalog, &binding("2 * amount")).unwrap();
    let changes = apply(&mut catalog, &(labelled(GRID, note) + &binding("amount"))).unwrap();
    assert!(changes[0].starts_with("declared `note` as labels"), "{changes:?}");

    let unread = edited("name = 'tips', agg = 'sum', of = 'tip'", "name = 'visits', agg = 'count'");
    let unread = unread.replace("{ name = 'ra", "# ");
    apply(&mut catalog, &labelled(&labelled(&unread, note), tip)).unwrap();
    assert_eq!(view(&catalog).enricher.unwrap().labels.iter().count(), 3);
}

#[test]
fn a_map_is_not_deleted_while_it_is_looked_up() {
    let mut catalog = defined();
    let error = catalog.apply(&Command::delete("map", "stolen")).unwrap_err();
    assert!(error.class == Class::Conflict && !error.to_string().contains("payments"), "{error}");
    assert!(catalog.disclose(error, None).to_string().contains("`payments`"));
    apply(&mut catalog, &edited(STOLEN, "")).unwrap();
    catalog.apply(&Command::delete("map", "stolen")).unwrap();
    view(&catalog);
    apply(&mut catalog, GRID).unwrap();
    assert_eq!(view(&catalog).enricher.unwrap().sections[3].table(), catalog.map("stolen").unwrap().id);
}

#[test]
fn a_new_or_extended_lookup_needs_read_on_the_other_map() {
    let reads = |catalog: &Catalog, text: &str| {
        let reads = RefCell::new(Vec::new());
        let record = |need: Need<'_>| {
            if let Action::Read(map) = need.action()
                && map != "payments"
            {
                reads.borrow_mut().push(map.to_owned());
            }
            Ok(())
        };
        parse(text).unwrap().authorize(catalog, &record).unwrap();
        reads.into_inner()
    };
    assert_eq!(reads(&empty(), GRID), ["users", "stolen"]);
    assert_eq!(reads(&defined(), GRID), [""; 0]);
    assert_eq!(reads(&defined(), &edited("['age']", "['age', 'unknown']")), ["users"]);
    assert_eq!(reads(&defined(), &edited("['age']", "['age']\nstatic = true")), ["users"]);
    assert_eq!(reads(&defined(), &edited("map = 'users'", "map = 'missing'")), ["missing"]);

    let set = parse(GRID).unwrap();
    let (kind, payments) = set.entries().unwrap()[2];
    assert_eq!(kind.audit_detail(payments).unwrap(), "looks up stolen, users");
}

#[test]
fn model_inputs_follow_computed_columns_and_sections() {
    let mut catalog = defined();
    apply(&mut catalog, &binding("radius")).unwrap();
    assert_eq!(names(&catalog, view(&catalog).model_inputs.clone()), ["amount", "shop id", "user_id", "tip"]);
    apply(&mut catalog, &binding("frauds")).unwrap();
    assert_eq!(names(&catalog, view(&catalog).model_inputs.clone()), ["shop id"]);
    assert_rejected(&catalog, &binding("__backfill"), "the column `__backfill` is hidden");
}

#[test]
fn a_label_that_a_window_reads_is_no_input_of_a_model() {
    let mut catalog = empty();
    let grid = edited("over = '30d'", "over = '30d', of = 'fraud_at'");
    apply(&mut catalog, &(grid + &binding("frauds"))).unwrap();
    assert_eq!(names(&catalog, view(&catalog).model_inputs.clone()), ["shop id"]);
}

#[test]
fn a_late_score_does_not_reject_an_event_of_a_section() {
    let text = edited(", features = [{ name = 'n', agg = 'count', over = '1h' }]", "") + &binding("amount");
    apply(&mut empty(), &text).unwrap();
    apply(&mut empty(), &text.replace("on_deadline = ", "# ")).unwrap();
    assert_rejected(
        &empty(),
        &text.replace("on_deadline = ", "on_deadline = 'reject' # "),
        "even if its score is late",
    );
}
