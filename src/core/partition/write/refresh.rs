//! The context that an overwrite reads again. It keeps the rest (protocol rule 59).

use embergrid_base::{
    mutant::Mutant,
    row::{COUNTED, Editor},
    types::{JoinId, Result},
};
use smallvec::SmallVec;

use super::{
    counted::FirstEntities,
    operation::{Operation, Write},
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
    /// The numbers of the sections that are read again.
    pub(super) sections: SmallVec<[u8; 4]>,
    /// The columns that no longer fit the row, and are not read again. They are missing from now on.
    outdated: SmallVec<[usize; 4]>,
    /// Whether the outdated columns lose their values too, because a model would read them.
    clears_outdated: bool,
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
        // An earlier write, such as that of a job, has kept these values.
        let was_outdated =
            |at: &usize| decides_again && !write.before.is_null(*at) && write.before.lacks(*at);
        let is_pending = map.is_pending(old);
        let mut refresh = Refresh { clears_outdated: decides_again || is_pending, ..Refresh::default() };
        refresh.outdated.extend(
            write
                .outdated_unseen()
                .chain(map.plans().flat_map(|(_, plan)| plan.columns()).filter(was_outdated)),
        );
        let rekeyed: SmallVec<[u8; 4]> = write.rekeyed().map(|section| section.number).collect();
        let may_read = write.may_decide && !is_pending && !Mutant::DecidesOnOldContext.is_on();
        refresh.first_entities = FirstEntities::of(write.before);
        for section in map.enricher.iter().flat_map(|enricher| enricher.active()) {
            let is_rekeyed = rekeyed.contains(&section.number);
            if is_rekeyed {
                refresh.leave_key(&write, section);
            }
            let is_due = is_rekeyed
                || (decides_again
                    && (section.windows().is_none() || section.columns().any(|at| was_outdated(&at))));
            if may_read && is_due && !refresh.has_counted(&write, section) {
                refresh.sections.push(section.number);
                refresh.outdated.retain(|column| section.columns().all(|read| read != *column));
            } else if may_read && is_rekeyed {
                refresh.clears_outdated = true;
            }
        }
        Ok(refresh)
    }

    fn leave_key(&mut self, write: &Overwrite<'_>, section: &Section) {
        self.outdated.extend(section.columns());
        if let Some([old, _]) = section.windows().and_then(|_| write.keys(section)) {
            self.first_entities.leave(section.number, old.as_ref());
        }
    }

    /// Whether the windows that the new row would read hold its own event. That of its label is later than the row.
    fn has_counted(&self, write: &Overwrite<'_>, section: &Section) -> bool {
        section.windows().is_some_and(|windows| windows.on.is_none())
            && matches!(write.keys(section), Some([_, Some(entity)]) if self.first_entities.is_first(section.number, &entity))
    }

    /// Marks the outdated columns of a row that has inherited them.
    pub(super) fn invalidate(&self, write: &mut Write) -> Result<()> {
        let first_entities = self.first_entities.value();
        let Some(schema) =
            write.map.map.schema().filter(|_| !self.outdated.is_empty() || first_entities.is_some())
        else {
            return Ok(());
        };
        let (mut editor, outdated) = (Editor::new(schema, &write.value)?, self.outdated.iter().copied());
        if self.clears_outdated {
            editor.unset(outdated)?
        } else {
            editor.mark(outdated)
        }
        editor.set_all(schema.column(COUNTED).zip(first_entities).as_slice())?;
        write.value = editor.finish()?.into();
        Ok(())
    }
}

/// Whether a row without events and without a decision gets new lookups.
fn looks_up_again(op: &Operation, write: &Overwrite<'_>) -> bool {
    let Overwrite { map, old, before, after, is_put, .. } = *write;
    let Some(labels) = map.enricher.as_ref().map(|enricher| &enricher.labels) else { return false };
    let (written, all) = (after.schema().data_columns(), after.schema().columns().len());
    let changes_row = || (0..written).any(|at| !labels.contains(at) && write.differs(at));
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
