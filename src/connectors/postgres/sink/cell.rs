//! Encodes the values that a sink sends to PostgreSQL, as elements of a statement's array parameters. Numbers
//! and booleans go in binary if the table's column has exactly their type. Everything else goes as text,
//! which the statement casts.

use bytes::BytesMut;
use embergrid_base::row::Scalar;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use crate::postgres::text;

/// The value of one column in one row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cell<'a> {
    pub(super) value: Scalar<'a>,
    /// Whether its column is an array.
    pub(super) is_array: bool,
}

impl<'a> Cell<'a> {
    /// A value that the server has sent as text.
    pub(super) fn of_text(text: Option<&'a str>) -> Self {
        Cell { value: text.map_or(Scalar::Null, Scalar::Str), is_array: false }
    }
}

impl ToSql for Cell<'_> {
    fn to_sql(
        &self,
        ty: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        match self.value {
            Scalar::Null => Ok(IsNull::Yes),
            value if *ty == Type::TEXT => text::format(value, self.is_array).to_sql(ty, out),
            Scalar::Bool(value) => value.to_sql_checked(ty, out),
            Scalar::I32(value) => value.to_sql_checked(ty, out),
            Scalar::I64(value) => value.to_sql_checked(ty, out),
            Scalar::F32(value) => value.to_sql_checked(ty, out),
            Scalar::F64(value) => value.to_sql_checked(ty, out),
            _ => Err(format!("expected a parameter of type text, got {ty}").into()),
        }
    }

    /// Accepts every type, since a cell's type is only known from its value. `to_sql` checks each value.
    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}
