//! The context that an overwrite reads again. It keeps the rest (protocol rule 59).

use embergrid_base::{
    mutant::Mutant,
    row::{COUNTED, Editor, Kind, RowRef, Scalar, keep_missing},
    types::{JoinId, Result},
};

use super::{
    counted::FirstEntities,
    operation::{Operation, Write},
    policy::Issuer,
};
use crate::{
    enrich::Section,
    partition::{
        MapView,
        scores::{kept::is_settled, overwrite::Overwrite},
    },
    store::Record,
};

/// The treatment of the derived values of a row that is overwritten.
#[derive(Debug, Default)]
pub(super) struct Refresh {
    /// Whether the row keeps no context, as if it were new. This needs a map without events.
    pub(super) starts_over: bool,
    /// The columns that are read again.
    renewed: Vec<usize>,
    /// Those of them whose windows hold the row's own event. Models get their values, but for rules they are missing.
    self_counted: Vec<usize>,
    /// The `unseen` features that were true. They stay so unless the windows prove otherwise.
    was_unseen: Vec<usize>,
    /// The columns that no longer fit the row, and are not read again. They are missing from now on.
    outdated: Vec<usize>,
    /// Those of them that lose their values too.
    cleared: Vec<usize>,
    first_entities: FirstEntities,
}

impl Refresh {
    /// Plans the write of the packed row `new` over `old`.
    pub(super) fn of(
        op: &Operation,
        map: &MapView,
        old: &Record,
        new: &[u8],
        replica: JoinId,
    ) -> Result<Self> {
        let serving = map.canary_for(&op.request.key, new, replica).map_or(map, |canary| canary);
        let write = op.overwrite(serving, old, new)?;
        let decides_again =
            serving.deciders.iter().any(|decider| !op.policy.keeps_scores || write.decides_again(decider));
        let keeps_decision =
            !decides_again && serving.deciders.iter().any(|decider| write.was_decided(decider));
        if map.rolling.is_none() && !keeps_decision && (decides_again || looks_up_again(op, &write)) {
            return Ok(Refresh { starts_over: true, ..Refresh::default() });
        }
        let mut refresh = Refresh { first_entities: FirstEntities::of(write.before), ..Refresh::default() };
        let rekeyed = refresh.leave_keys(op, &write);
        refresh.outdated = rekeyed.iter().copied().chain(write.outdated_unseen()).collect();
        if map.is_pending(old) {
            // The replay fills nulls.
            refresh.cleared = rekeyed;
        } else if write.may_decide && !Mutant::DecidesOnOldContext.is_on() {
            let due = if decides_again {
                due_for_decision(&write).chain(refresh.outdated.iter().copied()).collect()
            } else {
                rekeyed
            };
            refresh.renew(&write, due);
        }
        refresh.outdate_retired(&write);
        Ok(refresh)
    }

    /// Remembers the entities that the row leaves, unless the write may be an erasure: that of a job, or one that sets null.
    /// Returns the columns of the sections whose keys change.
    fn leave_keys(&mut self, op: &Operation, write: &Overwrite<'_>) -> Vec<usize> {
        let columns: Vec<usize> = write.rekeyed().flat_map(Section::columns).collect();
        for (section, _) in write.map.enricher.iter().flat_map(|enricher| enricher.windows()) {
            let is_rekeyed = section.columns().any(|at| columns.contains(&at));
            if (is_rekeyed || section.entity_columns().any(|at| write.differs(at)))
                && let Some([old, new]) = write.entities(section)
                && (is_rekeyed || old != new)
            {
                self.first_entities.leave(section.number, old.as_ref());
                if old != new && (new.is_none() || matches!(op.issuer, Issuer::Job(_))) {
                    self.first_entities.erase(section.number, new.as_ref());
                }
            }
        }
        columns
    }

    fn renew(&mut self, write: &Overwrite<'_>, columns: Vec<usize>) {
        // The event of a label is later than its row.
        let sections = write
            .map
            .enricher
            .iter()
            .flat_map(|enricher| enricher.windows())
            .filter(|(_, windows)| windows.on.is_none());
        // A rebuild may have counted the row for any entity that it has had since its first.
        let may_have_moved = |section: &Section| {
            write.map.map.was_rebuilt && FirstEntities::of(write.before).has_left(section.number)
        };
        let is_counting = |section: &Section| match write.keys(section).zip(write.entities(section)) {
            Some(([_, Some(read)], [_, present])) => {
                may_have_moved(section)
                    || self.first_entities.may_be_first(section.number, &read, present.as_ref())
            }
            _ => false,
        };
        let is_read = |section: &Section| section.columns().any(|at| columns.contains(&at));
        let counting = sections.filter(|(section, _)| is_read(section) && is_counting(section));
        let plans = write.map.rolling.iter().chain(counting.map(|(_, windows)| &windows.plan));
        self.self_counted = plans.flat_map(|plan| plan.columns()).filter(|at| columns.contains(at)).collect();
        self.outdated.retain(|at| !columns.contains(at));
        self.was_unseen = unseen_columns(write.map)
            .filter(|at| columns.contains(at) && write.before.value(*at) == Scalar::Bool(true))
            .collect();
        self.renewed = columns;
    }

    /// The inputs of retired features are unknown, so any change outdates them. Their texts may be copies of one that is erased.
    fn outdate_retired(&mut self, write: &Overwrite<'_>) {
        let columns = write.after.schema().columns();
        let is_text = |at: usize| matches!(columns[at].kind, Kind::Str | Kind::Bytes);
        for &at in
            write.map.retired.iter().filter(|at| columns[**at].is_derived && !write.before.is_null(**at))
        {
            self.outdated.extend(write.changed_columns().next().map(|_| at));
            self.cleared.extend((is_text(at) && write.changed_columns().any(is_text)).then_some(at));
        }
    }

    /// Whether a column is read again.
    pub(super) fn renews(&self, column: usize) -> bool {
        self.starts_over || self.renewed.contains(&column)
    }

    /// Takes those of some columns that it renews from `values`.
    pub(super) fn take(
        &self,
        map: &MapView,
        editor: &mut Editor<'_>,
        values: RowRef<'_>,
        columns: impl Iterator<Item = usize>,
    ) -> Result<()> {
        // A value that is unseen with the row's own event is unseen without it.
        let is_exact = |at: usize| {
            values.value(at) != Scalar::Bool(false) && unseen_columns(map).any(|unseen| unseen == at)
        };
        for at in columns.filter(|at| self.renews(*at)) {
            editor.copy(values, [at])?;
            if self.self_counted.contains(&at) && !is_exact(at) {
                editor
                    .set_all(self.was_unseen.contains(&at).then_some((at, Scalar::Bool(true))).as_slice())?;
                editor.mark([at]);
            }
        }
        Ok(())
    }

    /// Marks the outdated columns of a row that has inherited them.
    pub(super) fn invalidate(&self, write: &mut Write) -> Result<()> {
        let first_entities = self.first_entities.value();
        let Some(schema) =
            write.map.map.schema().filter(|_| !self.outdated.is_empty() || first_entities.is_some())
        else {
            return Ok(());
        };
        let mut editor = Editor::new(schema, &write.value)?;
        editor.mark(self.outdated.iter().copied());
        editor.unset(self.cleared.iter().copied())?;
        editor.set_all(schema.column(COUNTED).zip(first_entities).as_slice())?;
        write.value = editor.finish()?.into();
        Ok(())
    }
}

fn unseen_columns(map: &MapView) -> impl Iterator<Item = usize> {
    map.plans().flat_map(|(_, plan)| plan.unseen()).map(|(column, _)| column)
}

/// The columns that every new decision reads again: all lookups, and the features that an earlier write has outdated.
fn due_for_decision(write: &Overwrite<'_>) -> impl Iterator<Item = usize> {
    let Overwrite { map, before, .. } = *write;
    let first_entities = FirstEntities::of(before);
    let is_due = move |section: &&Section| {
        section.windows().is_none()
            || (first_entities.has_left(section.number) && section.columns().all(|at| before.lacks(at)))
    };
    let sections = map.enricher.iter().flat_map(|enricher| enricher.active()).filter(is_due);
    let features = map.plans().flat_map(|(_, plan)| plan.columns_of(0..plan.layout.series()));
    sections
        .flat_map(Section::columns)
        .chain(features.filter(move |at| !before.is_null(*at) && before.lacks(*at)))
}

/// Whether a row without events and without a decision gets new lookups.
fn looks_up_again(op: &Operation, write: &Overwrite<'_>) -> bool {
    let Overwrite { map, old, before, after, is_put, .. } = *write;
    let Some(labels) = map.enricher.as_ref().map(|enricher| &enricher.labels) else { return false };
    let (written, all) = (after.schema().data_columns(), after.schema().columns().len());
    let changes_row = || write.changed_columns().next().is_some();
    if !op.policy.keeps_scores || write.rekeyed().next().is_some() {
        true
    } else if labels.is_labelling(before, after, is_put) {
        false
    } else if op.policy.defers_context {
        // History may bring the values of lookups.
        changes_row() || (written..all).any(|at| !after.is_null(at) && write.differs(at))
    } else if map.bindings.is_empty() {
        map.is_pending(old) || changes_row()
    } else {
        let is_older_than_binding =
            is_put && !old.unscored() && map.bindings.iter().any(|binding| !is_settled(binding, old));
        map.is_pending(old) || is_older_than_binding || map.model_inputs.iter().any(|at| write.differs(*at))
    }
}

/// A put that repeats a decided row says nothing about the columns that are newer than it, so they stay missing.
#[inline]
pub(super) fn keep_missing_on_repeat(op: &Operation, write: &mut Write) -> Result<()> {
    let Some(old) = write.old.as_ref().filter(|_| op.policy.keeps_scores && !write.map.deciders.is_empty())
    else {
        return Ok(());
    };
    let repeat = op.overwrite(&write.map, old, &write.value)?;
    if repeat.is_put
        && repeat.changed_columns().next().is_none()
        && write.map.deciders.iter().all(|decider| repeat.was_decided(decider))
    {
        write.value = keep_missing(repeat.before, write.value.to_vec(), |at| repeat.before.lacks(at))?.into();
    }
    Ok(())
}
