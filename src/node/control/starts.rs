//! The ids of a node's starts, by which the control group recognises an old copy of a data folder (protocol rule 47).

use serde::{Deserialize, Serialize};

use super::{
    disk::{Batch, Disk, Fact, Fault},
    folder::random,
};

/// The starts that a data folder knows of. The catalog has the id of the node's last start, so it has one of these two, unless the
/// folder is from before that start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Starts {
    /// The last start that is known to be recorded.
    recorded: u64,
    /// The start that is being asked for. It is kept for the next process if this one ends without an answer.
    pending: Option<u64>,
}

impl Starts {
    /// Reads them, and stores the id of this start before it is asked for.
    pub(super) fn begin(disk: &Disk) -> Result<Self, Fault> {
        let found: Starts = disk.fact(Fact::Starts)?.unwrap_or_default();
        let starts = Starts { pending: Some(found.pending.unwrap_or_else(random)), ..found };
        starts.save(disk).map(|()| starts)
    }

    /// The id of this start.
    pub(super) fn id(self) -> u64 {
        self.pending.unwrap_or(self.recorded)
    }

    /// This start is recorded: the next one gets a new id.
    pub(super) fn finish(self, disk: &Disk) -> Result<(), Fault> {
        Starts { recorded: self.id(), pending: None }.save(disk)
    }

    /// Whether the folder knows of the start with this id.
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
        // It has ended without an answer, and may have been recorded.
        let again = Starts::begin(&disk).expect("saved");
        assert!(again.knows(first.id()));
        again.finish(&disk).expect("saved");
        let second = Starts::begin(&disk).expect("saved");
        assert!(second.knows(first.id()) && !first.knows(second.id()));
    }
}
