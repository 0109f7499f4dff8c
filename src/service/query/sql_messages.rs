//! Converts SQL statements from protobuf, and their results to it. Both the gRPC call `Sql` and the sessions
//! of SDKs use these messages.

use bytes::Bytes;
use embergrid_base::row::Column;
use embergrid_client::wire::{decode_parameters, v1};
use embergrid_types::Result;

use super::{RowLookup, SqlQuery};
use crate::encoding::rows;

/// Decodes a statement with its values.
///
/// # Errors
/// `invalid` for a malformed parameter or key.
pub fn query(request: v1::SqlRequest) -> Result<SqlQuery> {
    Ok(SqlQuery {
        statement: request.statement,
        parameters: decode_parameters(request.parameters)?,
        lookups: request.lookups.into_iter().map(lookup).collect::<Result<_>>()?,
    })
}

fn lookup(v1::RowLookup { name, map, key }: v1::RowLookup) -> Result<RowLookup> {
    let key = rows::key(key).map_err(|error| error.within_named("lookup", &name))?;
    Ok(RowLookup { name, map, key })
}

/// Encodes the first reply of a result, which describes it.
pub fn first_reply(columns: &[Column], models: Vec<String>, values: Bytes) -> v1::SqlReply {
    v1::SqlReply { columns: columns.iter().map(Into::into).collect(), values, models }
}
