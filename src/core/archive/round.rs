//! Turns the pages of one round into the images that the archive gains.
//!
//! Usually a new event is an image in `events`, and a change is one in `changes`. The exception is a *repeat*:
//! an event that the archive has already. A client may send one again after its row has left memory, where it
//! then looks new. And all rows in memory look new when their watermark starts over, as after a restore. The
//! archive keeps the original, with the features and scores that it was served. It takes from the repeat only
//! what a put over the stored event would have changed: its labels. While the repeat stays in memory, each of
//! its changes is applied to the original too.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use embergrid_base::{
    mutant::Mutant,
    row::{
        Editor, LABELS_ADMITTED, RowRef, Scalar,
        label::{BoolLabel, MAX_CHANGES},
    },
};
use embergrid_types::{Generation, Key, PartitionId, Result, RowVersion, Timestamp};

use super::{
    ArchiveReader, Day, Image, Manifest, Page, Selection, Store, Table, Watermark, image::TimeColumns,
    partition::Item,
};
use crate::{
    partition::{MapView, RESTORED},
    store::{Parts, Record},
};

/// The pages of one round, from the partitions that have answered.
pub(super) type Pages = BTreeMap<PartitionId, Page>;

/// Rows in memory that repeat an archived event, by their partitions.
pub(super) type Repeats = BTreeMap<PartitionId, Vec<Record>>;

/// Tells when the archive has everything that was committed before some moment.
pub(super) struct Flush {
    /// The partitions that are not archived that far yet. Each has the end of its log in the first page that
    /// was asked for after that moment, once there is one.
    open: BTreeMap<PartitionId, Option<(Generation, RowVersion)>>,
}

impl Flush {
    pub(super) fn new(partition_count: u16) -> Self {
        Flush { open: (0..partition_count).map(|id| (PartitionId(id), None)).collect() }
    }

    /// Notes that these pages are archived.
    pub(super) fn advance(&mut self, pages: &Pages) {
        self.open.retain(|partition, end| {
            let Some(Page { position, upto, .. }) = pages.get(partition) else { return true };
            let version = match *end {
                Some((generation, version)) if generation == position.generation => version,
                _ => position.version,
            };
            *end = Some((position.generation, version));
            *upto < version
        });
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty()
    }
}

/// What one round adds to the archive.
#[derive(Default)]
pub(super) struct Additions {
    /// The sorted images of each run.
    pub(super) runs: BTreeMap<(Table, Day), Vec<Image>>,
    /// The rows in memory that repeat an event which had expired.
    pub(super) repeats: Repeats,
    /// Whether images may have values from the files, besides those from the pages.
    pub(super) has_archived_values: bool,
}

/// Raises the watermarks of the next manifest to the ends of the pages.
pub(super) fn raise_watermarks(next: &mut Manifest, pages: &Pages) {
    for (partition, Page { position, upto, .. }) in pages {
        let restarted_at = match next.watermarks.get(partition) {
            Some(watermark) if watermark.generation == position.generation => watermark.restarted_at,
            Some(_) => next.latest_event(),
            None => {
                // If the partition has expired events that are newer than any that it has found in the
                // archive, it has done so while it had none.
                if position.expired.event > next.inherited {
                    next.horizon.raise(position.expired);
                }
                next.inherited
            }
        };
        let watermark = Watermark { generation: position.generation, version: *upto, restarted_at };
        next.watermarks.insert(*partition, watermark);
    }
}

/// The images for the pages of the commit `next`, which has its watermarks but not its files yet.
pub(super) async fn additions(
    store: &Arc<dyn Store>,
    view: &Arc<MapView>,
    next: &Manifest,
    pages: &Pages,
    now: Timestamp,
) -> Result<Additions> {
    let originals = find_originals(store, view, next, pages).await?;
    let mut builder = Builder { view, columns: TimeColumns::of(view)?, now, additions: Additions::default() };

    for (partition, page) in pages {
        // The sort is stable, so the items of each key stay in the order of the log.
        let mut items: Vec<&Item> = page.items.iter().collect();
        items.sort_by(|one, other| one.key().cmp(other.key()));

        for of_key in items.chunk_by(|one, other| one.key() == other.key()) {
            let first = of_key[0].row();
            let original = if originals.is_empty() {
                None
            } else {
                originals.get(&(builder.columns.day(first)?, first.key().to_vec()))
            };

            let repeat = builder.add_key(of_key, original, Image::first_sequence(next.number))?;

            // After a restore, most repeats are the very rows that were archived, and stay in memory.
            if let Some(row) = repeat
                && Some(builder.columns.event_time(&row)?) <= page.position.expired.event
                && original.is_none_or(|original| original.row_version() != row.row_version())
            {
                builder.additions.repeats.entry(*partition).or_default().push(row);
            }
        }
    }

    let mut additions = builder.additions;
    for images in additions.runs.values_mut() {
        images.sort_unstable_by(Image::compare);
    }
    Ok(additions)
}

/// Looks up the new and the changed rows that may be repeats. Returns the archived ones, by their days and packed keys.
///
/// An event is no repeat if it is newer than all that have expired in its partition, because its original
/// would still be in memory. So events that arrive in order cost no lookup.
async fn find_originals(
    store: &Arc<dyn Store>,
    view: &Arc<MapView>,
    manifest: &Manifest,
    pages: &Pages,
) -> Result<HashMap<(Day, Vec<u8>), Record>> {
    let columns = TimeColumns::of(view)?;
    let mut keys = Vec::new();
    let mut days = BTreeSet::new();
    for (partition, page) in pages {
        let restarted_at = manifest.watermarks.get(partition).and_then(|watermark| watermark.restarted_at);
        let latest_repeat = page.position.expired.event.max(restarted_at);

        for item in &page.items {
            // Most changes of old rows are the labels of recalled ones, which are the originals.
            let row = item.row();
            if matches!(item, Item::Change { .. }) && row.row_version() == RESTORED {
                continue;
            }

            let time = columns.event_time(row)?;
            if Some(time) <= latest_repeat {
                keys.push(Key::from_packed(row.key())?);
                days.insert(Day::of(time));
            }
        }
    }

    let mut originals = HashMap::new();
    if keys.is_empty() || Mutant::ArchivesRepeats.is_on() {
        return Ok(originals);
    }

    // These are the files of the previous commit. If another archiver takes the next number and deletes one of
    // them, the reader must see that its manifest is outdated, and not report a missing file.
    let committed = Manifest { number: manifest.number - 1, ..manifest.clone() };
    let selection = Selection { since: None, keys: Some(keys) };
    let mut reader = ArchiveReader::new(store.clone(), view.clone(), Arc::new(committed), selection);
    reader.retain_days(|day| days.contains(day));
    while let Some(rows) = reader.next().await? {
        for row in rows {
            originals.insert((columns.day(&row.record)?, row.record.key().to_vec()), row.record);
        }
    }
    Ok(originals)
}

/// Collects the images of a round.
struct Builder<'a> {
    view: &'a MapView,
    columns: TimeColumns<'a>,
    now: Timestamp,
    additions: Additions,
}

impl Builder<'_> {
    /// Adds the images for the items of one key. `original` is its archived event, if that was looked up.
    /// Returns the key's row in memory after the items, if that is a repeat.
    fn add_key(
        &mut self,
        items: &[&Item],
        original: Option<&Record>,
        mut sequence: u64,
    ) -> Result<Option<Record>> {
        let mut archived = original.cloned();
        let mut repeat = match (items[0], original) {
            (Item::Change { old, .. }, Some(original)) if self.is_repeat(old, original)? => Some(old.clone()),
            _ => None,
        };

        for item in items {
            let was_repeat = repeat.is_some();
            let (before, after) = match (item, archived.take()) {
                (Item::Event(row), Some(original))
                    if self.columns.day(&original)? == self.columns.day(row)? =>
                {
                    repeat = Some(row.clone());
                    let labelled = self.with_labels(&original, row)?;
                    (Some(original), Some(labelled))
                }
                (Item::Event(row), _) => {
                    repeat = None;
                    (None, Some(row.clone()))
                }
                (Item::Change { old, new }, Some(original)) if repeat.is_some() => {
                    repeat.clone_from(new);
                    let changed =
                        new.as_ref().map(|new| self.with_change(&original, old, new)).transpose()?;
                    (Some(original), changed)
                }
                (Item::Change { old, new }, _) => (Some(old.clone()), new.clone()),
            };

            self.additions.has_archived_values |= was_repeat || repeat.is_some();
            self.add_images(before, after.clone(), &mut sequence)?;
            archived = after;
        }
        Ok(repeat)
    }

    /// Whether a row in memory is a repeat that an earlier round has met, and not the archived event itself.
    /// That has the same version, or else the same values, as after a restore.
    fn is_repeat(&self, row: &Record, original: &Record) -> Result<bool> {
        if row.row_version() == original.row_version() || Mutant::ChangedRepeatReplacesOriginal.is_on() {
            return Ok(false);
        }
        let stored = self.columns.row(original)?;
        Ok(differing_columns(stored, self.columns.row(row)?).any(|column| !stored.lacks(column)))
    }

    /// Adds the images that take a row of the archive from one state to the next.
    fn add_images(
        &mut self,
        before: Option<Record>,
        after: Option<Record>,
        sequence: &mut u64,
    ) -> Result<()> {
        let table = if before.is_some() { Table::Changes } else { Table::Events };
        let mut removed = before;

        if let (Some(before), Some(after)) = (&removed, &after) {
            // A retry of a put writes the row again as it is.
            if differing_columns(self.columns.row(before)?, self.columns.row(after)?).next().is_none() {
                return Ok(());
            }

            // Days are read apart. So if a correction moves the event to another day, it is also removed from
            // its old one.
            if self.columns.day(before)? == self.columns.day(after)? {
                removed = None;
            }
        }

        for (record, is_removed) in [(removed, true), (after, false)] {
            let Some(record) = record else { continue };
            let run = self.additions.runs.entry((table, self.columns.day(&record)?)).or_default();
            run.push(Image { record, sequence: *sequence, is_removed });
            *sequence += 1;
        }
        Ok(())
    }

    /// An archived event with the labels that its repeat states.
    fn with_labels(&self, original: &Record, repeat: &Record) -> Result<Record> {
        let stored = self.columns.row(original)?;
        let written = self.columns.row(repeat)?;

        let mut taken = Vec::new();
        for label in self.view.enricher.iter().flat_map(|enricher| enricher.labels.iter()) {
            match label.dated {
                // A `bool` label that has ever been true has its own times, which the repeat cannot know.
                Some(dated) if stored.is_null(dated.time) && !written.is_null(dated.time) => {
                    taken.extend(dated.columns());
                    taken.extend(stored.schema().column(LABELS_ADMITTED).filter(|at| stored.is_null(*at)));
                }
                Some(_) if !stored.is_null(label.column) => {}
                _ if !written.is_null(label.column) => taken.push(label.column),
                _ => {}
            }
        }

        let mut editor = Editor::new(written.schema(), original.value())?;
        editor.copy(written, taken)?;
        Ok(Record::new(&Parts { value: &editor.finish()?, ..original.parts() }))
    }

    /// An archived event with the change that its repeat has had. A score that it was served stays.
    fn with_change(&self, original: &Record, old: &Record, new: &Record) -> Result<Record> {
        let stored = self.columns.row(original)?;
        let old = self.columns.row(old)?;
        let new = self.columns.row(new)?;
        let is_served =
            |column: &usize| stored.schema().columns()[*column].is_score && !stored.is_null(*column);
        let mut changed: Vec<usize> =
            differing_columns(old, new).filter(|column| !is_served(column)).collect();

        // The repeat does not know the times at which a `bool` label of the original has changed, so its own
        // must not replace those.
        let mut editor = Editor::new(new.schema(), original.value())?;
        let admitted = new.schema().column(LABELS_ADMITTED);
        let labels = self.view.enricher.iter().flat_map(|enricher| enricher.labels.iter());
        for label in labels.filter_map(|label| label.dated) {
            if label.stored(stored)? == label.stored(old)? {
                continue;
            }
            changed.retain(|column| !label.columns().contains(column) && Some(*column) != admitted);
            if old.differs(&new, label.value) {
                self.change_label(&mut editor, label, stored, new)?;
            }
        }

        editor.copy(new, changed)?;
        Ok(Record::new(&Parts { value: &editor.finish()?, ..original.parts() }))
    }

    /// Gives a label of the `stored` row the value that it has in `new`, and adds the time if that changes it.
    fn change_label(
        &self,
        editor: &mut Editor<'_>,
        label: BoolLabel,
        stored: RowRef<'_>,
        new: RowRef<'_>,
    ) -> Result<()> {
        let mut changes = label.stored(stored)?;
        if changes.is_true() != label.is_true(new) {
            // A write to the original would have been rejected.
            if changes.0.len() == MAX_CHANGES {
                return Ok(());
            }

            // A repeat whose label has never been true has no time for its reversal.
            let time = new.i64(label.time).map_or(self.now, Timestamp);
            changes.0.push(changes.last().map_or(time, |last| time.max(Timestamp(last.0 + 1))));
            editor.set(label.time, changes.last().map_or(Scalar::Null, Scalar::Timestamp))?;
            editor.set(label.changes, changes.text().as_deref().map_or(Scalar::Null, Scalar::Str))?;
        }
        editor.copy(new, [label.value])
    }
}

fn differing_columns(one: RowRef<'_>, other: RowRef<'_>) -> impl Iterator<Item = usize> {
    (0..one.schema().columns().len()).filter(move |column| one.differs(&other, *column))
}
