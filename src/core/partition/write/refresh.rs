//! The context that an overwrite reads again. It keeps the rest (protocol rule 59).

use embergrid_base::{
    mutant::Mutant,
    row::Editor,
    types::{JoinId, Result},
};
use smallvec::SmallVec;

use super::operation::{Operation, Write};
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
    /// Whether the row keeps nothing, as if it were new. This needs a map without events.
    pub(super) is_total: bool,
    /// The numbers of the sections that are read again otherwise.
    pub(super) sections: SmallVec<[u8; 4]>,
    /// The columns that no longer fit the row, and are not read again. They are missing from now on.
    outdated: SmallVec<[usize; 4]>,
    /// Whether the write is decided again, so that no model may read the values of those.
    is_decided: bool,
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
        let is_decided =
            serving.deciders.iter().any(|decider| !op.policy.keeps_scores || write.decides_again(decider));
        let keeps_decision = !is_decided && serving.deciders.iter().any(|decider| write.was_decided(decider));
        if map.rolling.is_none() && !keeps_decision && (is_decided || looks_up_again(op, &write)) {
            return Ok(Refresh { is_total: true, ..Refresh::default() });
        }
        let rekeyed: SmallVec<[&Section; 4]> = write.rekeyed().collect();
        let outdated = rekeyed.iter().flat_map(|section| section.columns()).chain(write.outdated_unseen());
        let mut refresh = Refresh { outdated: outdated.collect(), is_decided, ..Refresh::default() };
        let may_read = write.may_decide && !map.is_pending(old) && !Mutant::DecidesOnOldContext.is_on();
        for section in map.enricher.iter().filter(|_| may_read).flat_map(|enricher| enricher.active()) {
            // The windows of the same entity have counted the row since.
            if (is_decided && section.windows().is_none())
                || rekeyed.iter().any(|other| other.number == section.number)
            {
                refresh.sections.push(section.number);
                refresh.outdated.retain(|column| section.columns().all(|read| read != *column));
            }
        }
        Ok(refresh)
    }

    /// Marks the outdated columns of a row that has inherited them.
    pub(super) fn invalidate(&self, write: &mut Write) -> Result<()> {
        let Some(schema) = write.map.map.schema().filter(|_| !self.outdated.is_empty()) else {
            return Ok(());
        };
        let (mut editor, outdated) = (Editor::new(schema, &write.value)?, self.outdated.iter().copied());
        if self.is_decided {
            editor.unset(outdated)?
        } else {
            editor.mark(outdated)
        }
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
