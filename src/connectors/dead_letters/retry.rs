//! Sends the dead letters of a connector again, page by page in the order of their places.
//!
//! A letter is removed only after its delivery is committed, and a call keeps no state that the next one needs. So a retry may be
//! killed or repeated at any moment. The delivery itself is in [`source::retry`] and [`sink::retry`].

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;

use super::{
    DeadLetters,
    calls::{self, Edit, Listing, Remainder},
    has_capacity, no_map,
};
use crate::{
    definition::Definition,
    sink,
    source::{self, retry::SourceRetry},
    supervisor::Shared,
};
use embergrid_api::admin::{Retried, RetryConnector};
use embergrid_base::{
    row::{Builder, Patcher, Scalar},
    types::{Error, Key, Result, codec},
};
use embergrid_core::{
    catalog::{Command, ConnectorCommand, RunState, UserId},
    ingest::{DeadLetter, Envelope},
};
use embergrid_node::runtime::Grid;

/// A call begins no further page after so many microseconds.
const CALL_US: u64 = 10_000_000;
/// Pages start small, since a model or a target may be slow. They grow while each takes less than so many microseconds.
const QUICK_PAGE_US: u64 = 2_000_000;
const FIRST_PAGE_LETTERS: usize = 32;
const MAX_PAGE_LETTERS: usize = 2048;
const PAGE_BYTES: usize = 4 << 20;

/// The state that the retries of one connector share on its node.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// Lets one call run at a time, which spares conflicts. Safety does not depend on it.
    turn: tokio::sync::Mutex<()>,
    pub(crate) own_writes: source::retry::OwnWrites,
    pub(crate) mailbox: sink::retry::Mailbox,
}

impl Retries {
    pub(super) fn is_under_way(&self) -> bool {
        self.turn.try_lock().is_err()
    }
}

/// A stored letter whose seal is verified.
#[derive(Debug)]
pub(crate) struct Letter {
    pub(crate) id: Key,
    pub(crate) envelope: Envelope,
    pub(crate) record: Bytes,
}

/// The result of sending a letter again. See [`Retried`].
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Sent,
    Filtered,
    Failed(Error),
    Held(Error),
}

/// The outcomes of a page, each with the id of its letter.
pub(crate) type Outcomes = Vec<(Key, Outcome)>;

enum Route<'a> {
    Source(SourceRetry<'a>),
    Sink { force: bool },
}

/// Runs one call of a retry. A connector that has failed because its map of letters is full is resumed: a sink first, and a source
/// last, so that no new record overtakes the letters.
pub(crate) async fn run(
    grid: Grid,
    shared: Arc<Shared>,
    request: RetryConnector,
    adopter: Option<UserId>,
) -> Result<Retried> {
    let RetryConnector { connector: name, force, after } = request;
    let remainder =
        after.as_deref().map_or(Ok(Remainder { after: None, until: grid.time_of_day() }), parse_cursor)?;
    let id = grid.catalog().connector(&name)?.id;
    let status = shared.tasks.lock().entry(id).or_default().clone();
    let _turn = status.retries.turn.lock().await;
    let catalog = grid.catalog();
    let letters = DeadLetters::new(&grid, catalog.connector(&name)?, &status);
    let Some(source) = catalog.sources().get(&name) else {
        letters.start_sink(adopter).await?;
        return letters.retry(&Route::Sink { force }, remainder).await;
    };
    let map = grid.view().maps.get(&source.connector.map).cloned().ok_or_else(no_map)?;
    let source = Definition::of_source(source, map, &catalog, &shared.options)?;
    let route = Route::Source(SourceRetry::new(&grid, &source, &letters, &status, force).await?);
    let retried = letters.retry(&route, remainder).await?;
    if retried.next.is_none() {
        status.retries.own_writes.clear();
        letters.start_source(adopter).await?;
    }
    Ok(retried)
}

fn parse_cursor(text: &str) -> Result<Remainder> {
    let remainder = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| codec::decode(&bytes).ok());
    remainder.ok_or_else(|| {
        Error::invalid("`after` is not the `next` of a retry").hint("leave it out to begin again")
    })
}

impl DeadLetters {
    async fn start_sink(&self, adopter: Option<UserId>) -> Result<()> {
        let name = &self.connector.name;
        match self.connector.state {
            RunState::Running => Ok(()),
            _ if self.has_failed_full() => self.resume(adopter).await,
            _ => Err(Error::conflict(format!("the sink `{name}` is not running"))
                .hint(format!("run `embergrid connector resume {name}` first"))),
        }
    }

    async fn start_source(&self, adopter: Option<UserId>) -> Result<()> {
        if !self.has_failed_full() {
            return Ok(());
        }
        let (rows, bytes) = calls::usage(&self.grid, self.connector.dead_letters).await?;
        if has_capacity(rows, bytes) { self.resume(adopter).await } else { Ok(()) }
    }

    async fn resume(&self, adopter: Option<UserId>) -> Result<()> {
        let command = ConnectorCommand::Resume { id: self.connector.id, skip: false, adopter };
        self.grid.propose(Command::Connector(command)).await.map(drop)
    }

    async fn retry(&self, route: &Route<'_>, mut remainder: Remainder) -> Result<Retried> {
        let end_us = self.grid.mono_us() + CALL_US;
        let mut listing = calls::list(&self.grid, self.connector.dead_letters, remainder.clone()).await?;
        let is_partial = listing.len() == calls::MAX_LISTED;
        let (mut retried, mut most) = (Retried::default(), FIRST_PAGE_LETTERS);
        while !listing.is_empty()
            && let began_us = self.grid.mono_us()
            && began_us < end_us
        {
            let outcomes = self.send(route, take_page(&mut listing, most, &mut remainder)).await?;
            self.settle(outcomes, &mut retried).await?;
            if self.grid.mono_us() < began_us + QUICK_PAGE_US {
                most = MAX_PAGE_LETTERS.min(4 * most);
            }
        }
        if is_partial || !listing.is_empty() {
            retried.next = Some(URL_SAFE_NO_PAD.encode(codec::encode(&remainder)?));
        }
        Ok(retried)
    }

    /// Sends the letters of these ids, as far as they are still there.
    async fn send(&self, route: &Route<'_>, ids: Vec<Key>) -> Result<Outcomes> {
        let (schema, mut letters, mut outcomes) = (self.schema()?, Vec::new(), Outcomes::new());
        let states = calls::read(&self.grid, self.connector.dead_letters, &ids).await?;
        for (id, state) in ids.into_iter().zip(states) {
            match state.row.map(|row| Envelope::open(&schema, &row, &self.connector.seal_key)) {
                Some(Ok((envelope, record))) => letters.push(Letter { id, envelope, record }),
                Some(Err(error)) => outcomes.push((id, Outcome::Failed(error))),
                None => {}
            }
        }
        outcomes.extend(match route {
            Route::Source(source) => source.send(letters).await?,
            Route::Sink { force } => {
                self.status.retries.mailbox.send(&self.connector.name, letters, *force).await?
            }
        });
        Ok(outcomes)
    }

    /// Counts the outcomes, removes the letters that are done, and gives the others their new error.
    async fn settle(&self, outcomes: Outcomes, retried: &mut Retried) -> Result<()> {
        let (patcher, mut edits) = (Patcher::new(self.schema()?)?, Vec::new());
        for (id, outcome) in outcomes {
            let (count, edit) = match outcome {
                Outcome::Sent => (&mut retried.sent, Edit::Remove),
                Outcome::Filtered => (&mut retried.filtered, Edit::Remove),
                Outcome::Failed(error) => (&mut retried.failed, explain(&patcher, &id, &error)?),
                Outcome::Held(error) => (&mut retried.held, explain(&patcher, &id, &error)?),
            };
            *count += 1;
            edits.push((id, edit));
        }
        calls::edit(&self.grid, self.connector.dead_letters, edits).await.map(drop)
    }
}

/// Takes the ids of the first letters out of a listing and its remainder.
fn take_page(listing: &mut Listing, most: usize, remainder: &mut Remainder) -> Vec<Key> {
    let (mut ids, mut bytes) = (Vec::new(), 0);
    while ids.len() < most
        && bytes < PAGE_BYTES
        && let Some((letter, size)) = listing.pop_first()
    {
        ids.push(letter.1.clone());
        (bytes, remainder.after) = (bytes + size, Some(letter));
    }
    ids
}

fn explain(patcher: &Patcher, id: &Key, error: &Error) -> Result<Edit> {
    let (text, mut values) = (error.to_string(), Builder::new(patcher.schema()));
    values.set_named("error", Scalar::Str(DeadLetter::shortened(&text)))?;
    let column = patcher.schema().column("error");
    Ok(Edit::Explain(patcher.patch(id.clone(), column.as_slice(), values.finish()?)?.1))
}
