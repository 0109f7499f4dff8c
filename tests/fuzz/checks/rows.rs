//! Packed rows, keys and records, as clients and peers send them.

use std::sync::LazyLock;

use embergrid_base::row::{
    Builder, Column, Editor, Kind, ListKind, RowRef, Schema, Writer, check, read_json,
};
use embergrid_core::store::Record;
use embergrid_types::{Key, SchemaId, placement_hash};

/// A column of every kind, scores, and columns that came later.
static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut columns = vec![
        Column::new("flag", Kind::Bool),
        Column::new("small", Kind::I32).range(-100.0, 100.0),
        Column::new("big", Kind::I64).nullable(),
        Column::new("single", Kind::F32).nullable(),
        Column::new("double", Kind::F64).range(0.0, None),
        Column::new("name", Kind::Str),
        Column::new("blob", Kind::Bytes).nullable(),
        Column::new("at", Kind::Timestamp).nullable(),
        Column::new("embedding", Kind::Vector(3)).nullable(),
        Column::score("score", Kind::F32),
    ];
    let schema = Schema::new(SchemaId(7), columns.clone()).expect("a schema");
    columns.insert(9, Column::new("note", Kind::Str).nullable());
    columns.insert(10, Column::new("ids", Kind::List(ListKind::I64)).nullable());
    columns.insert(11, Column::new("tags", Kind::List(ListKind::Str)).nullable());
    columns.push(Column::score("label", Kind::Str));
    schema.evolve(SchemaId(8), columns, &[]).expect("a later one")
});

/// Reads the bytes as a row, a key and a record.
pub fn read(bytes: &[u8]) {
    placement_hash(bytes);
    if let Ok(key) = Key::from_packed(bytes) {
        assert_eq!(Key::new(key.payload(), key.affinity()).as_ref(), Ok(&key));
    }
    if let Ok(record) = Record::from_packed(bytes) {
        assert_eq!(record, Record::new(&record.parts()));
    }
    let Ok(row) = RowRef::new(&SCHEMA, bytes) else { return };
    let _ = (check(&SCHEMA, row, Writer::Client), format!("{row:?}"));
    for (i, value) in row.values().enumerate() {
        let _ = (row.f64(i), row.f32(i), row.i64(i), value.as_str());
    }
    let _ = serde_json::to_vec(&row).map(|text| read_json(&SCHEMA, None, &text, |_, _| false));
    // A row has one form: its values and marks, packed again, are it.
    let mut again = Builder::of(&SCHEMA, Writer::Grid);
    let fits = row.values().enumerate().all(|(i, value)| value.is_null() || again.set(i, value).is_ok());
    if fits
        && row.schema_id() == SCHEMA.id()
        && let Ok(again) = again.finish()
        && let Ok(mut marked) = Editor::new(&SCHEMA, &again)
    {
        let is_marked =
            |at: &usize| if SCHEMA.columns()[*at].is_score { row.is_stale(*at) } else { row.lacks(*at) };
        marked.mark((0..SCHEMA.columns().len()).filter(is_marked));
        assert_eq!(marked.finish().as_deref(), Ok(bytes));
    }
}
