//! The redo pass of recovery: rebuilds the replicas of a starting node from its snapshots and its write-ahead
//! log.
//!
//! Each partition's snapshot is loaded first. Then the log, which all partitions share, is read from front to
//! back. The records of one partition form a *chain*, in which each names the address of the one before, and
//! a record is applied only if it continues the replica's chain.
//!
//! Damage does not stop the pass. It is noted with the address at which it ends. If a replica's chain goes on
//! after that address, or its snapshot was taken later, the replica needs nothing from the damaged part, and
//! is intact. All others are reported as damaged (protocol rules 39 and 45).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Integrity;
use embergrid_types::{PartitionId, Result};

use super::{
    File, Recovery,
    chain::{Chain, Logged, Slot},
    disk::unusable,
    manifest::{FIRST_OFFSET, Saved, Sealed},
    record::{Header, Lsn},
    snapshots,
};
use crate::partition::{Dormant, Limits};

/// The replicas that recovery has found on a disk.
#[derive(Default)]
pub struct RecoveredState {
    pub(super) replicas: BTreeMap<PartitionId, Replica>,
    /// The last damage that may have hit any partition, such as an unreadable header or a missing segment.
    pub(super) damage: Option<Damage>,
}

/// The recovered replica of one partition.
#[derive(Default)]
pub(super) struct Replica {
    /// Its rows and entries; `None` if the replica was discarded, or nothing usable was found.
    pub(super) state: Option<Dormant>,
    /// The bookkeeping with which the log continues for this partition.
    pub(super) slot: Slot,
    /// The state lacks nothing that was logged before this address.
    pub(super) complete_before: Lsn,
    /// The end of the log when its snapshot was taken.
    pub(super) cut: Lsn,
    pub(super) damage: Option<Damage>,
    /// The partition's last record in any chain, even one that was skipped.
    last: Lsn,
}

/// A part of the files that cannot be read. It does not matter to a replica whose chain goes on after it.
///
/// Damages are ordered by their ends, so `max` gives the one that affects the most replicas.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Damage {
    /// The address after the unreadable part.
    end: Lsn,
    /// A description for the operator.
    what: String,
}

impl RecoveredState {
    /// Adds the result of [`Recovery::read`] for another share of the partitions.
    pub fn merge(&mut self, other: RecoveredState) {
        self.replicas.extend(other.replicas);
        self.damage = self.damage.take().max(other.damage);
    }

    /// Descriptions of all damage that was found, with its locations.
    pub fn damages(&self) -> BTreeSet<&str> {
        let of_replicas = self.replicas.values().flat_map(|replica| &replica.damage);
        of_replicas.chain(&self.damage).map(|damage| damage.what.as_str()).collect()
    }

    /// Keeps those of `segments` that a damaged replica may have records in, until the replica is replaced.
    /// An operator may yet repair them.
    pub(super) fn hold_damaged(&mut self, partitions: u16, segments: Range<u32>) {
        // A partition without a trace may have been in the damaged part, so it counts as damaged too.
        if self.damage.is_some() {
            for partition in (0..partitions).map(PartitionId) {
                self.replicas
                    .entry(partition)
                    .or_insert_with(|| Replica { damage: self.damage.clone(), ..Replica::default() });
            }
        }

        // No record of a replica can lie after both its last readable one and the last unreadable part.
        let unreadable_end = self.damage.as_ref().map_or(Lsn::default(), |damage| damage.end);
        for replica in self.replicas.values_mut().filter(|replica| replica.damage.is_some()) {
            let end = replica.last.max(unreadable_end).segment().saturating_add(1);
            let held = segments.start..end.clamp(segments.start, segments.end);
            replica.slot = Slot { held: Some(held), ..Slot::default() };
        }
    }

    /// The state of each partition, as [`Worker::durable`](crate::worker::Worker::durable) takes it.
    pub fn into_states(self) -> impl Iterator<Item = (PartitionId, Option<Dormant>)> {
        self.replicas.into_iter().map(|(partition, replica)| (partition, replica.state))
    }
}

impl Recovery {
    /// Recovers the share of the partitions for which `is_mine` is true. Shares may run in parallel: each
    /// reads the whole log, and decodes only its own records.
    ///
    /// `seed` is that of the [workers](crate::worker::Setup). `progress` is called with the fraction that is
    /// done, from 0 to 1.
    pub fn read(
        &self,
        is_mine: &dyn Fn(PartitionId) -> bool,
        limits: &Limits,
        seed: u64,
        progress: &mut dyn FnMut(f64),
    ) -> Result<RecoveredState> {
        let mut redo = Redo { recovery: self, is_mine, limits, seed, found: RecoveredState::default() };

        let mut done_bytes = 0;
        let total_bytes = self.bytes().max(1);
        let mut finish_file = |result: io::Result<()>, bytes: u64| {
            done_bytes += bytes;
            progress(done_bytes as f64 / total_bytes as f64);
            result.map_err(|error| unusable(&*self.disk, &error))
        };

        for (partition, saved) in &self.manifest.snapshots {
            let result = redo.load_snapshot(*partition, *saved);
            finish_file(result, saved.bytes)?;
        }
        for (number, sealed) in self.manifest.needed_segments() {
            let result = redo.scan_segment(number, sealed);
            finish_file(result, sealed.map_or(0, |sealed| sealed.bytes))?;
        }
        Ok(redo.finish())
    }

    /// Describes a file that cannot be read from the byte `offset` up to the address `end`. Without an
    /// offset, the whole file is unusable.
    fn damage(&self, file: File, offset: Option<u64>, end: Lsn) -> Option<Damage> {
        let what = match (self.files.get(&file), offset) {
            (None, _) => "is missing".to_owned(),
            _ if self.foreign.contains(&file) => "belongs to another node".to_owned(),
            (Some(length), Some(_)) if end.offset() == Lsn::MAX_OFFSET => {
                format!("is cut short at byte {length}")
            }
            (_, Some(offset)) => format!("is damaged at byte {offset}"),
            (_, None) => "is damaged, or an old copy".to_owned(),
        };

        if Mutant::IgnoresDamage.is_on() {
            return None;
        }
        Some(Damage { end, what: format!("{} {what}", file.describe(&*self.disk)) })
    }
}

/// The end of a damage that no later record makes up for.
const PERMANENT: Lsn = Lsn(u64::MAX);

/// One pass over the files, for a share of the partitions.
struct Redo<'a> {
    recovery: &'a Recovery,
    is_mine: &'a dyn Fn(PartitionId) -> bool,
    limits: &'a Limits,
    seed: u64,
    found: RecoveredState,
}

impl Redo<'_> {
    /// The seed of a partition's store, derived as a worker does it.
    fn seed(&self, partition: PartitionId) -> u64 {
        self.seed ^ u64::from(partition.0)
    }

    /// Begins a replica with its snapshot, which the manifest lists as `saved`.
    fn load_snapshot(&mut self, partition: PartitionId, saved: Saved) -> io::Result<()> {
        if !(self.is_mine)(partition) {
            return Ok(());
        }

        let recovery = self.recovery;
        let file = File::Snapshot(partition);
        let mut replica = Replica::default();
        if !recovery.foreign.contains(&file)
            && let Some((head, state)) =
                snapshots::load(&*recovery.disk, partition, self.limits, self.seed(partition))?
        {
            replica.state = Some(state);
            replica.slot.chain = Some(head.chain);
            replica.complete_before = head.cut;
            replica.cut = head.cut;
        }

        // An old copy of a snapshot is well-formed, but the log that follows it may have been deleted.
        if replica.state.is_none() || (replica.cut < saved.cut && !Mutant::TrustsOldSnapshot.is_on()) {
            replica.damage = recovery.damage(file, None, PERMANENT);
        }
        self.found.replicas.insert(partition, replica);
        Ok(())
    }

    /// Applies the records of a segment, and notes the parts of it that cannot be read.
    fn scan_segment(&mut self, number: u32, sealed: Option<Sealed>) -> io::Result<()> {
        let file = File::Segment(number);
        let recovery = self.recovery;
        if recovery.foreign.contains(&file) {
            self.found.damage = recovery.damage(file, None, Lsn::new(number, Lsn::MAX_OFFSET));
            return Ok(());
        }

        // Recovery has sealed every segment that exists, by recording its length. So an unsealed one is
        // missing, and of unknown length.
        let expected_length = sealed.map_or(Lsn::MAX_OFFSET, |sealed| sealed.bytes);
        let length = recovery.files.get(&file).map_or(0, |length| expected_length.min(*length));

        // The expected length may come from the watermark, the last recorded end of the synced log. That is
        // only a lower bound, so any amount of a short segment may be missing.
        let end = if length < expected_length { Lsn::MAX_OFFSET } else { expected_length };

        let mut reader = recovery.reader(number, length);
        let mut offset = FIRST_OFFSET.min(length);
        while offset < expected_length {
            if let Some((header, record)) = reader.record(offset)? {
                self.take_record(Lsn::new(number, offset), header, record);
                offset += header.length as u64;
            } else {
                // Without a header, the partition is unknown. Reading resumes at the next valid one.
                let next = reader.next_record(offset)?.unwrap_or(end);
                self.found.damage = recovery.damage(file, Some(offset), Lsn::new(number, next));
                offset = next;
            }
        }
        Ok(())
    }

    /// Hands a record with a valid header to the replica of its partition.
    fn take_record(&mut self, lsn: Lsn, header: Header, record: &[u8]) {
        let partition = header.link.partition;
        if !(self.is_mine)(partition) {
            return;
        }

        let seed = self.seed(partition);
        let replica = self.found.replicas.entry(partition).or_default();
        if lsn < replica.complete_before {
            // The snapshot covers this record.
            return;
        }

        let logged = header.decode(record);
        let is_in_chain = !matches!(logged, Some(Logged::Committed(_)));
        let is_valid = match logged {
            Some(logged) => replica.apply(lsn, header, logged, self.limits, seed),
            None => false,
        };
        if is_in_chain {
            replica.last = lsn;
        }

        if !is_valid {
            let file = File::Segment(lsn.segment());
            let damage = self.recovery.damage(file, Some(lsn.offset()), Lsn(lsn.0 + 1));
            replica.damage = replica.damage.take().max(damage);
        }
    }

    /// Decides which replicas are damaged.
    fn finish(self) -> RecoveredState {
        let Redo { recovery, mut found, .. } = self;

        // Without its manifest, a directory may lack any file.
        if recovery.integrity == Some(Integrity::Damaged) {
            found.damage = recovery.damage(File::Manifest, None, PERMANENT);
        }

        for replica in found.replicas.values_mut() {
            let last_damage = replica.damage.take().max(found.damage.clone());
            replica.damage = last_damage.filter(|damage| damage.end > replica.complete_before);
            if let Some(state) = &mut replica.state {
                state.end_recovery(replica.damage.is_some());
            }
        }
        found
    }
}

impl Replica {
    /// Applies a record, or skips it if it belongs to a chain that no snapshot has named. Returns false if
    /// the record does not fit here, which means that an earlier one is lost.
    fn apply(&mut self, lsn: Lsn, header: Header, logged: Logged, limits: &Limits, seed: u64) -> bool {
        let previous = header.link.previous;
        match (logged, &mut self.state, &mut self.slot.chain) {
            (Logged::Entry(entry, committed), Some(state), Some(chain)) if chain.last == previous => {
                let seq = entry.position.seq;
                if !state.recover(entry, committed) {
                    return false;
                }
                chain.push(seq, lsn, header.length);
                self.slot.pin.get_or_insert(lsn);
                self.complete_before = lsn;
            }
            (Logged::Entry(..), ..) => {
                // The entry does not continue the replica's chain. That is expected if it follows a record
                // that was skipped too. An anchor, for example, begins a chain that counts only once its
                // snapshot is saved, and the node may have crashed before that.
                return previous == self.last || self.state.is_none() || Mutant::TrustsOldSnapshot.is_on();
            }
            (Logged::Committed(seq), Some(state), Some(chain)) if chain.last == previous => {
                state.commit(seq);
                self.slot.pin.get_or_insert(lsn);
            }
            (Logged::Anchor, Some(_), _) => {
                // The anchor must stay in the log as long as the skipped entries after it. Otherwise the next
                // recovery would take their missing predecessor for damage.
                self.slot.pin.get_or_insert(lsn);
            }
            (Logged::Committed(_) | Logged::Anchor, ..) => {}
            (Logged::Begin(start), ..) => {
                self.state = Some(Dormant::empty(start, limits, seed));
                self.slot = Slot { chain: Some(Chain::new(lsn)), pin: Some(lsn), ..Slot::default() };
                self.complete_before = lsn;
            }
            (Logged::Discard, ..) => {
                self.state = None;
                self.slot = Slot::default();
                self.complete_before = lsn;
            }
        }
        true
    }
}
