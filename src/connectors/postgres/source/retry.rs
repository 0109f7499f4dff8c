//! Decodes a dead letter again, from the present state of its row in the table.

use bytes::Bytes;
use embergrid_api::resource::connection::PostgresConnection;
use embergrid_types::{Error, Result};
use futures_util::future::BoxFuture;
use tokio_postgres::SimpleQueryMessage;

use super::{
    faults,
    reading::Reading,
    row_change::Id,
    rows::{Layout, Row},
    scan::{self, Scanned},
};
use crate::{
    decode::{Change, Headers, Input, Mapping, Metadata, Old, Part, Writes, too_long},
    definition::SourceDefinition,
    postgres::{
        error::{failed, rejection},
        session::{Server, Session},
        table::quote,
    },
    source::{
        Context,
        context::Operation,
        retry::{RetryDecoder, incomplete},
    },
};

/// A lookup holds a lock that DDL waits for, and may have no index.
const SETTINGS: &str = "SET row_security = off; SET statement_timeout = '10s'";

/// Whether a retry looks the row up by its key. A source that reads `@id` records changes, so its letters
/// keep all that it reads.
pub(super) fn asks_origin(mapping: &Mapping) -> bool {
    mapping.is_key_a_field() && mapping.reader_of(Part::Id).is_none()
}

struct Lookup<'a> {
    session: Session,
    reading: Reading<'a>,
    layout: Layout,
    select: String,
}

pub(crate) async fn retry_decoder<'a>(
    source: &'a SourceDefinition,
    connection: &PostgresConnection,
) -> Result<Box<dyn RetryDecoder + 'a>> {
    let session = Server::new(&source.options, connection)?.connect().await?;
    session.run(SETTINGS).await?;
    let reading = Reading::new(&session, source).await?.ok_or_else(|| faults::no_table(source))?;
    super::check::table(&session, &reading).await?;
    let select = scan::select(&session, &reading).await?;
    Ok(Box::new(Lookup { session, layout: reading.table_layout(), reading, select }))
}

impl RetryDecoder for Lookup<'_> {
    fn decode(&mut self, _: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>> {
        Box::pin(async move {
            let Context::Postgres { operation, columns, time, offset } = context else {
                return Ok(incomplete());
            };
            if let Err(error) = self.check_kept(&columns) {
                return Ok(error.into());
            }
            let found = if self.is_current() { self.find(&columns, operation).await? } else { Vec::new() };
            let id = Id { table: self.reading.location(), offset: offset.unwrap_or_default() };
            let metadata = Metadata { time, id: Some(&id), ..Metadata::of(id.table) };
            let mut writes = self.writes(&metadata, operation, &columns, &found);

            // Only the row of a snapshot has no offset.
            if offset.is_none()
                && let Some(Ok(Some(written))) = &mut writes.write
            {
                written.snapshot = Some(super::snapshot::kind(&self.reading));
            }
            Ok(writes)
        })
    }

    fn is_current(&self) -> bool {
        asks_origin(&self.reading.mapping)
    }
}

impl Lookup<'_> {
    fn check_kept(&self, kept: &Headers) -> Result<()> {
        let needed = self.layout.kept.iter();
        match needed.map(|at| &self.reading.table.columns[*at].name).find(|name| kept.last(name).is_none()) {
            Some(name) => Err(Error::invalid(format!("the change lacks the column `{name}`"))
                .hint("update the row in the table again, and remove the letter")),
            None => Ok(()),
        }
    }

    fn kept_row<'a>(&'a self, kept: &'a Headers) -> Row<'a> {
        self.layout.row(self.reading.table.columns.iter().map(|column| kept.last(&column.name).flatten()))
    }

    /// The condition that a field has the letter's value. The rest of its document may have changed.
    fn condition(&self, input: &Input, kept: &Headers) -> Option<String> {
        let column = &self.reading.table.columns[self.layout.column(input)?];
        let value = format!("t.{}", quote(&column.name));
        let Some(text) = kept.last(&column.name).flatten() else { return Some(format!("{value} IS NULL")) };
        let literal = format!("'{}'", String::from_utf8_lossy(text).replace('\'', "''"));
        if !matches!(column.type_name.as_str(), "json" | "jsonb") {
            return Some(format!("{value} = {literal}"));
        }
        let (_, path) = input.splits().find(|(name, _)| *name == column.name)?;
        Some(
            [value, literal]
                .map(|document| scan::follow(format!("{document}::jsonb"), path))
                .join(" IS NOT DISTINCT FROM "),
        )
    }

    /// Up to two rows with the letter's key. An invalid affinity may have been corrected since, and is left
    /// out.
    async fn find(&self, kept: &Headers, operation: Operation) -> Result<Vec<Scanned>> {
        let mapping = &self.reading.mapping;
        let is_exact = operation == Operation::Delete
            || mapping.remove(&Metadata::of(self.reading.location()), &self.kept_row(kept)).is_ok();
        let inputs: Vec<_> =
            if is_exact { mapping.key_inputs().collect() } else { mapping.id_inputs().collect() };
        let mut query = format!("{} WHERE true", self.select);
        for input in inputs {
            query.extend(self.condition(input, kept).map(|condition| format!(" AND {condition}")));
        }
        let messages = match self.session.simple_query(&format!("{query} LIMIT 2")).await {
            // The column has another type by now, in which no row can have that value.
            Err(error) if rejection(&error).is_some() => Vec::new(),
            messages => messages.map_err(failed)?,
        };
        let row =
            |message| if let SimpleQueryMessage::Row(row) = message { Some(Scanned(row)) } else { None };
        Ok(messages.into_iter().filter_map(row).collect())
    }

    fn writes(
        &self,
        metadata: &Metadata<'_>,
        operation: Operation,
        kept: &Headers,
        found: &[Scanned],
    ) -> Writes {
        let row = match found {
            // The change that has removed the row, or changed its key, is in the stream.
            [] if self.is_current() && operation != Operation::Delete => {
                return Writes { removal: None, write: None };
            }
            [] => self.kept_row(kept),
            [one] if one.is_oversized() => return too_long().into(),
            [one] => one.row(&self.layout),
            _ => {
                return Error::invalid("several rows of the table have the letter's key")
                    .hint("update the right one again, and remove the letter")
                    .into();
            }
        };
        let change = match operation {
            Operation::Insert => Change::Insert(&row),
            Operation::Delete if found.is_empty() => Change::Delete(Old::Key(&row)),
            Operation::Update | Operation::Delete => Change::Update { old: Old::Unknown, new: &row },
        };
        self.reading.mapping.change(metadata, change)
    }
}
