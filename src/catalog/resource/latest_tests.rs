//! The life of a latest map in the catalog.

use embergrid_api::resource::toml_file;
use embergrid_types::{KeyKind, Timestamp};

use super::{
    connector_tests::apply,
    kind_named,
    scope_tests::{founded, may_apply},
};
use crate::{
    command::Command,
    job::{JobTask, NewJob, RowUpdate, UpdateMode},
    state::Catalog,
};

const READINGS: &str = "[map.readings]
key = { name = 'id', type = 'i64', affinity = 'device' }
columns = [
  { name = 'device', type = 'i32' },
  { name = 'at', type = 'timestamp' },
  { name = 'temp', type = 'f64', min = 0.0 },
  { name = 'broke', type = 'bool', nullable = true, label = true },
]
scores = [{ name = 'anomaly', type = 'f32' }]
rolling.entity = 'device'
rolling.time = 'at'
rolling.features = [{ name = 'n', agg = 'count', over = '1h' }]
";
const LATEST: &str = "rolling.latest = { map = 'devices', columns = ['temp'], silent_after = '5m' }\n";
const ALERTS: &str = "[map.alerts]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'source', type = 'i64' }]
context.lookups = [{ name = 'device', map = 'devices', key = 'source', columns = ['silent'] }]
";

fn defined() -> Catalog {
    let mut catalog = founded();
    apply(&mut catalog, &format!("{READINGS}{LATEST}")).unwrap();
    catalog
}

fn columns(catalog: &Catalog) -> String {
    let columns = catalog.map("devices").unwrap().schema().unwrap().columns().iter();
    Vec::from_iter(columns.map(|column| format!("{} {}", column.name, column.kind))).join(", ")
}

#[test]
fn it_is_created_before_the_maps_that_look_it_up_and_gains_columns() {
    let mut catalog = founded();
    apply(&mut catalog, &format!("{ALERTS}{READINGS}{LATEST}")).unwrap();
    assert_eq!(catalog.map("devices").unwrap().key_kind, Some(KeyKind::I64));
    assert_eq!(columns(&catalog), "at timestamp, temp f64, silent bool");
    let extended = format!("{READINGS}{}", LATEST.replace("'temp'", "'anomaly', 'temp', 'at'"));
    assert!(!may_apply(&catalog, "admin:readings read:readings", &extended));
    assert!(may_apply(&catalog, "admin:readings", &format!("{READINGS}{LATEST}")));
    apply(&mut catalog, &extended).unwrap();
    assert_eq!(columns(&catalog), "at timestamp, anomaly f32, temp f64, silent bool");
}

#[test]
fn the_printed_definitions_apply_here_and_in_a_new_cluster() {
    let catalog = defined();
    let kind = kind_named("map").unwrap();
    let printed = ["devices", "readings"].map(|name| kind.get(&catalog, name, Timestamp(0)).unwrap());
    for mut other in [catalog.clone(), founded()] {
        apply(&mut other, &toml_file(&printed).unwrap()).unwrap();
        assert!(other.maps().eq(catalog.maps()));
    }
}

#[test]
fn wrong_definitions_are_rejected() {
    let changed = |from: &str, to: &str| format!("{READINGS}{}", LATEST.replace(from, to));
    let devices = "[map.devices]\nkey = { name = 'device', type = 'i64' }\n";
    let own_lookup = "context.lookups = [{ name = 'last', map = 'devices', key = 'device' }]";
    let source = "connection.lake = { type = 'files', directory = '/lake', shared = true }
        source.in = { map = 'devices', connection = 'lake', path = 'in/*' }";
    let binding = "[binding.b]\nmap = 'devices'
        decision = { column = 'd', otherwise = 'a', fallback = 'a', rules = [{ name = 'r', when = 'silent', then = 'b' }] }";
    for (text, expected) in [
        (READINGS.to_owned(), "[rolling.latest] is missing"),
        (changed("devices", "pumps"), "names another map"),
        (changed("'temp'", ""), "lacks the column `temp`"),
        (changed(", silent_after = '5m'", ""), "lacks `silent_after`"),
        (changed("'5m'", "'5m', forget_after = '5m'"), "forgotten before it is silent"),
        (changed("5m", "0s"), "silent at once"),
        (changed("'temp'", "'temp', 'temp'"), "twice"),
        (changed("'temp'", "'temp', 'device'"), "is the key"),
        (changed("'temp'", "'temp', 'silent'"), "reserves the name"),
        (changed("'temp'", "'temp', 'tmep'"), "there is no column `tmep`"),
        (changed("'temp'", "'temp', 'broke_at'"), "is a label"),
        (changed("'temp'", "'temp', '__created'"), "managed by Embergrid"),
        (format!("{READINGS}{LATEST}").replace("readings", "others"), "which exists"),
        (format!("{READINGS}{LATEST}{own_lookup}"), "cycle"),
        (format!("{devices}ttl = '1d'"), "it is defined by [rolling.latest]"),
        (format!("{devices}columns = [{{ name = 'x', type = 'i64', nullable = true }}]"), "it is defined by"),
        (source.to_owned(), "is read-only"),
        (binding.to_owned(), "is read-only"),
    ] {
        let rejection = apply(&mut defined(), &text).unwrap_err();
        assert!(rejection.message.contains(expected), "{rejection} lacks {expected:?}");
    }
    let task = JobTask::Update { update: RowUpdate::Set("SET temp = 1".into()), mode: UpdateMode::Plain };
    let rejection = defined().apply(&Command::StartJob(NewJob::new("devices", task, Timestamp(0))));
    assert!(rejection.unwrap_err().message.contains("is read-only"));
}

#[test]
fn a_window_feature_is_not_copied_but_joined() {
    let windows = "context.windows = [{ entity = 'floor(temp)::bigint', features = [
        { name = 'alike', agg = 'count', over = '1h' },
        { name = 'is_first', agg = 'unseen', of = 'device', over = '1h' },
    ] }]\n";
    let copying =
        |name: &str| apply(&mut founded(), &format!("{READINGS}{windows}{}", LATEST.replace("temp", name)));

    for (name, query) in [
        ("n", "SELECT n FROM devices JOIN windows('readings.device')"),
        ("alike", "SELECT alike FROM MAP JOIN windows('readings.floor(temp)::bigint')"),
    ] {
        let rejection = copying(name).unwrap_err().to_string();
        assert!(rejection.contains("the entity's newest event") && rejection.contains(query), "{rejection}");
    }
    copying("is_first").unwrap();
}

#[test]
fn it_is_deleted_before_its_parent_and_takes_its_declaration_along() {
    let mut catalog = defined();
    catalog.apply(&Command::delete("map", "readings")).unwrap_err();
    catalog.apply(&Command::delete("map", "devices")).unwrap();
    assert_eq!(catalog.map("readings").unwrap().latest(), None);
    catalog.apply(&Command::delete("map", "readings")).unwrap();
}
