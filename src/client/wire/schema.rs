//! Converts schemas to and from protobuf. A stored row keeps the layout of the schema that it was written
//! under, so a schema travels together with all its ancestors, oldest first.

use std::sync::Arc;

use embergrid_base::row::{Column, History, Kind, ListKind, Schema};
use embergrid_types::{Error, KeyKind, Result, SchemaId};

use super::v1;

impl From<KeyKind> for v1::Kind {
    fn from(kind: KeyKind) -> Self {
        match kind {
            KeyKind::I64 => v1::Kind::I64,
            KeyKind::Str => v1::Kind::Str,
            KeyKind::Bytes => v1::Kind::Bytes,
        }
    }
}

impl v1::Kind {
    fn column(self, elements: u32) -> Option<Kind> {
        Some(match self {
            v1::Kind::Unspecified => return None,
            v1::Kind::Bool => Kind::Bool,
            v1::Kind::I32 => Kind::I32,
            v1::Kind::I64 => Kind::I64,
            v1::Kind::F32 => Kind::F32,
            v1::Kind::F64 => Kind::F64,
            v1::Kind::Str => Kind::Str,
            v1::Kind::Bytes => Kind::Bytes,
            v1::Kind::Timestamp => Kind::Timestamp,
            v1::Kind::Vector => Kind::Vector(elements),
            v1::Kind::IntList => Kind::List(ListKind::I64),
            v1::Kind::StrList => Kind::List(ListKind::Str),
        })
    }
}

impl From<&Schema> for v1::Schema {
    fn from(schema: &Schema) -> Self {
        v1::Schema { id: schema.id().0, columns: schema.columns().iter().map(Into::into).collect() }
    }
}

impl From<&Column> for v1::Column {
    fn from(column: &Column) -> Self {
        let (kind, elements) = match column.kind {
            Kind::Bool => (v1::Kind::Bool, 0),
            Kind::I32 => (v1::Kind::I32, 0),
            Kind::I64 => (v1::Kind::I64, 0),
            Kind::F32 => (v1::Kind::F32, 0),
            Kind::F64 => (v1::Kind::F64, 0),
            Kind::Str => (v1::Kind::Str, 0),
            Kind::Bytes => (v1::Kind::Bytes, 0),
            Kind::Timestamp => (v1::Kind::Timestamp, 0),
            Kind::Vector(elements) => (v1::Kind::Vector, elements),
            Kind::List(ListKind::I64) => (v1::Kind::IntList, 0),
            Kind::List(ListKind::Str) => (v1::Kind::StrList, 0),
        };
        v1::Column {
            name: column.name.clone(),
            kind: kind.into(),
            nullable: column.nullable,
            score: column.is_score,
            rolling: column.is_derived,
            affinity: column.is_affinity,
            unstored: !column.is_stored,
            elements,
            min: column.min,
            max: column.max,
            since: column.since().0,
        }
    }
}

/// The kind of a map's keys; `None`: any. Fails for a kind that this client does not know.
pub(crate) fn key_kind(wire: i32) -> Result<Option<KeyKind>> {
    match v1::Kind::try_from(wire) {
        Ok(v1::Kind::Unspecified) => Ok(None),
        Ok(v1::Kind::I64) => Ok(Some(KeyKind::I64)),
        Ok(v1::Kind::Str) => Ok(Some(KeyKind::Str)),
        Ok(v1::Kind::Bytes) => Ok(Some(KeyKind::Bytes)),
        _ => Err(Error::internal(format!("this client does not know keys of the kind {wire}"))
            .hint("update the client")),
    }
}

/// The current schema of a map, given all its schemas, oldest first; `None` for a plain map.
///
/// The last schema reads the rows of all before it.
pub fn present_schema(schemas: &[v1::Schema]) -> Result<Option<Arc<Schema>>> {
    let Some((first, later)) = schemas.split_first() else { return Ok(None) };
    let columns = |wire: &v1::Schema| wire.columns.iter().map(column).collect::<Result<Vec<_>>>();

    let mut history = History::new(SchemaId(first.id), columns(first)?);
    for (before, wire) in schemas.iter().zip(later) {
        let stays = |name: &String| wire.columns.iter().any(|new| new.name == *name && new.since != wire.id);
        let names = before.columns.iter().map(|old| old.name.clone());
        let dropped: Vec<String> = names.filter(|name| !stays(name)).collect();
        history = history.evolve(SchemaId(wire.id), columns(wire)?, &dropped)?;
    }
    Ok(Some(Arc::new(Schema::try_from(history)?)))
}

/// A schema after its ancestors: the inverse of [`present_schema`]. The columns of an ancestor have the types
/// that they had there, but their latest nullability and bounds, on which no layout depends.
pub fn schema_chain(schema: &Schema) -> Vec<v1::Schema> {
    let history = schema.history();
    let mut chain = Vec::new();
    for &id in history.ids() {
        let mut columns = Vec::new();
        for column in history.columns_at(id) {
            let mut stored = column.clone();
            stored.kind = column.kind_at(id);
            columns.push(v1::Column::from(&stored));
        }
        chain.push(v1::Schema { id: id.0, columns });
    }
    chain
}

pub(crate) fn column(wire: &v1::Column) -> Result<Column> {
    let kind = wire.kind().column(wire.elements).ok_or_else(|| {
        Error::internal(format!("the column `{}` has a kind that this client does not know", wire.name))
            .hint("update the client")
    })?;

    let column = match wire.score {
        true => Column::score(wire.name.clone(), kind),
        false => Column::new(wire.name.clone(), kind),
    };
    let mut column = if wire.nullable { column.nullable() } else { column };
    column.is_derived = wire.rolling;
    column.is_affinity = wire.affinity;
    column.is_stored = !wire.unstored;
    Ok(column.range(wire.min, wire.max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_of_schemas_survives_the_wire() {
        let first = Schema::new(
            SchemaId(3),
            vec![
                Column::new("amount", Kind::F64).range(0.0, None),
                Column::new("embedding", Kind::Vector(4)).nullable(),
                Column::new("seen", Kind::List(ListKind::I64)),
                Column::new("tags", Kind::List(ListKind::Str)),
                Column::score("fraud", Kind::F32),
            ],
        )
        .unwrap();
        let mut columns = first.columns().to_vec();
        columns.insert(1, Column::new("country", Kind::Str).nullable());
        let second = first.evolve(SchemaId(5), columns, &[]).unwrap();
        let wire = [v1::Schema::from(&first), v1::Schema::from(&second)];
        assert_eq!(present_schema(&wire[..1]), Ok(Some(Arc::new(first))));
        assert_eq!(present_schema(&wire), Ok(Some(Arc::new(second.clone()))));

        // Three columns are dropped, one is dropped and added again, and one is widened.
        let columns = vec![
            Column::new("amount", Kind::F64),
            Column::new("country", Kind::I64).nullable(),
            Column::score("fraud", Kind::F64),
        ];
        let dropped = ["embedding", "seen", "tags", "country"].map(String::from);
        let third = second.evolve(SchemaId(6), columns, &dropped).unwrap();
        assert_eq!(present_schema(&schema_chain(&third)), Ok(Some(Arc::new(third))));
        assert_eq!(present_schema(&[]), Ok(None));
    }

    #[test]
    fn an_unknown_kind_is_not_taken_for_any_kind() {
        for kind in [KeyKind::I64, KeyKind::Str, KeyKind::Bytes] {
            assert_eq!(key_kind(v1::Kind::from(kind).into()), Ok(Some(kind)));
        }
        assert_eq!(key_kind(0), Ok(None));
        assert!(key_kind(v1::Kind::F64.into()).is_err());
        assert!(key_kind(99).is_err());
        let columns = vec![v1::Column { name: "new".into(), kind: 99, ..Default::default() }];
        assert!(present_schema(&[v1::Schema { id: 1, columns }]).is_err());
    }
}
