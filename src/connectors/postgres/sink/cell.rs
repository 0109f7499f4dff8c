//! The values of a statement's parameters. Numbers go in binary where the table has their type, and all else
//! as text.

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

    /// Each value is checked when it is written.
    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}
