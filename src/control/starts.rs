//! Start ids, by which the control group recognises an old copy of a data directory (protocol rule 47).
//!
//! Each start of a node has a random id, which is saved in the data directory and then recorded in the
//! replicated catalog. A directory that was copied before the node's last start lacks that id. The leader
//! notices this when the node joins, and treats the directory's replicas as damaged.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use serde::{Deserialize, Serialize};

use super::{
    data_dir::random,
    disk::{Batch, Disk, Fact, Fault},
};

/// The start ids stored in a data directory. The catalog has the id of the node's last start. It matches one
/// of these two, unless the directory predates that start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Starts {
    /// The last start known to be recorded.
    recorded: u64,
    /// The start being requested. If this process exits without a response, the next one reuses the id.
    unconfirmed: Option<u64>,
}

impl Starts {
    /// Reads the ids, and persists the id of this start before it is requested.
    pub(super) fn begin(disk: &Disk) -> Result<Self, Fault> {
        let found: Starts = disk.fact(Fact::Starts)?.unwrap_or_default();
        let starts = Starts { unconfirmed: Some(found.unconfirmed.unwrap_or_else(random)), ..found };
        starts.save(disk).map(|()| starts)
    }

    /// The id of this start.
    pub(super) fn id(self) -> u64 {
        self.unconfirmed.unwrap_or(self.recorded)
    }

    /// Marks this start as recorded, so that the next one gets a new id.
    pub(super) fn finish(self, disk: &Disk) -> Result<(), Fault> {
        Starts { recorded: self.id(), unconfirmed: None }.save(disk)
    }

    /// Whether the data directory knows the start with this id.
    pub(super) fn knows(self, id: u64) -> bool {
        [self.recorded, self.id()].contains(&id)
    }

    fn save(self, disk: &Disk) -> Result<(), Fault> {
        disk.write(&Batch::default().fact(Fact::Starts, &self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_does_not_know_a_later_start() {
        let disk = Disk::open(None).expect("in memory");
        let first = Starts::begin(&disk).expect("saved");
        // The first process exited without a response, and its start may have been recorded.
        let again = Starts::begin(&disk).expect("saved");
        assert!(again.knows(first.id()));
        again.finish(&disk).expect("saved");
        let second = Starts::begin(&disk).expect("saved");
        assert!(second.knows(first.id()) && !first.knows(second.id()));
    }
}
