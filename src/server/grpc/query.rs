//! The gRPC calls `Query`, `Sql` and `RetrieveFeatures`, which stream rows as fast as the client reads them.

use std::time::Duration;

use bytes::Bytes;
use embergrid_catalog::Action;
use embergrid_client::wire::v1;
use embergrid_service::{
    Caller, Query, RowForm, Service, SqlResult, bind_encoded, rows,
    sql_messages::{self, first_reply},
    stream,
};
use embergrid_types::{Error, Key, Result};
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{BoxStream as Replies, iter},
};
use tokio::time::{Sleep, sleep};
use tonic::{codegen::BoxStream, metadata::MetadataMap};

use super::{grid::open_map, streaming};

/// The most archived keys in one message. A key has at most 1 KiB.
const KEYS_PER_REPLY: usize = 1_000;

/// Starts a query. It ends when its stream is dropped, or at the client's deadline.
pub(super) async fn open(
    service: &Service,
    caller: &Caller,
    request: v1::QueryRequest,
    timeout: Option<Duration>,
) -> Result<BoxStream<v1::QueryReply>> {
    let map = open_map(service, caller, "Grid/Query", Action::Read, &request.map)?;
    service.check_identity(&map, request.expected)?;
    if !request.archived_ids.is_empty() {
        let ids = request.archived_ids.into_iter().map(|id| rows::key(Some(id))).collect::<Result<_>>()?;
        let keys = service.archived_keys(&map, ids).await?;
        let keyed = |key: &Key| {
            let payload = Some(v1::key::Payload::Packed(Bytes::copy_from_slice(key.packed())));
            v1::KeyedRow { key: Some(v1::Key { payload, affinity: None }), ..Default::default() }
        };
        let pages = keys
            .chunks(KEYS_PER_REPLY)
            .map(|page| Ok(v1::QueryReply { rows: page.iter().map(keyed).collect(), progress: None }));
        return Ok(until_deadline(iter(Vec::from_iter(pages)).boxed(), timeout.map(sleep)));
    }

    if request.recompute && !request.archive {
        return Err(Error::invalid("`recompute` applies only to the rows of an archive")
            .hint("for the rows in memory, run `embergrid job backfill MAP --recompute`"));
    }
    if request.for_removal && request.archive {
        return Err(Error::invalid("archived rows cannot be removed by a condition")
            .hint("to delete the events of an entity, use `embergrid map erase MAP VALUE`"));
    }

    let limit = if request.limit == 0 { u64::MAX } else { request.limit };
    let form = match (request.only_keys, request.packed) {
        (true, _) => RowForm::Keys,
        (false, true) => RowForm::Packed,
        (false, false) => RowForm::Columns,
    };
    let query = Query { map, condition: bind_encoded(&request.r#where, request.parameters)?, limit, form };

    // A client that will remove these rows says so, to get that into the audit log.
    let pages = if request.for_removal {
        service.query_for_removal(caller, query).await?
    } else if request.archive {
        service.query_archive(caller, query, request.recompute)?
    } else {
        service.query(caller, query)?
    };
    Ok(until_deadline(pages, timeout.map(sleep)))
}

/// Starts a `SELECT`. It ends when its stream is dropped, or at the client's deadline.
pub(super) async fn sql(
    service: &Service,
    caller: &Caller,
    request: v1::SqlRequest,
    timeout: Option<Duration>,
) -> Result<BoxStream<v1::SqlReply>> {
    let only_columns = request.only_columns;
    let query = sql_messages::query(request)?;
    if only_columns {
        let columns = service.sql_columns(caller, query).await?;
        return Ok(iter([Ok(first_reply(&columns, Vec::new(), Bytes::new()))]).boxed());
    }

    let deadline = timeout.map(sleep);
    let SqlResult { columns, models, first, rest } = service.sql(caller, query).await?;
    let rest = rest.map_ok(|values| v1::SqlReply { values, ..Default::default() });
    let replies = iter([Ok(first_reply(&columns, models, first))]).chain(rest);
    Ok(until_deadline(replies.boxed(), deadline))
}

/// Starts a retrieval. It ends when its stream is dropped, or at the client's deadline.
pub(super) fn retrieve_features(
    service: &Service,
    caller: &Caller,
    request: v1::RetrieveFeaturesRequest,
    timeout: Option<Duration>,
) -> Result<BoxStream<v1::RetrieveFeaturesReply>> {
    Ok(until_deadline(service.retrieve_features(caller, request)?, timeout.map(sleep)))
}

fn until_deadline<T: Send + 'static>(
    replies: Replies<'static, Result<T>>,
    deadline: Option<Sleep>,
) -> BoxStream<T> {
    let expired = |()| Error::deadline("the query was not finished by the client's deadline");
    streaming(match deadline {
        Some(deadline) => stream::until(replies, deadline.map(expired)),
        None => replies,
    })
}

/// The client's `grpc-timeout`. tonic applies it only to the start of a stream.
pub(super) fn timeout(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number = u64::from(number.parse::<u32>().ok()?);
    Some(match unit {
        "H" => Duration::from_secs(3_600 * number),
        "M" => Duration::from_secs(60 * number),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_deadline_that_grpc_clients_send() {
        let read = |text: &str| {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap());
            timeout(&metadata)
        };
        for (text, expected) in [
            ("2H", Some(Duration::from_secs(7_200))),
            ("3M", Some(Duration::from_secs(180))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("250m", Some(Duration::from_millis(250))),
            ("7u", Some(Duration::from_micros(7))),
            ("7n", Some(Duration::from_nanos(7))),
            ("", None),
            ("S", None),
            ("1", None),
            ("-1S", None),
            ("1 day", None),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
        assert_eq!(timeout(&MetadataMap::new()), None);
    }
}
