//! Cases that the recordings in `tests/connectors/debezium` do not have.

use embergrid_core::partition::{RecordOp, ReplacementKind};
use serde_json::{Value, json};

use crate::{
    decode::{Decoder, Metadata, Writes},
    definition::SourceDefinition,
};

const MAP: &str = "key = { name = 'id', type = 'i64', affinity = 'shop' }
columns = [{ name = 'shop', type = 'i64' }, { name = 'n', type = 'f64', nullable = true }]";

fn writes(spec: &str, key: Value, value: Value) -> Writes {
    let source = SourceDefinition::from_toml(MAP, &format!("envelope = 'debezium'\n{spec}"));
    let key = key.to_string();
    let metadata = Metadata { key: Some(key.as_bytes()), ..Metadata::of("t") };
    Decoder::new(&source).unwrap().writes(&metadata, value.to_string().as_bytes())
}

#[test]
fn a_zero_affinity_is_a_dummy_unless_the_key_or_the_row_confirms_it() {
    let delete =
        |key, n| writes("", key, json!({"op": "d", "before": {"id": 1, "shop": 0, "n": n}})).removal.unwrap();
    assert!(delete(json!({"id": 1}), 0).unwrap_err().hint.unwrap().contains("REPLICA IDENTITY FULL"));
    assert!(delete(json!({"id": 1}), 5).is_ok());
    assert!(delete(json!({"id": 1, "shop": 0}), 0).is_ok());
}

#[test]
fn the_filter_judges_a_deleted_row_only_if_the_map_has_another_key() {
    let event =
        json!({"op": "d", "before": {"serial": 9, "id": 1, "shop": 2, "n": 0}, "source": {"table": "a"}});
    let removes = |spec, key| {
        writes(spec, key, event.clone())
            .removal
            .is_some_and(|removal| removal.unwrap().op == RecordOp::Remove)
    };
    assert!(removes("where = 'n > 0'", json!({"id": 1})));
    assert!(!removes("where = 'n > 0'", json!({"serial": 9})));
    assert!(!removes("where = \"__table = 'b'\"", json!({"id": 1})));
}

#[test]
fn a_new_affinity_moves_the_row() {
    let event = json!({"op": "u", "before": {"id": 1, "shop": 2}, "after": {"id": 1, "shop": 3}});
    let moved = writes("", json!({"id": 1}), event);
    let old = moved.removal.unwrap().unwrap();
    let new = moved.write.unwrap().unwrap().unwrap();
    assert!(
        matches!((&old.op, &new.op), (RecordOp::Remove, RecordOp::Replace(row)) if row.kind == ReplacementKind::Update)
    );
}

#[test]
fn an_update_may_have_moved_unless_it_shows_its_old_affinity() {
    let id = json!({"id": 1});
    let row = json!({"id": 1, "shop": 2});
    for (key, before, expected) in
        [(&id, &Value::Null, true), (&row, &Value::Null, false), (&id, &row, false)]
    {
        let written = writes("", key.clone(), json!({"op": "u", "before": before, "after": row})).single();
        assert!(
            matches!(written.unwrap().unwrap().op, RecordOp::Replace(new) if new.may_have_moved == expected)
        );
    }
}

#[test]
fn text_is_a_number_unless_it_is_also_base64() {
    let reads = |spec, n| writes(spec, json!(1), json!({"id": 1, "shop": 2, "n": n})).write.unwrap().is_ok();
    assert_eq!(
        ["12.5", "123", "Infinity", "1234", "BOI="].map(|n| reads("", n)),
        [true, true, true, false, false]
    );
    assert!(!reads("columns.n = 'n / 100'", "+123"));
    assert!(reads("columns.n = 'CAST(n AS DOUBLE)'", "1234"));
}

#[test]
fn with_a_key_for_each_record_an_update_is_a_new_row() {
    let source = SourceDefinition::from_toml(
        &MAP.replacen("i64", "str", 1),
        "envelope = 'debezium'\ncolumns.id = '@id'",
    );
    let metadata = Metadata { id: Some(&"0/7"), ..Metadata::of("t") };
    let update = br#"{"op": "u", "after": {"shop": 2}}"#;
    let written = Decoder::new(&source).unwrap().writes(&metadata, update).single();
    assert!(matches!(written.unwrap().unwrap().op, RecordOp::Put(_)));
}

#[cfg(feature = "kafka")]
#[test]
fn a_new_primary_key_removes_no_row_that_keeps_its_key() {
    let decoder = Decoder::new(&SourceDefinition::from_toml(MAP, "envelope = 'debezium'")).unwrap();
    for (new_key, is_void) in [(r#"{"id":1,"day":2}"#, true), (r#"{"id":2,"day":1}"#, false)] {
        let mut headers = crate::decode::Headers(Vec::new());
        headers.push(b"__debezium.newkey", Some(new_key.as_bytes()));
        let metadata =
            Metadata { key: Some(&br#"{"id":1,"day":1}"#[..]), headers: Some(&headers), ..Metadata::of("t") };
        assert_eq!(decoder.is_void_delete(&metadata), is_void);
    }
}

#[test]
fn only_the_values_of_its_row_make_a_dropped_change_remove_it() {
    for (filter, op, is_removed) in [
        ("n > 0", "u", true),
        ("n > 0", "r", true),
        ("n > 0", "c", false),
        ("gone IS NULL AND __table = 'a' AND n > 0", "u", true),
        ("n > 0 AND __table = 'b'", "u", false),
        ("__op = 'c'", "u", false),
        ("after.n = 0", "u", false),
        ("after.n IS NOT NULL", "r", false),
    ] {
        let event = json!({"op": op, "after": {"id": 1, "shop": 2, "n": 0}, "source": {"table": "a"}});
        let written = writes(&format!("where = {filter:?}"), json!({"id": 1}), event).single().unwrap();
        assert_eq!(written.map(|removal| removal.is_filtered), is_removed.then_some(true), "{op}: {filter}");
    }
}

#[test]
fn a_member_that_a_document_lacks_is_null() {
    let written = writes("columns.n = 'doc.n'", json!(1), json!({"id": 1, "shop": 2, "doc": "{}"}));
    assert!(written.single().unwrap().unwrap().absent.is_empty());
}

#[test]
fn a_change_has_the_lsn_as_its_position_or_else_the_time_of_its_commit() {
    for (source, expected) in [
        (json!({"lsn": 7, "ts_ms": 9}), Some(7)),
        (json!({"lsn": null, "ts_ms": 9}), None),
        (json!({"ts_ms": 9}), Some(9)),
    ] {
        let event = json!({"op": "c", "after": {"id": 1, "shop": 2}, "source": source});
        assert_eq!(writes("", json!({"id": 1}), event).single().unwrap().unwrap().position, expected);
    }
}
