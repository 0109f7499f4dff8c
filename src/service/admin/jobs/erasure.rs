//! Starts an erasure, and reports the places that it cannot reach.
//!
//! An erasure is the job that removes a person's rows, window states (the summaries of events behind rolling
//! features) and copied values from a map. It ends with a *purge*, which deletes the earlier logs and
//! snapshots. Data may survive elsewhere, such as in the target of a sink, in the columns that another map
//! has copied by a *lookup*, or in a backup. The report derives these places from the catalog, and tells the
//! user what to do about each.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::{
    admin::StartErasure,
    report::{
        erasure::{Erasure, Unreached, UnreachedKind},
        job::Job,
    },
};
use embergrid_base::row::enrichment::Section;
use embergrid_catalog::{Action, Catalog, Map, NewJob, RunState, Sink};
use embergrid_definitions::erasure::{KEY, Subjects};
use embergrid_types::{Error, Result, counted, shown_name};

use crate::{
    access::{Caller, Context, Handle},
    service::Service,
};

impl Handle<StartErasure> for Service {
    async fn handle(&self, cx: &mut Context, request: StartErasure) -> Result<Job> {
        let StartErasure { map: name, values, entity, also, expected } = request;
        cx.act.set_subject(format!("erasure in {}", shown_name(&name)));
        self.expected_map(&name, expected)?;
        let map = self.map(&name)?.map.clone();

        let mut subjects = Subjects::default();
        let entity = entity.unwrap_or_else(|| map.shape().affinity().unwrap_or(KEY).to_owned());
        for (kind, values) in std::iter::once((entity, values)).chain(also) {
            subjects.add(
                map.shape(),
                if map.key_name.as_ref() == Some(&kind) { KEY } else { &kind },
                &values,
            )?;
        }

        check_stopped_sinks(&cx.catalog, &cx.caller)?;
        cx.act.add_details([counted(subjects.tags.len() as u64, "value")]);
        self.start_job(cx, NewJob::new(&name, subjects.into(), self.grid.time_of_day())).await
    }
}

fn stopped_sinks(catalog: &Catalog) -> impl Iterator<Item = (&String, &Arc<Sink>)> {
    catalog.sinks().iter().filter(|(_, sink)| sink.connector.state != RunState::Running)
}

/// Fails unless the caller may reset every stopped sink, because the purge deletes the log entries that those
/// sinks have yet to read.
fn check_stopped_sinks(catalog: &Catalog, caller: &Caller) -> Result<()> {
    if caller.may(Action::Operate)
        || stopped_sinks(catalog).all(|(_, sink)| caller.may(Action::Define(&sink.spec.map)))
    {
        return Ok(());
    }
    Err(Error::conflict(
        "a sink of another map is paused or has failed, and the purge of the log would delete the changes \
         that it has not written yet",
    )
    .hint("get the sink resumed first, or erase as a user with the grant `operate`, or `admin` on its map"))
}

/// The report of a job, if it is an erasure.
pub(super) fn report(catalog: &Catalog, caller: &Caller, job: &embergrid_catalog::Job) -> Option<Erasure> {
    let embergrid_catalog::Erasure { subjects, counts, .. } = job.erasure()?;
    if !caller.may(Action::Read(&job.map_name)) {
        return Some(Erasure::default());
    }

    let mut places = Places { catalog, caller, found: Vec::new() };
    if let Some(map) = catalog.maps().find(|map| map.id == job.map) {
        places.add_windows(map, subjects);
        places.add_connectors(map);
        places.add_stopped_sinks();
        places.add_lookups(map);
        places.add_latest(map, subjects);
        places.add_records(map, job);
        places.add_copies(map);
        places.add_archive(map);
    }

    let note =
        "literals in definitions stay, such as a block list in a rule, and so do errors in the nodes' logs";
    places.add(UnreachedKind::Texts, None, note.into());
    places.add(
        UnreachedKind::Backups,
        None,
        "earlier backups and exports keep everything; a restore applies this erasure again, if it finds the \
         ledger"
            .into(),
    );

    Some(Erasure {
        entities: subjects.kinds.iter().cloned().collect(),
        counts: Some(*counts),
        unreached: places.found,
    })
}

/// Collects the places that an erasure cannot reach.
struct Places<'a> {
    catalog: &'a Catalog,
    caller: &'a Caller,
    found: Vec<Unreached>,
}

impl Places<'_> {
    fn add(&mut self, kind: UnreachedKind, name: Option<&str>, note: String) {
        self.found.push(Unreached { kind, name: name.map(str::to_owned), note });
    }

    /// Adds a map as a place, without its name if the caller may not read it. `holds` completes the note's
    /// sentence.
    fn add_map(&mut self, kind: UnreachedKind, map: &Map, holds: &str) {
        let name = self.caller.may(Action::Read(&map.name)).then_some(map.name.as_str());
        let shown = name.map_or("a map that you may not read".into(), |name| format!("the map `{name}`"));
        self.add(kind, name, format!("{shown} {holds}"));
    }

    /// Adds the kinds of entities that the map aggregates, but the erasure does not name.
    fn add_windows(&mut self, map: &Map, subjects: &Subjects) {
        let is_erased = |name: &str| subjects.kinds.contains(name);
        let own = if map.rolling.is_some() { map.shape().affinity() } else { None };
        let mut others = BTreeSet::from_iter(own);
        // Namesakes are the names whose values share windows with an erased entity.
        let mut namesakes = BTreeSet::new();
        for windows in map.enrichment.sections.iter().filter_map(Section::windows) {
            others.insert(windows.entity.as_str());
            if windows.entity_names().any(is_erased) {
                namesakes.extend(windows.entity_names());
            }
        }

        for &name in others.union(&namesakes).filter(|name| !is_erased(name)) {
            let note = match namesakes.contains(name) {
                true => format!(
                    "rows that name the person as `{name}` stay, and a rebuild counts them: erase that \
                     `{name}` too"
                ),
                false => format!(
                    "the windows of `{name}` keep their keys, numbers and hashes: if a key identifies the \
                     person, erase that `{name}` too"
                ),
            };
            self.add(UnreachedKind::Windows, Some(name), note);
        }

        if let Some(own) = own
            && subjects.may_leave_values(map.shape())
        {
            let note = format!(
                "`first`, `last` and `sequence` keep numbers of `{own}`, values from before a row had the \
                 entity, and those that only the key of a lookup identifies: erase by `{own}` too"
            );
            self.add(UnreachedKind::UntracedValues, Some(own), note);
        }
    }

    fn add_stopped_sinks(&mut self) {
        for (name, sink) in stopped_sinks(self.catalog) {
            let name = self.caller.may(Action::Describe(&sink.spec.map)).then_some(name.as_str());
            let shown = name.map_or("a sink of another map".into(), |name| format!("the sink `{name}`"));
            self.add(
                UnreachedKind::Sink,
                name,
                format!(
                    "{shown} is not running: it loses changes (an overrun) unless it resumes before the purge"
                ),
            );
        }
    }

    fn add_connectors(&mut self, map: &Map) {
        let catalog = self.catalog;
        let mut letters = BTreeSet::new();
        for (name, sink) in catalog.sinks().iter().filter(|(_, sink)| sink.connector.map == map.id) {
            letters.insert(sink.connector.dead_letters);
            self.add(
                UnreachedKind::Sink,
                Some(name),
                format!("the target of the sink `{name}` may keep what it was sent"),
            );
        }
        for (name, source) in catalog.sources().iter().filter(|(_, source)| source.connector.map == map.id) {
            letters.insert(source.connector.dead_letters);
            self.add(
                UnreachedKind::Source,
                Some(name),
                format!(
                    "the upstream of the source `{name}` keeps its records, and a reset or a resync can \
                     read them again"
                ),
            );
        }

        for other in catalog.maps().filter(|other| letters.contains(&other.id)) {
            self.add_map(
                UnreachedKind::DeadLetters,
                other,
                "keeps dead letters: find the person's, and erase them by their keys",
            );
        }
    }

    /// Adds the maps that copy columns from this one by a lookup. Retired lookups count, because their
    /// columns stay.
    fn add_lookups(&mut self, map: &Map) {
        for other in self.catalog.maps() {
            let lookups = other.enrichment.sections.iter().filter_map(Section::lookup);
            let keys: BTreeSet<&str> =
                lookups.filter(|lookup| lookup.map == map.name).map(|lookup| lookup.key.as_str()).collect();
            if keys.is_empty() {
                continue;
            }

            let name = &other.name;
            let mut advice = Vec::new();
            if self.caller.may(Action::Read(name)) {
                if other.replayed_lookups().any(|lookup| lookup.map == map.name) {
                    advice.push(format!(
                        "if other people's rows have copied the person's values, first run `embergrid job \
                         backfill {name} --recompute`"
                    ));
                }
                for key in keys {
                    let quoted = key.replace('\'', r"'\''");
                    advice.push(format!(
                        "if `{key}` identifies the person, run `embergrid map erase {name} VALUE --entity \
                         '{quoted}'`"
                    ));
                }
            } else {
                advice.push("erase the person there too".to_owned());
            }

            let holds = format!("keeps what its rows have looked up: {}", advice.join("; "));
            self.add_map(UnreachedKind::Lookup, other, &holds);
        }
    }

    /// Adds the parent's latest map, which has the newest event of each entity. The erasure finds such a row
    /// only by its entity, or by the row of its event. Its copies in sinks and lookups are beyond reach, like
    /// those of the parent's rows.
    fn add_latest(&mut self, parent: &Map, subjects: &Subjects) {
        let catalog = self.catalog;
        let Some(map) = parent.latest().and_then(|latest| catalog.map(&latest.map).ok()) else { return };
        let is_own = parent.shape().affinity().is_some_and(|own| subjects.kinds.contains(own));
        if !is_own || parent.enrichment.sections.iter().any(|section| section.windows().is_some()) {
            let holds =
                "keeps the newest event of each other entity, even if that row was removed or has expired";
            self.add_map(UnreachedKind::UntracedValues, map, holds);
        }

        if self.caller.may(Action::Describe(&map.name)) {
            self.add_connectors(map);
        } else if catalog.sinks().values().any(|sink| sink.connector.map == map.id) {
            self.add_map(UnreachedKind::Sink, map, "has sinks, whose targets may keep what they were sent");
        }
        self.add_lookups(map);
    }

    /// Adds the copies that `restore --as` has made of the map. For such a copy, it adds the original too.
    fn add_copies(&mut self, map: &Map) {
        for other in self.catalog.maps() {
            if other.id != map.id && other.original_name() == map.original_name() {
                let holds = match other.copy_of {
                    Some(_) => "is a copy that a restore has made: erase the person there too",
                    None => "is the original of this restored copy: erase the person there too",
                };
                self.add_map(UnreachedKind::Copy, other, holds);
            }
        }
    }

    /// Adds what stays although the erasure rewrites the files of the map's archive.
    fn add_archive(&mut self, map: &Map) {
        let Some(archive) = &map.archive else { return };
        let connection = archive.settings.connection.as_str();
        let note = format!(
            "the store of the connection `{connection}` may keep old versions or snapshots of the archive's \
             files, and an earlier archive of the map keeps everything: delete those"
        );
        self.add(UnreachedKind::Archive, Some(connection), note);
    }

    /// Adds the records in the catalog that may have values of rows, and that a purge keeps.
    fn add_records(&mut self, map: &Map, erasure: &embergrid_catalog::Job) {
        let catalog = self.catalog;
        for binding in
            catalog.bindings_of(map.id).filter(|binding| catalog.has_reference_from_rows(&binding.name))
        {
            let note = format!(
                "the drift reference of the binding `{}` keeps frequent categories: take it again, and \
                 erase again",
                binding.name
            );
            self.add(UnreachedKind::DriftReference, Some(&binding.name), note);
        }

        let ended_in_time = |job: &embergrid_catalog::Job| {
            erasure.stage != embergrid_catalog::JobStage::Purge && job.state.is_over()
        };
        for job in
            catalog.jobs().filter(|job| job.map == map.id && job.may_quote_rows() && !ended_in_time(job))
        {
            let note = format!(
                "job {} has not ended before the purge, and its SQL, its errors or its position may quote \
                 a value: erase again after its end",
                job.id
            );
            self.add(UnreachedKind::Job, Some(&job.id.to_string()), note);
        }
    }
}
