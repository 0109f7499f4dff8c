//! `connector retry`: sends a connector's dead letters, the records that it had given up, again.
//!
//! A retry lists the letters, *surveys* them (those of a source are decoded to find the rows that they
//! affect), arranges them in the right [`order`], and sends them page by page. One call works for about ten
//! seconds. If work is left, the node keeps it as an [`Agenda`], and the reply has a token with which the
//! next call continues.
//!
//! A letter is removed only after its delivery is committed, so a retry may be killed or repeated at any
//! moment. The delivery itself is in [`source::retry`] and [`sink::retry`].

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_api::admin::{Retried, RetryConnector};
use embergrid_base::row::{Builder, Patcher, Scalar};
use embergrid_catalog::{Command, ConnectorCommand, RunState, UserId};
use embergrid_core::ingest::{DeadLetter, Envelope};
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Key, Result};

use super::{
    DeadLetters,
    calls::{self, Edit, Remainder},
    has_capacity, no_map,
    order::{self, Due, RowEffect},
};
use crate::{
    definition::Definition,
    sink,
    source::{self, retry::SourceRetry},
    supervisor::Shared,
};

/// A call begins no further page after this many microseconds.
const CALL_US: u64 = 10_000_000;
/// Pages start small, since a model or a target may be slow. They grow while each takes less than this many
/// microseconds.
const QUICK_PAGE_US: u64 = 2_000_000;
const FIRST_PAGE_LETTERS: usize = 32;
const MAX_PAGE_LETTERS: usize = 2048;
/// A page takes no further letter once it has this many bytes.
const PAGE_BYTES: usize = 4 << 20;

/// The state that the retries of one connector share on its node.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// The unfinished retry that awaits its next call. A call holds the lock while it runs, so that two calls
    /// do not conflict over the same letters.
    running: tokio::sync::Mutex<Option<Agenda>>,
    /// The writes that the retries of a source have made themselves.
    pub(crate) own_writes: source::retry::OwnWrites,
    /// Passes the letters of a sink to its running task.
    pub(crate) mailbox: sink::retry::Mailbox,
}

impl Retries {
    /// Whether a call of a retry is running now.
    pub(super) fn is_under_way(&self) -> bool {
        self.running.try_lock().is_err()
    }
}

/// The remaining work of one retry. A letter moves through the fields from `unlisted` to `arranged`.
#[derive(Debug, Default)]
struct Agenda {
    /// Identifies the retry. A reply returns it as `next`, and the following call passes it as `after`.
    token: String,
    /// The letters that have not been listed yet; `None` once all have.
    unlisted: Option<Remainder>,
    /// The letters that await their survey, in the order in which their records were read.
    listed: VecDeque<Due>,
    /// The letters whose effects on rows are known. They are arranged together once `listed` is empty.
    surveyed: Vec<(Due, Vec<RowEffect>)>,
    /// The letters that await sending, in the order in which to send them.
    arranged: VecDeque<Due>,
}

impl Agenda {
    fn new(grid: &Grid) -> Self {
        let unlisted = Some(Remainder { after: None, until: grid.time_of_day() });
        Agenda { token: format!("{:016x}", fastrand::u64(..)), unlisted, ..Agenda::default() }
    }
}

/// A stored letter whose seal is verified. The seal is a MAC, which proves that the connector has written it.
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
    /// The letter was sent as an event, but after newer events of its entity (such as a card), whose features
    /// lack it.
    Late,
    /// The connector's current spec leaves the record out.
    Filtered,
    Failed(Error),
    /// The letter may be outdated, and is sent only with `force`.
    Held(Error),
}

/// The outcomes of a page, each with the id of its letter.
pub(crate) type Outcomes = Vec<(Key, Outcome)>;

/// The way by which letters are delivered: into a source's map, or through a sink's running task.
enum Route<'a> {
    Source(SourceRetry<'a>),
    Sink { force: bool },
}

/// Runs one call of a retry. `adopter` is a user who becomes one of the connector's authors if it is resumed.
///
/// A connector that has failed because its map of letters is full is also resumed. A sink is resumed first,
/// because its task delivers the letters. A source is resumed last, so that no new record overtakes them.
pub(crate) async fn run(
    grid: Grid,
    shared: Arc<Shared>,
    request: RetryConnector,
    adopter: Option<UserId>,
) -> Result<Retried> {
    let RetryConnector { connector: name, force, after } = request;
    let id = grid.catalog().connector(&name)?.id;
    let status = shared.tasks.lock().entry(id).or_default().clone();

    let mut running = status.retries.running.lock().await;
    let agenda = match after {
        None => Agenda::new(&grid),
        Some(token) => running.take_if(|agenda| agenda.token == token).ok_or_else(interrupted)?,
    };

    let catalog = grid.catalog();
    let letters = DeadLetters::new(&grid, catalog.connector(&name)?, &status);
    let Some(source) = catalog.sources().get(&name) else {
        letters.start_sink(adopter).await?;
        return letters.retry(&Route::Sink { force }, agenda, &mut running).await;
    };

    let map = grid.view().maps.get(&source.connector.map).cloned().ok_or_else(no_map)?;
    let source = Definition::of_source(source, map, &catalog, &shared.options)?;
    let route = Route::Source(SourceRetry::new(&grid, &source, &letters, &status, force).await?);
    let retried = letters.retry(&route, agenda, &mut running).await?;
    if retried.next.is_none() {
        status.retries.own_writes.clear();
        letters.start_source(adopter).await?;
    }
    Ok(retried)
}

fn interrupted() -> Error {
    Error::conflict("the retry was interrupted by another one, or by a change of the connector's node")
        .hint("run it again, without `after`")
}

impl DeadLetters {
    /// Makes sure that the sink runs, by resuming it if it has failed only because its map of letters was
    /// full.
    async fn start_sink(&self, adopter: Option<UserId>) -> Result<()> {
        let name = &self.connector.name;
        match self.connector.state {
            RunState::Running => Ok(()),
            _ if self.has_failed_full() => self.resume(adopter).await,
            _ => Err(Error::conflict(format!("the sink `{name}` is not running"))
                .hint(format!("run `embergrid connector resume {name}` first"))),
        }
    }

    /// Resumes a source that has failed because its map of letters was full, if that map has space again.
    async fn start_source(&self, adopter: Option<UserId>) -> Result<()> {
        if !self.has_failed_full() {
            return Ok(());
        }

        let (rows, bytes) = calls::usage(&self.grid, self.connector.dead_letters).await?;
        if has_capacity(rows, bytes) {
            self.resume(adopter).await?;
        }
        Ok(())
    }

    async fn resume(&self, adopter: Option<UserId>) -> Result<()> {
        let command = ConnectorCommand::Resume { id: self.connector.id, skip: false, adopter };
        self.grid.propose(Command::Connector(command)).await.map(drop)
    }

    /// Works on an agenda for the duration of one call. If work remains, the agenda is stored in `rest`.
    async fn retry(
        &self,
        route: &Route<'_>,
        mut agenda: Agenda,
        rest: &mut Option<Agenda>,
    ) -> Result<Retried> {
        *rest = None;
        let end_us = self.grid.mono_us() + CALL_US;
        let mut retried = Retried::default();
        let mut page_letters = FIRST_PAGE_LETTERS;

        // Each round does one step. The next listing is fetched only after all letters of the previous one
        // are sent.
        loop {
            let began_us = self.grid.mono_us();
            if began_us >= end_us {
                break;
            }

            if !agenda.listed.is_empty() {
                let page = take_page(&mut agenda.listed, page_letters);
                agenda.surveyed.extend(self.survey(route, page).await?);
            } else if !agenda.surveyed.is_empty() {
                agenda.arranged = order::arrange(std::mem::take(&mut agenda.surveyed));
                page_letters = FIRST_PAGE_LETTERS;
                continue;
            } else if !agenda.arranged.is_empty() {
                let page = take_page(&mut agenda.arranged, page_letters);
                let outcomes = self.send(route, &page).await?;
                self.settle(outcomes, &mut retried).await?;
            } else if let Some(remainder) = agenda.unlisted.take() {
                (agenda.listed, agenda.unlisted) = self.list(remainder).await?;
                continue;
            } else {
                return Ok(retried);
            }

            if self.grid.mono_us() < began_us + QUICK_PAGE_US {
                page_letters = MAX_PAGE_LETTERS.min(4 * page_letters);
            }
        }

        retried.next = Some(agenda.token.clone());
        *rest = Some(agenda);
        Ok(retried)
    }

    /// Lists the first letters of a remainder. If the listing is full, it also returns the remainder after
    /// them.
    async fn list(&self, remainder: Remainder) -> Result<(VecDeque<Due>, Option<Remainder>)> {
        let listing = calls::list(&self.grid, self.connector.dead_letters, remainder.clone()).await?;
        let after = listing.keys().next_back().cloned();
        let rest = (listing.len() == calls::MAX_LISTED).then_some(Remainder { after, ..remainder });
        let letters = listing.into_iter().map(|((_, id), bytes)| Due { id, bytes, is_superseded: false });
        Ok((letters.collect(), rest))
    }

    /// Finds the effects that each letter of a source has on rows. A sink orders its rows itself, so its
    /// letters get none.
    async fn survey(&self, route: &Route<'_>, page: Vec<Due>) -> Result<Vec<(Due, Vec<RowEffect>)>> {
        let mut found = match route {
            Route::Source(source) => {
                let (letters, _) = self.open(&page).await?;
                source.survey(letters).await?
            }
            Route::Sink { .. } => Default::default(),
        };
        let effects: Vec<_> = page.iter().map(|due| found.remove(&due.id).unwrap_or_default()).collect();
        Ok(page.into_iter().zip(effects).collect())
    }

    /// Reads the letters of a page, and verifies their seals. Returns the valid letters, and a failure for
    /// each one whose seal is broken. A letter that no longer exists is skipped.
    async fn open(&self, page: &[Due]) -> Result<(Vec<Letter>, Outcomes)> {
        let ids: Vec<_> = page.iter().map(|due| due.id.clone()).collect();
        let schema = self.schema()?;
        let rows = calls::read(&self.grid, self.connector.dead_letters, &ids).await?;

        let mut letters = Vec::new();
        let mut outcomes = Outcomes::new();
        for (id, row) in ids.into_iter().zip(rows) {
            let Some(row) = row else { continue };
            match Envelope::open(&schema, &row, &self.connector.seal_key) {
                Ok((envelope, record)) => letters.push(Letter { id, envelope, record }),
                Err(error) => outcomes.push((id, Outcome::Failed(error))),
            }
        }
        Ok((letters, outcomes))
    }

    /// Delivers the letters of a page.
    async fn send(&self, route: &Route<'_>, page: &[Due]) -> Result<Outcomes> {
        let (letters, mut outcomes) = self.open(page).await?;
        let delivered = match route {
            Route::Source(source) => source.send(letters).await?,
            Route::Sink { force } => {
                self.status.retries.mailbox.send(&self.connector.name, letters, *force).await?
            }
        };
        outcomes.extend(delivered);

        // A held letter counts as sent, and so is removed, if the map already reflects a later letter of its
        // row. If it stayed, a retry with `force` would undo that later letter.
        let superseded: BTreeSet<_> =
            page.iter().filter(|due| due.is_superseded).map(|due| &due.id).collect();
        for (id, outcome) in &mut outcomes {
            if matches!(outcome, Outcome::Held(_)) && superseded.contains(&*id) {
                *outcome = Outcome::Sent;
            }
        }
        Ok(outcomes)
    }

    /// Counts the outcomes, removes the letters that are done, and gives the others their new error.
    async fn settle(&self, outcomes: Outcomes, retried: &mut Retried) -> Result<()> {
        let patcher = Patcher::new(self.schema()?)?;
        let mut edits = Vec::new();
        for (id, outcome) in outcomes {
            if matches!(outcome, Outcome::Late) {
                retried.late += 1;
            }
            let (count, edit) = match outcome {
                Outcome::Sent | Outcome::Late => (&mut retried.sent, Edit::Remove),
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

/// Takes letters from the front of a queue until the page has `max_letters` or [`PAGE_BYTES`].
fn take_page(letters: &mut VecDeque<Due>, max_letters: usize) -> Vec<Due> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while page.len() < max_letters
        && bytes < PAGE_BYTES
        && let Some(due) = letters.pop_front()
    {
        bytes += due.bytes;
        page.push(due);
    }
    page
}

/// The edit that sets the `error` column of a letter.
fn explain(patcher: &Patcher, id: &Key, error: &Error) -> Result<Edit> {
    let text = error.to_string();
    let mut values = Builder::new(patcher.schema());
    values.set_named("error", Scalar::Str(DeadLetter::shortened(&text)))?;

    let column = patcher.schema().column("error");
    let (_, patch) = patcher.patch(id.clone(), column.as_slice(), values.finish()?)?;
    Ok(Edit::Explain(patch))
}
