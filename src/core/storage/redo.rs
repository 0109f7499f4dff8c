//! The redo pass of recovery: each partition's snapshot, then its chain in the log.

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

/// The partitions that a disk has.
#[derive(Default)]
pub struct RecoveredState {
    pub(super) replicas: BTreeMap<PartitionId, Replica>,
    /// The last damage that may be of any partition.
    pub(super) damage: Option<Damage>,
}

/// The recovered replica of one partition.
#[derive(Default)]
pub(super) struct Replica {
    pub(super) state: Option<Dormant>,
    pub(super) slot: Slot,
    /// The state lacks nothing that was logged before this.
    pub(super) complete_before: Lsn,
    /// The cut of its snapshot.
    pub(super) cut: Lsn,
    pub(super) damage: Option<Damage>,
    /// Its last record, of whatever chain.
    last: Lsn,
}

/// Something that cannot be read. It does not matter to a replica whose chain goes on after it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Damage {
    end: Lsn,
    what: String,
}

impl RecoveredState {
    /// Adds the result of another share of the partitions.
    pub fn merge(&mut self, other: RecoveredState) {
        self.replicas.extend(other.replicas);
        self.damage = self.damage.take().max(other.damage);
    }

    /// Descriptions of all damage that was found, with its locations.
    pub fn damages(&self) -> BTreeSet<&str> {
        let of_replicas = self.replicas.values().flat_map(|replica| &replica.damage);
        of_replicas.chain(&self.damage).map(|damage| damage.what.as_str()).collect()
    }

    /// Holds the segments that a damaged replica may have records in, until it is replaced: somebody may yet
    /// repair them. A partition without a trace may have been in the damaged part.
    pub(super) fn hold_damaged(&mut self, partitions: u16, segments: Range<u32>) {
        for partition in (0..partitions).map(PartitionId).filter(|_| self.damage.is_some()) {
            self.replicas
                .entry(partition)
                .or_insert_with(|| Replica { damage: self.damage.clone(), ..Replica::default() });
        }
        let unreadable = self.damage.as_ref().map_or(Lsn::default(), |damage| damage.end);
        for replica in self.replicas.values_mut().filter(|replica| replica.damage.is_some()) {
            let end = replica.last.max(unreadable).segment().saturating_add(1);
            let held = segments.start..end.clamp(segments.start, segments.end);
            replica.slot = Slot { held: Some(held), ..Slot::default() };
        }
    }

    /// For [`Worker::durable`](crate::worker::Worker::durable).
    pub fn into_states(self) -> impl Iterator<Item = (PartitionId, Option<Dormant>)> {
        self.replicas.into_iter().map(|(partition, replica)| (partition, replica.state))
    }
}

impl Recovery {
    /// Recovers a share of the partitions. Shares may run in parallel: each reads the whole log, and decodes
    /// its own records. `seed` is that of the [workers](crate::worker::Setup). `progress` hears the part that
    /// is done, from 0 to 1.
    pub fn read(
        &self,
        is_mine: &dyn Fn(PartitionId) -> bool,
        limits: &Limits,
        seed: u64,
        progress: &mut dyn FnMut(f64),
    ) -> Result<RecoveredState> {
        let mut redo = Redo { recovery: self, is_mine, limits, seed, found: RecoveredState::default() };
        let mut done = 0;
        let total = self.bytes().max(1);
        let mut advance = |read: io::Result<()>, bytes: u64| {
            done += bytes;
            progress(done as f64 / total as f64);
            read.map_err(|error| unusable(&*self.disk, &error))
        };
        for (partition, saved) in &self.manifest.snapshots {
            advance(redo.load(*partition, *saved), saved.bytes)?;
        }
        for (number, sealed) in self.manifest.segments_needed(true) {
            advance(redo.scan(number, sealed), sealed.map_or(0, |sealed| sealed.bytes))?;
        }
        Ok(redo.finish())
    }

    /// A file cannot be read from some byte up to `end`.
    fn damage(&self, file: File, from: Option<u64>, end: Lsn) -> Option<Damage> {
        let what = match (self.files.get(&file), from) {
            (None, _) => "is missing".to_owned(),
            _ if self.foreign.contains(&file) => "belongs to another node".to_owned(),
            (Some(length), Some(_)) if end.offset() == Lsn::MAX_OFFSET => {
                format!("is cut short at byte {length}")
            }
            (_, Some(offset)) => format!("is damaged at byte {offset}"),
            (_, None) => "is damaged, or an old copy".to_owned(),
        };
        (!Mutant::IgnoresDamage.is_on())
            .then(|| Damage { end, what: format!("{} {what}", file.on(&*self.disk)) })
    }
}

/// Damage that no later record makes up for.
const FOR_GOOD: Lsn = Lsn(u64::MAX);

struct Redo<'a> {
    recovery: &'a Recovery,
    is_mine: &'a dyn Fn(PartitionId) -> bool,
    limits: &'a Limits,
    seed: u64,
    found: RecoveredState,
}

impl Redo<'_> {
    fn seed(&self, partition: PartitionId) -> u64 {
        self.seed ^ u64::from(partition.0)
    }

    fn load(&mut self, partition: PartitionId, saved: Saved) -> io::Result<()> {
        if !(self.is_mine)(partition) {
            return Ok(());
        }
        let recovery = self.recovery;
        let file = File::Snapshot(partition);
        let loaded = match recovery.foreign.contains(&file) {
            true => None,
            false => snapshots::load(&*recovery.disk, partition, self.limits, self.seed(partition))?,
        };
        let mut replica = loaded.map_or_else(Replica::default, |(head, state)| {
            let slot = Slot { chain: Some(head.chain), ..Slot::default() };
            Replica {
                state: Some(state),
                slot,
                complete_before: head.cut,
                cut: head.cut,
                ..Replica::default()
            }
        });
        if replica.state.is_none() || (replica.cut < saved.cut && !Mutant::TrustsOldSnapshot.is_on()) {
            replica.damage = recovery.damage(file, None, FOR_GOOD);
        }
        self.found.replicas.insert(partition, replica);
        Ok(())
    }

    fn scan(&mut self, number: u32, sealed: Option<Sealed>) -> io::Result<()> {
        let file = File::Segment(number);
        let expected = sealed.map_or(Lsn::MAX_OFFSET, |sealed| sealed.bytes);
        let recovery = self.recovery;
        if recovery.foreign.contains(&file) {
            self.found.damage = recovery.damage(file, None, Lsn::new(number, Lsn::MAX_OFFSET));
            return Ok(());
        }
        let length = recovery.files.get(&file).map_or(0, |length| expected.min(*length));
        let mut reader = recovery.reader(number, length);
        let mut offset = FIRST_OFFSET.min(length);
        // The watermark is a lower bound, so nobody knows how much of a short segment is missing.
        let end = if length < expected { Lsn::MAX_OFFSET } else { expected };
        while offset < expected {
            if let Some((header, record)) = reader.record(offset)? {
                self.take(Lsn::new(number, offset), header, record);
                offset += header.length as u64;
            } else {
                let next = reader.next_record(offset)?.unwrap_or(end);
                self.found.damage = recovery.damage(file, Some(offset), Lsn::new(number, next));
                offset = next;
            }
        }
        Ok(())
    }

    fn take(&mut self, at: Lsn, header: Header, record: &[u8]) {
        let partition = header.link.partition;
        if !(self.is_mine)(partition) {
            return;
        }
        let seed = self.seed(partition);
        let replica = self.found.replicas.entry(partition).or_default();
        if at < replica.complete_before {
            return;
        }
        let logged = header.decode(record);
        let is_chained = !matches!(logged, Some(Logged::Committed(_)));
        let is_taken = logged.is_some_and(|logged| replica.take(at, header, logged, self.limits, seed));
        if is_chained {
            replica.last = at;
        }
        if !is_taken {
            let damage = self.recovery.damage(File::Segment(at.segment()), Some(at.offset()), Lsn(at.0 + 1));
            replica.damage = replica.damage.take().max(damage);
        }
    }

    fn finish(self) -> RecoveredState {
        let Redo { recovery, mut found, .. } = self;
        if recovery.integrity == Some(Integrity::Damaged) {
            found.damage = recovery.damage(File::Manifest, None, FOR_GOOD);
        }
        for replica in found.replicas.values_mut() {
            let last = replica.damage.take().max(found.damage.clone());
            replica.damage = last.filter(|damage| damage.end > replica.complete_before);
            replica.state.iter_mut().for_each(|state| state.end_recovery(replica.damage.is_some()));
        }
        found
    }
}

impl Replica {
    /// Takes a record, unless it is of a chain that no snapshot has named. False if it makes no sense here.
    fn take(&mut self, at: Lsn, header: Header, logged: Logged, limits: &Limits, seed: u64) -> bool {
        match (logged, &mut self.state, &mut self.slot.chain) {
            (Logged::Entry(entry, committed), Some(state), Some(chain))
                if chain.last == header.link.previous =>
            {
                let seq = entry.position.seq;
                if !state.recover(entry, committed) {
                    return false;
                }
                chain.push(seq, at, header.length);
                self.slot.pin.get_or_insert(at);
            }
            // Its predecessor is unknown unless it is the record before, which was passed over too.
            (Logged::Entry(..), ..) => {
                return header.link.previous == self.last
                    || self.state.is_none()
                    || Mutant::TrustsOldSnapshot.is_on();
            }
            (Logged::Committed(seq), Some(state), Some(chain)) if chain.last == header.link.previous => {
                state.commit(seq);
                self.slot.pin.get_or_insert(at);
                return true;
            }
            (Logged::Committed(_), ..) => return true,
            (Logged::Anchor, state, _) => {
                // The entries after it must not outlive it.
                self.slot.pin = self.slot.pin.or(state.is_some().then_some(at));
                return true;
            }
            (Logged::Begin(start), ..) => {
                self.state = Some(Dormant::empty(start, limits, seed));
                self.slot = Slot { chain: Some(Chain::new(at)), pin: Some(at), ..Slot::default() };
            }
            (Logged::Discard, ..) => (self.state, self.slot) = (None, Slot::default()),
        }
        self.complete_before = at;
        true
    }
}
