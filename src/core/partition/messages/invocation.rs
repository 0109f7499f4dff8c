//! Calls of entry processors: their input and their output (protocol rule 82).
//!
//! The partition does not run modules. It holds the key's lock, hands out a [`ProcessorTask`], and treats the
//! [`ProcessorOutput`] like a client's write.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use embergrid_base::row::Scalar;
use embergrid_catalog::{Invocation, ProcessorVersion};
use embergrid_definitions::rolling::Plan;
use embergrid_types::{Key, Result, Timestamp};

use crate::{
    partition::{
        replica::window_states::window_state_in,
        scores::requests::Ticket,
        view::{MapView, entities::no_features},
    },
    store::Record,
};

/// A request to run a processor on one key, with everything that the processor can read.
#[derive(Clone, Debug)]
pub struct ProcessorTask {
    /// Names the request; it comes back with the output.
    pub ticket: Ticket,
    /// The version to run.
    pub processor: Arc<ProcessorVersion>,
    /// The argument and the caller.
    pub invocation: Arc<Invocation>,
    /// The row's map.
    pub map: Arc<MapView>,
    /// The row's key.
    pub key: Key,
    /// The latest version of the row, if there is one.
    pub row: Option<Record>,
    /// Partition time.
    pub now: Timestamp,
    /// When the client stops waiting, on the clock of [`embergrid_types::Now::mono_us`].
    pub deadline_us: Option<u64>,
    /// The committed window state of the key's entity.
    pub(crate) window_state: Option<Record>,
    /// The number of series of that window state which need no backfill.
    pub(crate) ready_series: usize,
}

impl ProcessorTask {
    /// The size of the window state that [`features`](Self::features) reads.
    pub fn window_state_bytes(&self) -> usize {
        self.window_state.as_ref().map_or(0, Record::size)
    }

    /// Calls `with` on the rolling features of the key's entity by column, as a read of them at
    /// [`now`](Self::now) gives them.
    ///
    /// # Errors
    /// `invalid` if the map has none.
    pub fn with_features<T>(&self, with: impl FnOnce(&BTreeMap<usize, Scalar<'_>>) -> T) -> Result<T> {
        let plan = self
            .map
            .rolling
            .as_ref()
            .filter(|plan| !plan.is_retired())
            .ok_or_else(|| no_features(&self.map))?;
        let window_state = window_state_in(self.window_state.as_ref());
        let known =
            plan.features(window_state, self.ready_series, Plan::present(window_state, self.now), None);
        let mut values: BTreeMap<_, _> = plan.columns().map(|column| (column, Scalar::Null)).collect();
        values.extend(known.iter());
        values.retain(|column, _| !plan.schema.columns()[*column].is_internal());
        Ok(with(&values))
    }
}

/// The result of a processor that has run to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessorOutput {
    /// Its effect on the row.
    pub edit: RowEdit,
    /// The value for the caller, as JSON; none for null.
    pub value: Option<Arc<String>>,
}

/// The effect of a processor on its row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RowEdit {
    /// The row stays as it is, or stays absent.
    #[default]
    Keep,
    /// The row is created or changed: a packed row that was checked like a client's, or a plain map's bytes.
    Write(Bytes),
    /// The row is removed, if there is one.
    Remove,
}
