//! Decides on a resync: a new snapshot, for the changes of a table that the stream does not carry row by row.
//! It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{members::Member, reading::Reading, snapshot::Inserts};
use crate::decode::Part;

/// The state of the table that the map was last brought in line with. The stream has carried all row changes
/// since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) fingerprint: Fingerprint,
    /// The source's fields that the table had when it was last described. Losing one fails the source.
    pub(super) fields: BTreeSet<String>,
    /// The resource version that has failed for a lost field. A later one, as after `resume`, accepts the
    /// loss.
    pub(super) failed_version: Option<u64>,
    /// Whether the source began with the table's rows, and not at `latest`.
    pub(super) has_history: bool,
    /// Whether the stream has passed a change that only a resync can apply, such as `TRUNCATE`.
    pub(super) is_stale: bool,
    /// Whether one such change may have given its row a new key.
    pub(super) has_missed_rows: bool,
    /// A difference between table and map that no resync could remove safely.
    pub(super) divergence: Option<Divergence>,
}

/// The parts of the table's and the source's definitions that determine the map's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) publication: u32,
    publication_version: u32,
    /// Whether the stream has every `TRUNCATE`.
    streams_truncates: bool,
    /// The hash of `where`, and of the numbers of the columns that it and the key read.
    filter: u64,
    /// A hash of each column that is read, one of `columns`, one of `label_delay`, and one of each label of
    /// an event.
    values: BTreeSet<u64>,
    /// The `link`, `file`, `definition` and `selection` of each [`Member`].
    members: BTreeMap<u32, (i64, u32, i64, i64)>,
}

/// The kinds of lasting difference between table and map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Divergence {
    /// The table may have rows that never came in the stream.
    MissingRows,
    /// The table was not read again.
    NoResync,
    /// A resync has inserted rows into a map that has had an erasure.
    ErasedRows,
}

/// The ways in which a source may read its table again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// The rows that the stream may have missed are inserted.
    Copy,
    /// Of the events that the map lacks, only those of new members are inserted. Any other may have been
    /// removed.
    Extend,
    /// A row that the map lacks may be older than the source: only the others are written.
    Refresh,
    /// A snapshot would write wrong values, or dead letters.
    Never,
}

/// The differences between a baseline and the table.
#[derive(Debug, Default)]
pub(super) struct Drift {
    /// Rows of the map may be gone from the table, or have other values there.
    has_outdated_rows: bool,
    /// The table may have rows that did not come in the stream, and that cannot be told from those that did.
    has_missed_rows: bool,
    /// The members of which the same holds.
    gaps: BTreeSet<u32>,
    /// The members with rows that are all new to the map.
    unread: BTreeSet<u32>,
}

impl Fingerprint {
    pub(super) fn of(reading: &Reading<'_>) -> Self {
        let spec = &reading.source.entry.spec;
        let publication = &reading.publication;
        let columns = reading.columns().map(|column| {
            let is_stored = reading.mapping.column_inputs(&column.name).next().is_some();
            format!("{}:{}:{}:{is_stored}", column.number, column.type_id, column.name)
        });
        let selecting = Vec::from_iter(reading.selecting_columns().map(|column| column.number));
        // A column that becomes a label has kept its first value so far, and now takes the table's.
        let labels: &[String] =
            if reading.mapping.puts_events { &reading.source.map.map.enrichment.labels } else { &[] };
        let expressions = std::iter::once(serde_json::json!(spec.columns).to_string())
            .chain(spec.label_delay.clone())
            .chain(labels.iter().cloned());
        Fingerprint {
            publication: publication.id,
            publication_version: publication.version,
            streams_truncates: !publication.is_via_root && !publication.omits("truncate"),
            filter: xxh3_64(serde_json::json!([spec.filter, selecting]).to_string().as_bytes()),
            values: columns.chain(expressions).map(|text| xxh3_64(text.as_bytes())).collect(),
            members: reading
                .members
                .iter()
                .map(|one| (one.id, (one.link, one.file, one.definition, one.selection)))
                .collect(),
        }
    }
}

impl Baseline {
    /// The members, some of which may have left the table since.
    pub(super) fn members(&self) -> impl Iterator<Item = u32> {
        self.fingerprint.members.keys().copied()
    }

    /// The number of members that have left the table since.
    pub(super) fn departed_members(&self, now: &Fingerprint) -> usize {
        self.members().filter(|id| !now.members.contains_key(id)).count()
    }

    /// Whether the stream may have missed changes of a member, because it was attached or published after the
    /// baseline.
    pub(super) fn has_gap(&self, member: &Member) -> bool {
        match self.fingerprint.members.get(&member.id) {
            Some((link, ..)) => *link != member.link,
            None => member.is_leaf && !(member.is_native && member.is_covered),
        }
    }

    /// Whether a member was created after the baseline, and published later still. The stream leaves its rows
    /// to the resync.
    pub(super) fn is_unread(&self, member: &Member) -> bool {
        self.has_gap(member) && member.is_native && !self.fingerprint.members.contains_key(&member.id)
    }

    pub(super) fn policy(&self, reading: &Reading<'_>) -> Policy {
        let source = reading.source;
        let mapping = &reading.mapping;
        match reading.owns_rows() {
            _ if mapping.reader_of(Part::Id).is_some() || mapping.reader_of(Part::Time).is_some() => {
                Policy::Never
            }
            true if self.has_history && mapping.puts_events => Policy::Extend,
            true if self.has_history => Policy::Copy,
            true => Policy::Refresh,
            false if self.has_history && !source.map.map.may_have_lost_rows() => Policy::Copy,
            false => Policy::Never,
        }
    }

    /// Compares it with the table. `occupied` are the members with a [gap](Self::has_gap) that have rows.
    pub(super) fn drift(&self, now: &Fingerprint, occupied: &[&Member], owns_rows: bool) -> Drift {
        let before = &self.fingerprint;
        let mut is_refiltered = before.filter != now.filter;
        // A column that is no longer read may have been renamed, and a resync would erase its values.
        let mut has_new_values = is_refiltered || !now.values.is_subset(&before.values);
        let mut has_lost_rows = self.is_stale;
        for (id, (link, file, definition, selection)) in &before.members {
            match now.members.get(id).filter(|(new_link, ..)| new_link == link) {
                None => has_lost_rows = true,
                // With the same columns, a new file comes from `TRUNCATE`, or from a harmless `VACUUM FULL`.
                Some((_, new_file, new_definition, new_selection)) if new_file != file => {
                    has_new_values |= new_definition != definition;
                    is_refiltered |= new_selection != selection;
                    has_lost_rows |= !now.streams_truncates;
                }
                Some(_) => {}
            }
        }
        Drift {
            has_outdated_rows: has_new_values || (has_lost_rows && owns_rows),
            has_missed_rows: (is_refiltered && self.has_history)
                || before.publication_version != now.publication_version
                || self.has_missed_rows,
            gaps: occupied.iter().filter(|member| !self.is_unread(member)).map(|member| member.id).collect(),
            unread: occupied.iter().filter(|member| self.is_unread(member)).map(|member| member.id).collect(),
        }
    }
}

impl Drift {
    /// The snapshot that is due, and the difference that will remain. It inserts no more than it must, since
    /// the map may lack a row because that was removed or erased.
    pub(super) fn remedy(self, policy: Policy, has_erasures: bool) -> (Option<Inserts>, Option<Divergence>) {
        let is_incomplete = self.has_missed_rows || !self.gaps.is_empty();
        match policy {
            _ if !self.has_outdated_rows && !is_incomplete && self.unread.is_empty() => (None, None),
            Policy::Copy => {
                let inserts =
                    if self.has_missed_rows { Inserts::All } else { Inserts::Of(&self.unread | &self.gaps) };
                (Some(inserts), (is_incomplete && has_erasures).then_some(Divergence::ErasedRows))
            }
            Policy::Extend => {
                let divergence = self.has_missed_rows.then_some(Divergence::MissingRows);
                (Some(Inserts::Of(&self.unread | &self.gaps)), divergence)
            }
            Policy::Refresh => {
                (Some(Inserts::Of(self.unread)), is_incomplete.then_some(Divergence::MissingRows))
            }
            Policy::Never => (None, Some(Divergence::NoResync)),
        }
    }
}

impl Divergence {
    /// The warning of the source `name`.
    pub(super) fn warning(self, name: &str) -> String {
        let problem = match self {
            Divergence::ErasedRows => {
                return format!(
                    "a resync has inserted rows that the map lacked, which may include erased ones: delete those in the table, and erase \
                     them again; `embergrid connector resume {name} --skip` ends this warning"
                );
            }
            Divergence::MissingRows => {
                "the map may lack rows that never came as changes: a partition or child was attached, or the publication, a key or `where` \
                 has changed. They cannot be told from rows that have left the map or are older than the source"
            }
            Divergence::NoResync => {
                "the map may differ from the table after a TRUNCATE, or a change of partitions, columns or `where`. The source does \
                 not resync by itself, since it reads `@id` or `@time`, or updates rows that the map may lack"
            }
        };
        format!(
            "{problem}: `embergrid connector reset {name} --to earliest` reads all rows (with `--force` also those that may have expired or been erased); \
             `embergrid connector resume {name} --skip` accepts the difference"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(members: &[(u32, (i64, u32, i64))], values: &[u64]) -> Fingerprint {
        let members =
            members.iter().map(|&(id, (link, file, definition))| (id, (link, file, definition, 0))).collect();
        let values = values.iter().copied().collect();
        Fingerprint { members, values, streams_truncates: true, ..Fingerprint::default() }
    }

    #[test]
    fn only_changes_that_can_affect_rows_cause_a_resync() {
        let baseline = Baseline { fingerprint: fingerprint(&[(1, (0, 0, 0))], &[7]), ..Baseline::default() };
        for (change, now, of_puts, of_updates) in [
            ("vacuum full", fingerprint(&[(1, (0, 1, 0))], &[7]), false, false),
            ("set not null", fingerprint(&[(1, (0, 0, 1))], &[7]), false, false),
            ("rename", fingerprint(&[(1, (0, 0, 1))], &[]), false, false),
            ("new partition", fingerprint(&[(1, (0, 0, 0)), (2, (0, 0, 0))], &[7]), false, false),
            ("rewrite", fingerprint(&[(1, (0, 1, 1))], &[7]), true, true),
            ("new column", fingerprint(&[(1, (0, 0, 1))], &[7, 8]), true, true),
            ("detach", fingerprint(&[], &[7]), true, false),
            ("detach, empty and attach", fingerprint(&[(1, (1, 0, 0))], &[7]), true, false),
        ] {
            let remedy = |owns_rows| baseline.drift(&now, &[], owns_rows).remedy(Policy::Copy, true);
            let refresh = |is_due: bool| (is_due.then(|| Inserts::Of([].into())), None);
            assert_eq!([true, false].map(remedy), [of_puts, of_updates].map(refresh), "{change}");
        }
    }

    #[test]
    fn a_resync_that_must_insert_after_an_erasure_says_so() {
        let before = fingerprint(&[(1, (0, 0, 0))], &[]);
        let baseline = Baseline { fingerprint: before.clone(), has_history: true, ..Baseline::default() };
        let attached = Member { id: 2, is_leaf: true, ..Member::default() };
        let rekeyed = Fingerprint { members: [(1, (0, 1, 1, 1))].into(), ..before.clone() };
        for (drift, inserts) in [
            (baseline.drift(&before, &[&attached], true), Inserts::Of([2].into())),
            (baseline.drift(&rekeyed, &[], true), Inserts::All),
        ] {
            assert_eq!(drift.remedy(Policy::Copy, true), (Some(inserts), Some(Divergence::ErasedRows)));
        }
    }

    #[test]
    fn an_event_map_gets_the_rows_of_new_members_and_a_warning_about_any_other() {
        let before = fingerprint(&[(1, (0, 0, 0))], &[]);
        let baseline = Baseline { fingerprint: before.clone(), has_history: true, ..Baseline::default() };
        let remedy = |now: &Fingerprint, occupied: &[&Member]| {
            baseline.drift(now, occupied, false).remedy(Policy::Extend, true)
        };

        let attached = Member { id: 2, is_leaf: true, ..Member::default() };
        assert_eq!(remedy(&before, &[&attached]), (Some(Inserts::Of([2].into())), None));

        let refiltered = Fingerprint { filter: 1, ..before.clone() };
        assert_eq!(remedy(&refiltered, &[]), (Some(Inserts::Of([].into())), Some(Divergence::MissingRows)));

        let without_partition = fingerprint(&[], &[]);
        assert_eq!(remedy(&without_partition, &[]), (None, None));
    }

    #[test]
    fn a_refresh_inserts_the_rows_of_a_new_child_and_reports_those_of_an_attached_one() {
        let remedy = |is_native| {
            let child = Member { id: 2, is_leaf: true, is_native, ..Member::default() };
            Baseline::default().drift(&Fingerprint::default(), &[&child], true).remedy(Policy::Refresh, false)
        };
        assert_eq!(remedy(true), (Some(Inserts::Of([2].into())), None));
        assert_eq!(remedy(false), (Some(Inserts::Of([].into())), Some(Divergence::MissingRows)));
    }
}
