//! The state of sources and sinks: the commands of users and of tasks (protocol rules 69 and 75).

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::source::Start;
use embergrid_types::{ConnectorId, ConnectorsVersion, Error, NodeId, Result, SplitId, Timestamp};

use super::{Change, job_start};
use crate::{
    access::user::UserId,
    command::Response,
    connector::{
        Connector, MAX_FINISHED_FILES, MAX_SPLITS, NEEDS_RESET, RunState, Seek, Sink, SinkStart, Source,
        command::{ConnectorCommand, SplitChange, TaskId},
    },
    job::NewJob,
    state::Catalog,
};

/// A copy of a connector, which is stored once a command has passed all checks.
#[expect(clippy::large_enum_variant, reason = "it lives only for one command")]
enum Entry {
    Source(Source),
    Sink(Sink),
}

impl Entry {
    fn find(catalog: &Catalog, id: ConnectorId) -> Option<Entry> {
        let source = catalog.sources().values().find(|source| source.connector.id == id);
        let sink = catalog.sinks().values().find(|sink| sink.connector.id == id);
        source
            .map(|source| Entry::Source(Source::clone(source)))
            .or_else(|| sink.map(|sink| Entry::Sink(Sink::clone(sink))))
    }

    fn of_user(catalog: &Catalog, id: ConnectorId) -> Result<Entry> {
        Entry::find(catalog, id).ok_or_else(|| Error::not_found("the connector was deleted"))
    }

    /// The connector of a task that runs its present resource version.
    fn of_task(catalog: &Catalog, task: TaskId) -> Result<Entry> {
        let is_current = |entry: &Entry| {
            entry.connector().resource_version == task.resource_version
                && entry.connector().state == RunState::Running
        };
        Entry::find(catalog, task.id)
            .filter(is_current)
            .ok_or_else(|| Error::conflict("the connector has changed since its task began"))
    }

    fn connector(&self) -> &Connector {
        let (Entry::Source(Source { connector, .. }) | Entry::Sink(Sink { connector, .. })) = self;
        connector
    }

    /// Stores it in this state, as a new resource version.
    fn enter(mut self, state: RunState, catalog: &mut Catalog) -> Change {
        let (Entry::Source(Source { connector, .. }) | Entry::Sink(Sink { connector, .. })) = &mut self;
        connector.state = state;
        connector.resource_version += 1;
        self.store(catalog);
        Ok((Response::Done, true))
    }

    fn store(self, catalog: &mut Catalog) {
        let all = &mut catalog.stored.connectors;
        let name = self.connector().name.clone();
        match self {
            Entry::Source(source) => drop(all.sources.insert(name, Arc::new(source))),
            Entry::Sink(sink) => drop(all.sinks.insert(name, Arc::new(sink))),
        }
    }
}

pub(super) fn apply(catalog: &mut Catalog, command: &ConnectorCommand) -> Change {
    match command {
        ConnectorCommand::Pause(id) => pause(catalog, *id),
        ConnectorCommand::Resume { id, skip, adopter } => {
            let (response, changed) = resume(catalog, *id, *skip)?;
            Ok((response, adopt(catalog, *id, *adopter) || changed))
        }
        ConnectorCommand::Reset { id, to, force, adopter } => {
            let (response, changed) = reset(catalog, *id, *to, *force)?;
            Ok((response, adopt(catalog, *id, *adopter) || changed))
        }
        ConnectorCommand::Fail(task, error) => {
            Entry::of_task(catalog, *task)?.enter(RunState::Failed(error.clone()), catalog)
        }
        ConnectorCommand::Splits(task, change) => change_splits(catalog, *task, change),
        ConnectorCommand::LoadsHistory(task, at) => begin_history(catalog, *task, *at),
        ConnectorCommand::Filled(task, columns) => {
            let source = source_of_task(catalog, *task)?;
            set_filled_columns(catalog, source, *columns)
        }
        ConnectorCommand::Labels(task, labels) => set_labels(catalog, *task, labels),
        ConnectorCommand::SinkStarted(task, token) => report(catalog, *task, |sink| {
            if sink.start == SinkStart::Latest {
                sink.start = SinkStart::After(token.clone());
            }
        }),
        ConnectorCommand::Checkpoint(task, checkpoint) => report(catalog, *task, |sink| {
            if sink.checkpoint.as_ref().is_none_or(|last| last.sequence <= checkpoint.sequence) {
                sink.checkpoint = Some(checkpoint.clone());
                sink.may_skip = false;
            }
        }),
    }
}

/// Returns whether the connector has a new author.
fn adopt(catalog: &mut Catalog, id: ConnectorId, adopter: Option<UserId>) -> bool {
    adopter.is_some_and(|user| catalog.connector_authors.insert((user, id)))
}

fn pause(catalog: &mut Catalog, id: ConnectorId) -> Change {
    let entry = Entry::of_user(catalog, id)?;
    if entry.connector().state == RunState::Paused {
        return Ok((Response::Done, false));
    }
    entry.enter(RunState::Paused, catalog)
}

fn resume(catalog: &mut Catalog, id: ConnectorId, skip: bool) -> Change {
    let mut entry = Entry::of_user(catalog, id)?;
    let Connector { name, state, .. } = entry.connector();
    if catalog.stored.connectors.awaiting_reset.contains(&id) {
        return Err(Error::conflict(format!("the connector `{name}` cannot resume: {NEEDS_RESET}"))
            .hint(catalog.stored.connectors.reset_hint(name)));
    }
    if *state == RunState::Running && !skip {
        return Ok((Response::Done, false));
    }
    match &mut entry {
        // A pending seek stays. Its task compares the old generations to find the watermarks that were given
        // up.
        Entry::Source(source) if skip => source.seek = source.seek.or(Some(Seek::Skip)),
        Entry::Source(source) if source.seek == Some(Seek::Skip) => {}
        Entry::Source(source) => source.generations = catalog.generations(),
        Entry::Sink(sink) => sink.may_skip |= skip,
    }
    entry.enter(RunState::Running, catalog)
}

fn reset(catalog: &mut Catalog, id: ConnectorId, to: Start, force: bool) -> Change {
    let mut entry = Entry::of_user(catalog, id)?;
    match &mut entry {
        Entry::Source(source) => {
            let rules = catalog.reread_rules(&source.spec)?;
            rules.connection.check_start(to)?;
            rules.check_live(to)?;
            if !force {
                rules.check_repeats(to)?;
            }
            source.is_forced = force;
            source.seek = Some(Seek::To(to));
            source.splits.clear();
            source.finished = Arc::default();
            source.generations = catalog.generations();
        }
        Entry::Sink(sink) => {
            sink.start = match to {
                Start::Earliest => SinkStart::Snapshot,
                Start::Latest => SinkStart::Latest,
                Start::At(_) => {
                    return Err(Error::invalid("a sink cannot start from a time")
                        .hint("use `earliest` to write the present rows first, or `latest`"));
                }
            };
            sink.generation += 1;
            sink.may_skip = false;
        }
    }
    catalog.stored.connectors.awaiting_reset.remove(&id);
    entry.enter(RunState::Running, catalog)
}

/// A copy of the source whose home task sends a command.
fn source_of_task(catalog: &Catalog, task: TaskId) -> Result<Source> {
    let Entry::Source(source) = Entry::of_task(catalog, task)? else {
        return Err(Error::invalid("a sink has no splits and no snapshots"));
    };
    check_node(task, catalog.source_node(&source))?;
    Ok(source)
}

/// Starts the replay of the history that a source is about to load, or joins the backfill that is under way.
/// The job exists before the first row does, so no failure can leave rows without one. It waits until the
/// source has read its table.
fn begin_history(catalog: &mut Catalog, task: TaskId, at: Timestamp) -> Change {
    let source = source_of_task(catalog, task)?;
    if let Some(replay) = NewJob::replay(catalog.map(&source.spec.map)?, at) {
        job_start::start(catalog, replay)
            .map_err(|error| error.within("cannot start the replay of the table's rows"))?;
    }
    set_filled_columns(catalog, source, 0)
}

/// Watchers see the change, but no partition cuts over.
fn set_filled_columns(catalog: &mut Catalog, source: Source, filled_columns: usize) -> Change {
    Entry::Source(Source { filled_columns, ..source }).store(catalog);
    catalog.connectors_version = ConnectorsVersion(catalog.connectors_version.0 + 1);
    Ok((Response::Done, false))
}

fn change_splits(catalog: &mut Catalog, task: TaskId, change: &SplitChange) -> Change {
    let before = source_of_task(catalog, task)?;
    let mut source = before.clone();
    let mut last_id = catalog.stored.connectors.last_id;
    open_and_close(&mut source, change, &mut last_id)?;
    remember_files(&mut source, &change.forget, &change.finish)?;
    if source.seek.take().is_some() {
        source.generations = catalog.generations();
    }
    if source == before {
        return Ok((Response::Done, false));
    }
    catalog.stored.connectors.last_id = last_id;
    Entry::Source(source).store(catalog);
    Ok((Response::Done, true))
}

fn set_labels(catalog: &mut Catalog, task: TaskId, labels: &BTreeSet<String>) -> Change {
    let Entry::Source(mut source) = Entry::of_task(catalog, task)? else {
        return Err(Error::invalid("a sink has no labels"));
    };
    if source.labels == *labels {
        return Ok((Response::Done, false));
    }

    source.labels.clone_from(labels);
    Entry::Source(source).store(catalog);
    Ok((Response::Done, true))
}

fn open_and_close(source: &mut Source, change: &SplitChange, last_id: &mut u64) -> Result<()> {
    for id in &change.close {
        source.splits.remove(id);
    }
    let mut open: BTreeSet<String> = source.splits.values().map(|split| split.identity.clone()).collect();
    for split in change.open.iter().filter(|split| open.insert(split.identity.clone())) {
        if source.splits.len() >= MAX_SPLITS {
            return Err(Error::invalid(format!("a source has at most {MAX_SPLITS} open splits"))
                .hint("divide its topic partitions or files among several sources"));
        }
        *last_id += 1;
        source.splits.insert(SplitId(*last_id), split.clone());
    }
    for (id, start) in &change.skip {
        if let Some(split) = source.splits.get_mut(id) {
            split.start = split.start.max(*start);
        }
    }
    Ok(())
}

pub(super) fn remember_files(source: &mut Source, forget: &[u64], finish: &[(u64, Arc<str>)]) -> Result<()> {
    if forget.is_empty() && finish.is_empty() {
        return Ok(());
    }
    let finished = Arc::make_mut(&mut source.finished);
    for file in forget {
        finished.remove(file);
    }
    finished.extend(finish.iter().cloned());
    // One further entry holds the time of the source's start.
    if finished.len() > MAX_FINISHED_FILES + 1 {
        return Err(Error::invalid(format!(
            "a source remembers at most {MAX_FINISHED_FILES} finished files"
        ))
        .hint("move or delete files that were read, so that its `path` no longer matches them"));
    }
    Ok(())
}

/// Records the progress of a sink. Watchers see it, but no partition cuts over.
fn report(catalog: &mut Catalog, task: TaskId, update: impl FnOnce(&mut Sink)) -> Change {
    let Entry::Sink(before) = Entry::of_task(catalog, task)? else {
        return Err(Error::invalid("a source has no checkpoints"));
    };
    check_node(task, catalog.sink_node(&before))?;
    let mut sink = before.clone();
    update(&mut sink);
    if sink != before {
        Entry::Sink(sink).store(catalog);
        catalog.connectors_version = ConnectorsVersion(catalog.connectors_version.0 + 1);
    }
    Ok((Response::Done, false))
}

fn check_node(task: TaskId, home: Option<NodeId>) -> Result<()> {
    if home == Some(task.node) {
        return Ok(());
    }
    Err(Error::conflict(format!("node {} no longer runs the connector", task.node)))
}
