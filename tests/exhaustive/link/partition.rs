//! One partition: its configuration, its replicas, and replication by frames.

use super::message::Frame;
use crate::log::Log;

/// The place of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Holder {
    Sender,
    Receiver,
    Third,
}

/// The replica at the sender, which is the primary until it learns of a promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Primary {
    pub(super) epoch: u8,
    pub(super) log: Log,
    /// The last entry that the backup has acknowledged.
    pub(super) acked: u8,
    /// Whether the backup has acknowledged a frame of this epoch.
    pub(super) is_confirmed: bool,
    /// The stamp from which the lease runs.
    pub(super) lease: u8,
}

/// The replica at the receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backup {
    pub(super) epoch: u8,
    pub(super) log: Log,
    /// The log equals that of this epoch's primary up to here.
    pub(super) matched: u8,
    pub(super) applied: u8,
    /// The stamp whose lease this replica would wait for after a promotion.
    pub(super) grant: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Partition {
    /// The control group's epoch.
    pub(super) epoch: u8,
    /// The primary of that epoch. A promotion is the last change.
    pub(super) holder: Holder,
    pub(super) primary: Primary,
    pub(super) backup: Backup,
    /// The last entry that the third replica has acknowledged, if there is such a replica.
    pub(super) third: Option<u8>,
    /// The frames in flight.
    pub(super) frames: Vec<Frame>,
}

impl Partition {
    pub(super) fn new() -> Self {
        Partition {
            epoch: 1,
            holder: Holder::Sender,
            primary: Primary { epoch: 1, is_confirmed: true, ..Primary::default() },
            backup: Backup { epoch: 1, ..Backup::default() },
            third: None,
            frames: Vec::new(),
        }
    }

    pub(super) fn primary_in(&self, epoch: u8) -> Holder {
        if epoch == self.epoch { self.holder } else { Holder::Sender }
    }

    /// The commit point of the replica at the sender (rule 8).
    pub(super) fn committed(&self) -> u8 {
        self.primary.acked.min(self.third.unwrap_or(u8::MAX))
    }

    /// Begins an epoch. A promoted third replica sends its log at once, with an entry of its own.
    pub(super) fn configure(&mut self, holder: Holder) {
        self.epoch += 1;
        self.holder = holder;

        if let (Holder::Third, Some(third)) = (holder, self.third) {
            let mut log = self.primary.log.prefix(third);
            log.push(self.epoch);
            self.frames.push(Frame::Prepare { epoch: self.epoch, log, committed: 0 });
        }
    }

    pub(super) fn adopt_at_primary(&mut self, epoch: u8) {
        self.primary.epoch = epoch;
        self.primary.is_confirmed = false;
        if self.primary_in(epoch) == Holder::Sender {
            self.send_frame();
        }
    }

    pub(super) fn adopt_at_backup(&mut self, epoch: u8) {
        self.backup.epoch = epoch;
        match self.primary_in(epoch) {
            Holder::Sender => {}
            Holder::Receiver => self.backup.log.push(epoch),
            Holder::Third => self.backup.matched = self.backup.applied,
        }
    }

    pub(super) fn send_frame(&mut self) {
        let Primary { epoch, log, .. } = self.primary;
        self.frames.push(Frame::Prepare { epoch, log, committed: self.committed() });
    }

    /// Delivers a frame. A replica drops those of other epochs (rule 1).
    pub(super) fn deliver(&mut self, frame: Frame) {
        let Partition { primary, backup, .. } = self;
        match frame {
            Frame::Prepare { epoch, log, committed } if epoch == backup.epoch => {
                if !log.is_prefix_of(&backup.log) {
                    backup.log = log;
                }
                backup.matched = backup.matched.max(log.len());
                backup.apply(committed);
                if self.primary_in(epoch) == Holder::Sender {
                    self.frames.push(Frame::Prepared { epoch, upto: self.backup.matched });
                }
            }
            Frame::Prepared { epoch, upto } if epoch == primary.epoch => {
                primary.acked = primary.acked.max(upto);
                primary.is_confirmed = true;
            }
            _ => {}
        }
    }

    /// Drops the frames that can have no more effect, and sorts the others.
    pub(super) fn normalize(&mut self) {
        let Partition { primary, backup, frames, .. } = self;
        frames.retain(|frame| match *frame {
            Frame::Prepare { epoch, .. } => epoch >= backup.epoch,
            Frame::Prepared { epoch, upto } => {
                epoch == primary.epoch && (upto > primary.acked || !primary.is_confirmed)
            }
        });
        frames.sort_unstable();
        frames.dedup();
    }
}

impl Backup {
    /// Applies the entries up to a commit point, as far as they match the primary's.
    pub(super) fn apply(&mut self, committed: u8) {
        self.applied = self.applied.max(committed.min(self.matched));
    }

    /// Appends an entry from the link, in place of any that earlier primaries left.
    pub(super) fn append(&mut self, epoch: u8) {
        self.log = self.log.prefix(self.matched);
        self.log.push(epoch);
        self.matched += 1;
    }
}
