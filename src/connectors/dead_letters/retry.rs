//! Sends the dead letters of a connector again, page by page. Those of a source are all decoded first, to
//! find their [`order`].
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

/// A call begins no further page after so many microseconds.
const CALL_US: u64 = 10_000_000;
/// Pages start small, since a model or a target may be slow. They grow while each takes less than so many
/// microseconds.
const QUICK_PAGE_US: u64 = 2_000_000;
const FIRST_PAGE_LETTERS: usize = 32;
const MAX_PAGE_LETTERS: usize = 2048;
const PAGE_BYTES: usize = 4 << 20;

/// The state that the retries of one connector share on its node.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// The retry that awaits its next call. The lock lets one call run at a time, which spares conflicts.
    turn: tokio::sync::Mutex<Option<Agenda>>,
    pub(crate) own_writes: source::retry::OwnWrites,
    pub(crate) mailbox: sink::retry::Mailbox,
}

impl Retries {
    pub(super) fn is_under_way(&self) -> bool {
        self.turn.try_lock().is_err()
    }
}

/// The work that is left of one retry. A letter moves through the fields in their order.
#[derive(Debug, Default)]
struct Agenda {
    /// The `next` of its replies.
    token: String,
    unlisted: Option<Remainder>,
    listed: VecDeque<Due>,
    surveyed: Vec<(Due, Vec<RowEffect>)>,
    arranged: VecDeque<Due>,
}

impl Agenda {
    fn new(grid: &Grid) -> Self {
        let unlisted = Some(Remainder { after: None, until: grid.time_of_day() });
        Agenda { token: format!("{:016x}", fastrand::u64(..)), unlisted, ..Agenda::default() }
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
    /// The letter was sent as an event, after later ones of its entity.
    Late,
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

/// Runs one call of a retry. A connector that has failed because its map of letters is full is resumed: a
/// sink first, and a source last, so that no new record overtakes the letters.
pub(crate) async fn run(
    grid: Grid,
    shared: Arc<Shared>,
    request: RetryConnector,
    adopter: Option<UserId>,
) -> Result<Retried> {
    let RetryConnector { connector: name, force, after } = request;
    let id = grid.catalog().connector(&name)?.id;
    let status = shared.tasks.lock().entry(id).or_default().clone();
    let mut turn = status.retries.turn.lock().await;
    let agenda = match after {
        None => Agenda::new(&grid),
        Some(token) => turn.take_if(|agenda| agenda.token == token).ok_or_else(interrupted)?,
    };
    let catalog = grid.catalog();
    let letters = DeadLetters::new(&grid, catalog.connector(&name)?, &status);
    let Some(source) = catalog.sources().get(&name) else {
        letters.start_sink(adopter).await?;
        return letters.retry(&Route::Sink { force }, agenda, &mut turn).await;
    };
    let map = grid.view().maps.get(&source.connector.map).cloned().ok_or_else(no_map)?;
    let source = Definition::of_source(source, map, &catalog, &shared.options)?;
    let route = Route::Source(SourceRetry::new(&grid, &source, &letters, &status, force).await?);
    let retried = letters.retry(&route, agenda, &mut turn).await?;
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

    /// Works on an agenda for the time of one call, and leaves the `rest` of it.
    async fn retry(
        &self,
        route: &Route<'_>,
        mut agenda: Agenda,
        rest: &mut Option<Agenda>,
    ) -> Result<Retried> {
        *rest = None;
        let end_us = self.grid.mono_us() + CALL_US;
        let mut retried = Retried::default();
        let mut most = FIRST_PAGE_LETTERS;
        while let began_us = self.grid.mono_us()
            && began_us < end_us
        {
            if !agenda.listed.is_empty() {
                agenda.surveyed.extend(self.survey(route, take_page(&mut agenda.listed, most)).await?);
            } else if !agenda.surveyed.is_empty() {
                (agenda.arranged, most) =
                    (order::arrange(std::mem::take(&mut agenda.surveyed)), FIRST_PAGE_LETTERS);
                continue;
            } else if !agenda.arranged.is_empty() {
                let outcomes = self.send(route, &take_page(&mut agenda.arranged, most)).await?;
                self.settle(outcomes, &mut retried).await?;
            } else if let Some(remainder) = agenda.unlisted.take() {
                (agenda.listed, agenda.unlisted) = self.list(remainder).await?;
                continue;
            } else {
                return Ok(retried);
            }
            if self.grid.mono_us() < began_us + QUICK_PAGE_US {
                most = MAX_PAGE_LETTERS.min(4 * most);
            }
        }
        Ok(Retried { next: Some(rest.insert(agenda).token.clone()), ..retried })
    }

    /// The first letters of a remainder, and the remainder after them.
    async fn list(&self, remainder: Remainder) -> Result<(VecDeque<Due>, Option<Remainder>)> {
        let listing = calls::list(&self.grid, self.connector.dead_letters, remainder.clone()).await?;
        let after = listing.keys().next_back().cloned();
        let rest = (listing.len() == calls::MAX_LISTED).then_some(Remainder { after, ..remainder });
        Ok((
            listing.into_iter().map(|((_, id), bytes)| Due { id, bytes, is_superseded: false }).collect(),
            rest,
        ))
    }

    /// Finds the effects of each letter of a source. A sink orders its rows itself.
    async fn survey(&self, route: &Route<'_>, page: Vec<Due>) -> Result<Vec<(Due, Vec<RowEffect>)>> {
        let mut found = match route {
            Route::Source(source) => source.survey(self.open(&page).await?.0).await?,
            Route::Sink { .. } => Default::default(),
        };
        let effects = Vec::from_iter(page.iter().map(|due| found.remove(&due.id).unwrap_or_default()));
        Ok(page.into_iter().zip(effects).collect())
    }

    /// The letters of a page that are still there, and the outcomes of those whose seal is broken.
    async fn open(&self, page: &[Due]) -> Result<(Vec<Letter>, Outcomes)> {
        let ids = Vec::from_iter(page.iter().map(|due| due.id.clone()));
        let schema = self.schema()?;
        let mut letters = Vec::new();
        let mut outcomes = Outcomes::new();
        let rows = calls::read(&self.grid, self.connector.dead_letters, &ids).await?;
        for (id, row) in ids.into_iter().zip(rows) {
            match row.map(|row| Envelope::open(&schema, &row, &self.connector.seal_key)) {
                Some(Ok((envelope, record))) => letters.push(Letter { id, envelope, record }),
                Some(Err(error)) => outcomes.push((id, Outcome::Failed(error))),
                None => {}
            }
        }
        Ok((letters, outcomes))
    }

    async fn send(&self, route: &Route<'_>, page: &[Due]) -> Result<Outcomes> {
        let (letters, mut outcomes) = self.open(page).await?;
        outcomes.extend(match route {
            Route::Source(source) => source.send(letters).await?,
            Route::Sink { force } => {
                self.status.retries.mailbox.send(&self.connector.name, letters, *force).await?
            }
        });
        // If such a letter stayed, `force` would later undo the one that has superseded it.
        let superseded = BTreeSet::from_iter(page.iter().filter(|due| due.is_superseded).map(|due| &due.id));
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
            retried.late += u64::from(matches!(outcome, Outcome::Late));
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

fn take_page(letters: &mut VecDeque<Due>, most: usize) -> Vec<Due> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while page.len() < most
        && bytes < PAGE_BYTES
        && let Some(due) = letters.pop_front()
    {
        bytes += due.bytes;
        page.push(due);
    }
    page
}

fn explain(patcher: &Patcher, id: &Key, error: &Error) -> Result<Edit> {
    let text = error.to_string();
    let mut values = Builder::new(patcher.schema());
    values.set_named("error", Scalar::Str(DeadLetter::shortened(&text)))?;
    let column = patcher.schema().column("error");
    Ok(Edit::Explain(patcher.patch(id.clone(), column.as_slice(), values.finish()?)?.1))
}
