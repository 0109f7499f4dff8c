//! The input and the output of a call of an entry processor (protocol rule 82).
//!
//! An entry processor is a user's WebAssembly module that reads and changes one row. The partition does not
//! run modules itself. It locks the key, hands out a [`ProcessorTask`], and treats the [`ProcessorOutput`]
//! like a client's write.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
    /// Identifies the request, and comes back with the output.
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
    /// The time at which the client stops waiting, on the clock of [`embergrid_types::Now::mono_us`].
    pub deadline_us: Option<u64>,
    /// The committed window state of the key's entity: the summary of its events, from which rolling features
    /// are read.
    pub(crate) window_state: Option<Record>,
    /// The number of series (one for each aggregated value) in that window state that have all events. The
    /// others await their backfill.
    pub(crate) ready_series: usize,
}

impl ProcessorTask {
    /// The size of the window state that [`with_features`](Self::with_features) reads, in bytes.
    pub fn window_state_bytes(&self) -> usize {
        self.window_state.as_ref().map_or(0, Record::size)
    }

    /// Computes the rolling features of the key's entity as of [`now`](Self::now), and passes them to `with`,
    /// by the index of their column.
    ///
    /// # Errors
    /// `invalid` if the map has no rolling features.
    pub fn with_features<T>(&self, with: impl FnOnce(&BTreeMap<usize, Scalar<'_>>) -> T) -> Result<T> {
        let plan = match &self.map.rolling {
            Some(plan) if !plan.is_retired() => plan,
            _ => return Err(no_features(&self.map)),
        };

        let window_state = window_state_in(self.window_state.as_ref());
        let time = Plan::present(window_state, self.now);
        let computed = plan.features(window_state, self.ready_series, time, None);

        // The processor sees every feature, as null if it has no value, but none of the grid's internal
        // columns.
        let mut values: BTreeMap<_, _> = plan.columns().map(|column| (column, Scalar::Null)).collect();
        values.extend(computed.iter());
        values.retain(|column, _| !plan.schema.columns()[*column].is_internal());
        Ok(with(&values))
    }
}

/// The result of a processor that has run to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessorOutput {
    /// Its effect on the row.
    pub edit: RowEdit,
    /// The value for the caller, as JSON. `None` stands for null.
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
