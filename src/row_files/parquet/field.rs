//! Flattens the schema of a Parquet file, which is a tree, into a list of fields with names and logical
//! types.
//!
//! Each leaf of a struct becomes a field that is named by its dotted path. An unsupported type is only
//! recorded here, so that it fails a read only if its field is selected.

use ::parquet::{
    basic::{ConvertedType, LogicalType, Repetition, TimeUnit, Type},
    schema::types::{ColumnDescriptor, SchemaDescriptor, TypePtr},
};

/// The meaning of a column's physical values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logical {
    /// A boolean, a signed integer, a float, binary data, or an INT96 timestamp.
    Plain,
    Unsigned,
    Float16,
    Decimal {
        scale: u8,
    },
    Date,
    /// A time of day, whose fraction of a second has `digits` decimal digits.
    Time {
        digits: u8,
    },
    Interval,
    Timestamp {
        ticks_per_ms: i64,
        is_utc: bool,
    },
    Str,
    Uuid,
}

/// A column of a file.
#[derive(Clone, Debug)]
pub(super) struct Field {
    /// The dotted path, without the inner levels of a list.
    pub(super) name: String,
    pub(super) is_nested: bool,
    /// Its index among the leaves of the schema.
    pub(super) leaf: usize,
    /// The type of its values or elements, or else the description of an unsupported type.
    pub(super) logical: Result<Logical, String>,
    pub(super) form: Form,
}

/// The form of a field's cells.
#[derive(Clone, Debug)]
pub(super) enum Form {
    Single,
    /// A list or a map, with its node in the schema. Only a list of numbers or texts can be read whole.
    Collection(TypePtr),
    /// The entries of one leaf column within a collection.
    Entries,
}

/// The fields of a schema. A map or a list of structs is one field.
pub(super) fn fields(schema: &SchemaDescriptor) -> Vec<Field> {
    let mut fields: Vec<_> = (0..schema.num_columns()).map(|leaf| field(schema, leaf)).collect();
    // The leaves of one map or list of structs have the same name, and all count as unsupported.
    fields.dedup_by(|one, other| one.name == other.name && one.logical.is_err() && other.logical.is_err());
    fields
}

fn field(schema: &SchemaDescriptor, leaf: usize) -> Field {
    let column = &schema.columns()[leaf];
    let path = column.path().parts();
    let named = |parts: usize, logical, form| Field {
        name: path[..parts].join("."),
        is_nested: parts > 1,
        leaf,
        logical,
        form,
    };
    if column.max_rep_level() == 0 {
        return named(path.len(), logical(column), Form::Single);
    }

    // The leaf is within a list or a map. Descend to the first repeated node on its path.
    let root = schema.get_column_root_ptr(leaf);
    let mut parent = None;
    let mut node = &root;
    let mut parts = 1;
    while node.get_basic_info().repetition() != Repetition::REPEATED && parts < path.len() {
        let Some(child) = node.get_fields().iter().find(|child| child.name() == path[parts]) else { break };
        parent = Some(node);
        node = child;
        parts += 1;
    }

    // If the parent is annotated as a list or a map, it is the collection and gives the field its name.
    let annotated = parent.filter(|parent| parent.get_basic_info().converted_type() != ConvertedType::NONE);
    let has_one_leaf = node.is_primitive() || (node.get_fields().len() == 1 && parts + 1 == path.len());
    let is_element = |logical: &Logical| match logical {
        Logical::Plain => {
            matches!(column.physical_type(), Type::INT32 | Type::INT64 | Type::FLOAT | Type::DOUBLE)
        }
        Logical::Unsigned | Logical::Float16 | Logical::Decimal { .. } | Logical::Str | Logical::Uuid => true,
        Logical::Date | Logical::Time { .. } | Logical::Interval | Logical::Timestamp { .. } => false,
    };
    let elements = logical(column)
        .ok()
        .filter(|logical| has_one_leaf && column.max_rep_level() == 1 && is_element(logical))
        .ok_or_else(|| "a map, or a list of other than numbers or strings".to_owned());

    named(
        parts - usize::from(annotated.is_some()),
        elements,
        Form::Collection(annotated.unwrap_or(node).clone()),
    )
}

/// The logical type of a column, or a description of it if it is unsupported. Most arms match the legacy
/// annotation, which the `parquet` crate derives from the modern one wherever there is an equivalent.
pub(super) fn logical(column: &ColumnDescriptor) -> Result<Logical, String> {
    use ConvertedType as Legacy;
    Ok(match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Timestamp(timestamp)), _) => Logical::Timestamp {
            ticks_per_ms: match timestamp.unit {
                TimeUnit::MILLIS => 1,
                TimeUnit::MICROS => 1_000,
                TimeUnit::NANOS => 1_000_000,
            },
            is_utc: timestamp.is_adjusted_to_u_t_c,
        },
        (_, Legacy::TIME_MILLIS) => Logical::Time { digits: 3 },
        (_, Legacy::TIME_MICROS) => Logical::Time { digits: 6 },
        (Some(LogicalType::Time(time)), _) => Logical::Time {
            digits: match time.unit {
                TimeUnit::MILLIS => 3,
                TimeUnit::MICROS => 6,
                TimeUnit::NANOS => 9,
            },
        },
        (_, Legacy::INTERVAL) => Logical::Interval,
        (Some(LogicalType::Geometry { .. } | LogicalType::Geography { .. }), _) | (_, Legacy::BSON) => {
            Logical::Plain
        }
        (Some(LogicalType::Uuid), _) => Logical::Uuid,
        (Some(LogicalType::Float16), _) => Logical::Float16,
        // `Unknown` is the type of a column that is always null.
        (None | Some(LogicalType::Unknown), Legacy::NONE)
        | (_, Legacy::INT_8 | Legacy::INT_16 | Legacy::INT_32 | Legacy::INT_64) => Logical::Plain,
        (_, Legacy::UINT_8 | Legacy::UINT_16 | Legacy::UINT_32 | Legacy::UINT_64) => Logical::Unsigned,
        (_, Legacy::UTF8 | Legacy::ENUM | Legacy::JSON) => Logical::Str,
        (_, Legacy::DATE) => Logical::Date,
        (_, Legacy::TIMESTAMP_MILLIS) => Logical::Timestamp { ticks_per_ms: 1, is_utc: true },
        (_, Legacy::TIMESTAMP_MICROS) => Logical::Timestamp { ticks_per_ms: 1_000, is_utc: true },
        (_, Legacy::DECIMAL) => match u8::try_from(column.type_scale()) {
            Ok(scale) if column.type_precision() <= 76 => Logical::Decimal { scale },
            _ => return Err("a decimal of more than 76 digits".to_owned()),
        },
        (Some(other), _) => return Err(format!("{other:?}")),
        (None, other) => return Err(other.to_string()),
    })
}
