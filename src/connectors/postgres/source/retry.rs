//! Decodes a dead letter again, from the present state of its row in the table.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio_postgres::SimpleQueryMessage;

use super::{
    changes::Id,
    faults,
    reading::Reading,
    rows::Layout,
    scan::{self, Scanned},
};
use crate::{
    decode::{Change, Headers, Mapping, Metadata, Old, Part, Writes, too_long},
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
use embergrid_api::resource::connection::PostgresConnection;
use embergrid_base::types::{Error, Result};

/// A lookup holds a lock that DDL waits for, and may have no index.
const SETTINGS: &str = "SET row_security = off; SET statement_timeout = '10s'";

/// Whether a retry looks the row up by its key. A source that reads `@id` records changes, so its letters keep all columns instead.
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
            let found = if self.is_current() { self.find(&columns).await? } else { Vec::new() };
            let id = Id { table: self.reading.location(), offset };
            Ok(self.writes(
                &Metadata { time, id: Some(&id), ..Metadata::of(id.table) },
                operation,
                &columns,
                &found,
            ))
        })
    }

    fn is_current(&self) -> bool {
        asks_origin(&self.reading.mapping)
    }
}

impl Lookup<'_> {
    fn check_kept(&self, kept: &Headers) -> Result<()> {
        let needed = self.layout.kept.iter().filter(|at| self.layout.reads(**at));
        match needed.map(|at| &self.reading.table.columns[*at].name).find(|name| kept.last(name).is_none()) {
            Some(name) => Err(Error::invalid(format!("the change lacks the column `{name}`"))
                .hint("update the row in the table again, and remove the letter")),
            None => Ok(()),
        }
    }

    /// Up to two rows with the letter's key.
    async fn find(&self, key: &Headers) -> Result<Vec<Scanned>> {
        let mut query = format!("{} WHERE true", self.select);
        for column in self.layout.kept.iter().map(|at| &self.reading.table.columns[*at]) {
            // `json` has no equality.
            let cast = if column.type_name == "json" { "::text" } else { "" };
            let test = match key.last(&column.name).flatten() {
                Some(text) => format!("{cast} = '{}'", String::from_utf8_lossy(text).replace('\'', "''")),
                None => " IS NULL".to_owned(),
            };
            query += &format!(" AND t.{}{test}", quote(&column.name));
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
            [] => self
                .layout
                .row(self.reading.table.columns.iter().map(|column| kept.last(&column.name).flatten())),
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
