//! Walks the fields of all specs. Each must be declared here: in [`PLAIN`], or with a sample that shows the
//! grants that guard it.

use std::collections::BTreeSet;

use embergrid_types::Timestamp;
use schemars::generate::SchemaSettings;
use serde_json::Value;

use super::{
    connector_tests::{apply, parse},
    kind_named, kinds,
    scope_tests::{founded, may_apply, user},
};
use crate::{change::tests::metadata::version as sample_version, command::Command, state::Catalog};

/// The fields that hold no expression and refer to nothing that has grants of its own, by the path of their
/// table.
const PLAIN: &[(&str, &str)] = &[
    ("map", "kind events when_full ttl max_idle max_memory requires_approval"),
    ("map.key", "name type affinity index"),
    ("map.columns", "name type nullable label stored min max"),
    ("map.scores", "name type"),
    ("map.computed", "name"),
    ("map.rolling", "entity time lateness keep future"),
    ("map.rolling.features", "name agg over events n pad q half_life"),
    ("map.rolling.verify", "every at sample max_share"),
    ("map.context", "deadline_ms"),
    ("map.context.windows", "on"),
    ("map.context.windows.features", "name agg over events n pad q half_life"),
    ("map.context.lookups", "name"),
    ("binding", "mode deadline_ms on_deadline nan outputs"),
    ("binding.decision", "column rule_column otherwise fallback"),
    ("binding.decision.rules", "name then"),
    ("binding.reasons", "column top score adverse groups"),
    ("binding.rollout", "steps hold min_rows max_failed max_late max_changed max_added max_ratio exempt"),
    ("binding.rollout", "label score max_worse min_labels"),
    ("connection", "serves paths topics tables node shared brokers tls options host port user database"),
    ("connection", "session_expiry bucket region endpoint access_key_id secret_access_key.secret"),
    ("connection", "ca.secret cert.secret key.secret password.secret"),
    ("connection.sasl", "mechanism user password.secret token_url scope"),
    ("connection.schema_registry", "url user password.secret"),
    ("source", "encoding pattern header descriptor message write set start where columns delete_label"),
    ("source", "key_encoding envelope tombstones order idle_wait max_rate live label_delay publication"),
    ("sink", "key snapshot updates removals delivery on_overrun max_age"),
    ("backup", "path every at keep key.secret paused"),
    ("provider", "issuer client_id audiences scopes name_claim groups_claim ca"),
    ("provider", "client_secret.secret max_token_life"),
];

/// The constant in the expression of each sample.
const SECRET: &str = "4711";
const MAP: &str = "[map.m]
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [{ name = 'card', type = 'i64' }, { name = 'at', type = 'timestamp' }, { name = 'radius', type = 'f64' }]
scores = [{ name = 'risk', type = 'f32' }, { name = 'text', type = 'str' }]
rolling.entity = 'card'
rolling.time = 'at'
";
const BINDING: &str = "[binding.b]\nmap = 'm'\nmodel = 'cancer@1'\noutputs = { risk = 'p.malignant' }\n";
const SOURCE: &str = "[source.s]\nmap = 'm'\nstart = 'latest'\n";
const SINK: &str = "[sink.s]\nmap = 'm'\n";
/// The resources that the samples refer to.
const OTHERS: &str = "
map.other = { key = { name = 'id', type = 'i64' }, columns = [{ name = 'income', type = 'i64' }] }
connection.lake = { type = 'files', directory = '/lake', shared = true }
connection.bus = { type = 'kafka', brokers = ['k:1'] }
connection.db = { type = 'postgres', host = 'h', database = 'd', user = 'u' }
sink.lake = { map = 'other', connection = 'lake', path = 'out' }
sink.bus = { map = 'other', connection = 'bus', topic = 'out' }
sink.db = { map = 'other', connection = 'db', table = 'out' }
source.lake-in = { map = 'other', connection = 'lake', path = 'in/*' }
source.bus-in = { map = 'other', connection = 'bus', topic = 'in' }
source.db-in = { map = 'other', connection = 'db', table = 'in' }
";

/// Fields, the beginning of a resource, the lines that set those fields, and exactly the grants that its
/// apply needs.
type Sample = (&'static str, &'static str, &'static str, &'static str);

/// The fields that hold an expression over the map `m`.
#[rustfmt::skip]
const EXPRESSIONS: &[Sample] = &[
    ("map.computed.expr", MAP, "computed = [{ name = 'c', expr = 'card + 4711' }]", "admin:m read:m"),
    ("map.rolling.features.of", MAP, "rolling.features = [{ name = 'f', agg = 'sum', over = '1h', of = 'card + 4711' }]", "admin:m read:m"),
    ("map.rolling.features.against", MAP, "rolling.features = [{ name = 'f', agg = 'slope', over = '1h', of = 'radius', against = 'card + 4711' }]", "admin:m read:m"),
    ("map.rolling.features.where", MAP, "rolling.features = [{ name = 'f', agg = 'count', over = '1h', where = 'card > 4711' }]", "admin:m read:m"),
    ("map.context.windows.entity", MAP, "context.windows = [{ entity = 'card % 4711', features = [{ name = 'f', agg = 'count', over = '1h' }] }]", "admin:m read:m"),
    ("map.context.windows.read_by", MAP, "context.windows = [{ entity = 'card', read_by = 'card % 4711', features = [{ name = 'f', agg = 'count', over = '1h' }] }]", "admin:m read:m"),
    ("map.context.windows.features.of", MAP, "context.windows = [{ entity = 'card', features = [{ name = 'f', agg = 'sum', over = '1h', of = 'card + 4711' }] }]", "admin:m read:m"),
    ("map.context.windows.features.against", MAP, "context.windows = [{ entity = 'card', features = [{ name = 'f', agg = 'slope', over = '1h', of = 'radius', against = 'card + 4711' }] }]", "admin:m read:m"),
    ("map.context.windows.features.where", MAP, "context.windows = [{ entity = 'card', features = [{ name = 'f', agg = 'count', over = '1h', where = 'card > 4711' }] }]", "admin:m read:m"),
    ("map.context.lookups.key", MAP, "context.lookups = [{ name = 'l', map = 'other', key = 'card + 4711' }]", "admin:m read:m read:other"),
    ("binding.features", BINDING, "features.radius = 'radius + 4711'", "admin:m read:m predict:cancer"),
    ("binding.decision.rules.when", BINDING, "decision = { column = 'text', otherwise = 'a', fallback = 'a', rules = [{ name = 'r', when = 'card > 4711', then = 'b' }] }", "admin:m read:m predict:cancer"),
    ("binding.reasons.when", BINDING, "reasons = { column = 'text', when = 'card > 4711' }", "admin:m read:m predict:cancer"),
    ("sink.where", "[sink.s]\nmap = 'm'\nconnection = 'bus'\ntopic = 't'\n", "where = 'card > 4711'", "admin:m read:m connect:bus"),
];

/// The fields that refer to something with grants of its own.
#[rustfmt::skip]
const REFERENCES: &[Sample] = &[
    ("map.context.lookups.map map.context.lookups.columns map.context.lookups.static", MAP, "context.lookups = [{ name = 'l', map = 'other', key = 'card', columns = ['income'], static = true }]", "admin:m read:m read:other"),
    ("map.context.lookups.windows", MAP, "context.lookups = [{ name = 'l', windows = 'other.card', key = 'card', columns = ['n'] }]", "admin:m read:m read:other"),
    ("map.rolling.latest.map map.rolling.latest.columns map.rolling.latest.silent_after map.rolling.latest.forget_after", MAP, "rolling.latest = { map = 'cards', columns = ['radius'], silent_after = '5m', forget_after = '1d' }", "admin:m read:m admin:cards"),
    ("map.archive.connection map.archive.path map.archive.keep map.archive.max_age", MAP, "archive = { connection = 'lake', path = 'm', max_age = '1m' }", "admin:m read:m connect:lake"),
    ("binding.map binding.model", BINDING, "", "admin:m read:m predict:cancer"),
    ("source.map source.connection", SOURCE, "connection = 'bus'\ntopic = 't'", "admin:m connect:bus"),
    ("source.topic", SOURCE, "connection = 'bus'\ntopic = 'out'", "admin:m connect:bus read:other"),
    ("source.table", SOURCE, "connection = 'db'\ntable = 'out'", "admin:m connect:db read:other"),
    ("source.path", SOURCE, "connection = 'lake'\npath = 'out/*'", "admin:m connect:lake read:other"),
    ("sink.map sink.connection", SINK, "connection = 'bus'\ntopic = 't'", "admin:m read:m connect:bus"),
    ("sink.topic", SINK, "connection = 'bus'\ntopic = 'in'", "admin:m read:m connect:bus admin:other"),
    ("sink.table", SINK, "connection = 'db'\ntable = 'in'", "admin:m read:m connect:db admin:other"),
    ("sink.path", SINK, "connection = 'lake'\npath = 'in'", "admin:m read:m connect:lake admin:other"),
    ("model.aliases", "[model.cancer]\n", "aliases.live = 1", "deploy:cancer"),
    ("processor.aliases", "[processor.p]\n", "aliases.live = 1", "code:p"),
    ("user.grants", "[user.u]\n", "grants = ['all']", "operate"),
    ("provider.groups", "[provider.p]\n", "issuer = 'https://i'\nclient_id = 'c'\ngroups.g = ['all']", "operate"),
    ("backup.connection", "[backup.b]\n", "connection = 'lake'\nevery = '1d'\nkeep = 1", "operate"),
    ("connection.type connection.directory", "[connection.c]\n", "type = 'files'\ndirectory = '/d'\nshared = true", "operate"),
];

fn catalog() -> Catalog {
    let mut catalog = founded();
    catalog
        .apply(&Command::AddModel {
            version: sample_version(1),
            alias: None,
            at: Timestamp(0),
            by: None,
            force: false,
        })
        .unwrap();
    apply(&mut catalog, &format!("{OTHERS}{MAP}")).unwrap();
    catalog
}

/// The path and the description of each field below `path` that has no fields itself.
fn leaves(path: &str, schema: &Value) -> Vec<(String, String)> {
    let variants = ["anyOf", "oneOf", "allOf"].iter().filter_map(|key| schema[key].as_array()).flatten();
    let elements = ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key));
    let mut found = Vec::from_iter(variants.chain(elements).flat_map(|inner| leaves(path, inner)));
    for (key, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        match leaves(&path, field) {
            inner if inner.is_empty() => found.push((path, field["description"].to_string())),
            inner => found.extend(inner),
        }
    }
    found
}

#[test]
fn every_field_of_every_kind_declares_its_grants() {
    let mut generator =
        SchemaSettings::default().with(|settings| settings.inline_subschemas = true).into_generator();
    let plain =
        PLAIN.iter().flat_map(|(table, keys)| keys.split(' ').map(move |key| format!("{table}.{key}")));
    let guarded =
        EXPRESSIONS.iter().chain(REFERENCES).flat_map(|(fields, ..)| fields.split(' ').map(str::to_owned));
    let declared = BTreeSet::from_iter(plain.chain(guarded));
    let mut found = BTreeSet::new();
    for kind in kinds() {
        assert!(
            REFERENCES.iter().any(|(fields, ..)| fields.starts_with(kind.name())),
            "`{}` has no sample",
            kind.name()
        );
        for (path, description) in leaves(kind.name(), kind.schemas(&mut generator).0.as_value()) {
            let is_expression = EXPRESSIONS.iter().any(|(field, ..)| *field == path);
            assert_eq!(description.contains(" SQL "), is_expression, "`{path}` is {description}");
            found.insert(path);
        }
    }
    let unmatched = Vec::from_iter(found.symmetric_difference(&declared));
    assert!(
        unmatched.is_empty(),
        "declare the grants of new fields in this file, and remove old ones: {unmatched:?}"
    );
}

/// All grants that do not include `missing`.
fn all_but(missing: &str) -> String {
    let names = ["m", "other", "cards", "cancer", "p", "lake", "bus", "db", "c"];
    let verbs = ["read", "write", "admin", "predict", "deploy", "code", "connect"];
    let named = verbs.iter().flat_map(|verb| names.map(|name| format!("{verb}:{name}")));
    let all = named.chain(["operate", "monitor"].map(String::from));
    Vec::from_iter(all.filter(|grant| grant != missing && grant.replace("deploy", "predict") != missing))
        .join(" ")
}

#[test]
fn an_apply_needs_each_grant_of_its_fields() {
    let catalog = catalog();
    for (fields, resource, lines, grants) in EXPRESSIONS.iter().chain(REFERENCES) {
        let text = format!("{resource}{lines}");
        assert!(may_apply(&catalog, grants, &text), "{fields}: {grants} do not suffice");
        for grant in grants.split(' ') {
            assert!(!may_apply(&catalog, &all_but(grant), &text), "{fields}: applied without {grant}");
        }
    }
    assert!(may_apply(&catalog, "admin:m", MAP), "a map without expressions needs no `read`");
}

#[test]
fn only_a_reader_sees_or_replaces_an_expression() {
    for (field, resource, lines, _) in EXPRESSIONS {
        let mut catalog = catalog();
        let text = format!("{resource}{lines}");
        apply(&mut catalog, &text).unwrap();
        let definition = parse(&text).unwrap().definitions.remove(0);
        let kind = kind_named(&definition.kind).unwrap();
        let stored = kind.get(&catalog, &definition.name, Timestamp(0)).unwrap();
        let sees = |grants: &str| {
            let spec = kind.disclose(&stored.name, &stored.spec, &|action| user(grants).may(action)).unwrap();
            format!("{spec}{}", stored.status).contains(SECRET)
        };
        assert!(sees("read:m") && !sees(&all_but("read:m")), "{field}: shown without read:m, or not with it");
        assert!(!kind.audit_detail(&definition).unwrap_or_default().contains(SECRET), "{field}: audited");
        let replacement = resource.replace("map = 'm'", "map = 'other'");
        assert!(!may_apply(&catalog, &all_but("read:m"), &replacement), "{field}: a diff shows it");
    }
}
