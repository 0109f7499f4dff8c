//! The replay: each partition's snapshot, then its chain in the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use embergrid_base::{
    mutant::Mutant,
    types::{PartitionId, Result},
};

use super::{
    File, Recovery,
    chain::{Chain, Logged, Slot},
    disk::unusable,
    manifest::{FIRST_OFFSET, Sealed},
    record::{Header, Lsn},
    snapshots,
};
use crate::{
    catalog::Integrity,
    partition::{Dormant, Limits},
};

/// The partitions that a disk has.
#[derive(Default)]
pub struct Replayed {
    pub(super) replicas: BTreeMap<PartitionId, Replica>,
    /// The last damage that may be of any partition.
    pub(super) damage: Option<Damage>,
}

/// One of them.
#[derive(Default)]
pub(super) struct Replica {
    pub(super) state: Option<Dormant>,
    pub(super) slot: Slot,
    /// The state lacks nothing that was logged before this.
    pub(super) complete_before: Lsn,
    pub(super) damage: Option<Damage>,
}

/// Something that cannot be read. It does not matter to a replica whose chain goes on after it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Damage {
    end: Lsn,
    what: String,
}

impl Replayed {
    /// Adds the result of another share of the partitions.
    pub fn merge(&mut self, other: Replayed) {
        self.replicas.extend(other.replicas);
        self.damage = self.damage.take().max(other.damage);
    }

    /// What is damaged, and where.
    pub fn damages(&self) -> BTreeSet<&str> {
        let of_replicas = self.replicas.values().flat_map(|replica| &replica.damage);
        of_replicas.chain(&self.damage).map(|damage| damage.what.as_str()).collect()
    }

    /// Keeps the log for damaged replicas until they are replaced: somebody may yet repair it. A partition without a trace may
    /// have been in the damaged part.
    pub(super) fn pin_damaged(&mut self, partitions: u16, from: Lsn) {
        for partition in (0..partitions).map(PartitionId).filter(|_| self.damage.is_some()) {
            self.replicas
                .entry(partition)
                .or_insert_with(|| Replica { damage: self.damage.clone(), ..Replica::default() });
        }
        for replica in self.replicas.values_mut().filter(|replica| replica.damage.is_some()) {
            replica.slot = Slot { pin: Some(from), ..Slot::default() };
        }
    }

    /// For [`Worker::durable`](crate::worker::Worker::durable).
    pub fn into_states(self) -> impl Iterator<Item = (PartitionId, Option<Dormant>)> {
        self.replicas.into_iter().map(|(partition, replica)| (partition, replica.state))
    }
}

impl Recovery {
    /// Replays a share of the partitions. Shares may run in parallel: each reads the whole log, and decodes its own records.
    /// `seed` is that of the [workers](crate::worker::Setup). `progress` hears the part that is done, from 0 to 1.
    pub fn replay(
        &self,
        is_mine: &dyn Fn(PartitionId) -> bool,
        limits: &Limits,
        seed: u64,
        progress: &mut dyn FnMut(f64),
    ) -> Result<Replayed> {
        let mut replay = Replay { recovery: self, is_mine, limits, seed, found: Replayed::default() };
        let (mut done, total) = (0, self.bytes().max(1));
        let mut advance = |read: io::Result<()>, bytes: u64| {
            done += bytes;
            progress(done as f64 / total as f64);
            read.map_err(|error| unusable(&*self.disk, &error))
        };
        for (partition, bytes) in &self.manifest.snapshots {
            advance(replay.load(*partition), *bytes)?;
        }
        for (number, sealed) in self.manifest.segments.range(self.manifest.replay_from..) {
            advance(replay.scan(*number, *sealed), sealed.map_or(0, |sealed| sealed.bytes))?;
        }
        Ok(replay.finish())
    }

    /// A file cannot be read from some byte up to `end`.
    fn damage(&self, file: File, from: Option<u64>, end: Lsn) -> Option<Damage> {
        let what = match from {
            _ if !self.files.contains_key(&file) => "is missing".to_owned(),
            Some(offset) => format!("is damaged at byte {offset}"),
            None => "is damaged".to_owned(),
        };
        (!Mutant::IgnoresDamage.is_on())
            .then(|| Damage { end, what: format!("{} {what}", file.on(&*self.disk)) })
    }
}

/// Damage that no later record makes up for.
const FOR_GOOD: Lsn = Lsn(u64::MAX);

struct Replay<'a> {
    recovery: &'a Recovery,
    is_mine: &'a dyn Fn(PartitionId) -> bool,
    limits: &'a Limits,
    seed: u64,
    found: Replayed,
}

impl Replay<'_> {
    fn seed(&self, partition: PartitionId) -> u64 {
        self.seed ^ u64::from(partition.0)
    }

    fn load(&mut self, partition: PartitionId) -> io::Result<()> {
        if !(self.is_mine)(partition) {
            return Ok(());
        }
        let replica =
            match snapshots::load(&*self.recovery.disk, partition, self.limits, self.seed(partition))? {
                Some((head, state)) => {
                    let slot = Slot { chain: Some(head.chain), ..Slot::default() };
                    Replica { state: Some(state), slot, complete_before: head.cut, damage: None }
                }
                None => Replica {
                    damage: self.recovery.damage(File::Snapshot(partition), None, FOR_GOOD),
                    ..Replica::default()
                },
            };
        self.found.replicas.insert(partition, replica);
        Ok(())
    }

    fn scan(&mut self, number: u32, sealed: Option<Sealed>) -> io::Result<()> {
        let (file, expected) = (File::Segment(number), sealed.map_or(Lsn::MAX_OFFSET, |sealed| sealed.bytes));
        let bytes = match self.recovery.files.get(&file) {
            Some(length) => self.recovery.disk.read(file, 0, expected.min(*length) as usize)?,
            None => Vec::new(),
        };
        let record_at = |offset: u64| {
            let rest = bytes.get(offset as usize..)?;
            let header = Header::parse(Lsn::new(number, offset).0, rest)?;
            Some((header, rest.get(..header.length)?))
        };
        let mut offset = FIRST_OFFSET;
        while offset < expected {
            if let Some((header, record)) = record_at(offset) {
                self.take(Lsn::new(number, offset), header, record);
                offset += header.length as u64;
            } else {
                let next =
                    (offset..bytes.len() as u64).find(|next| record_at(*next).is_some()).unwrap_or(expected);
                self.found.damage = self.recovery.damage(file, Some(offset), Lsn::new(number, next));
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
        let (seed, replica) = (self.seed(partition), self.found.replicas.entry(partition).or_default());
        if at < replica.complete_before {
            return;
        }
        let is_taken =
            header.decode(record).is_some_and(|logged| replica.take(at, header, logged, self.limits, seed));
        if !is_taken {
            let damage = self.recovery.damage(File::Segment(at.segment()), Some(at.offset()), Lsn(at.0 + 1));
            replica.damage = replica.damage.take().max(damage);
        }
    }

    fn finish(self) -> Replayed {
        let Replay { recovery, mut found, .. } = self;
        if recovery.integrity == Some(Integrity::Damaged) {
            found.damage = recovery.damage(File::Manifest, None, FOR_GOOD);
        }
        for replica in found.replicas.values_mut() {
            let last = replica.damage.take().max(found.damage.clone());
            replica.damage = last.filter(|damage| damage.end > replica.complete_before);
            replica.state.iter_mut().for_each(|state| state.end_replay(replica.damage.is_some()));
        }
        found
    }
}

impl Replica {
    /// Takes a record, unless it is of another chain. False if it is of this one, and makes no sense there.
    fn take(&mut self, at: Lsn, header: Header, logged: Logged, limits: &Limits, seed: u64) -> bool {
        match (logged, &mut self.state, &mut self.slot.chain) {
            (Logged::Entry(entry, committed), Some(state), Some(chain))
                if chain.last == header.link.previous =>
            {
                let seq = entry.position.seq;
                if !state.replay(entry, committed) {
                    return false;
                }
                chain.push(seq, at, header.length);
                self.slot.pin.get_or_insert(at);
            }
            (Logged::Entry(..) | Logged::Anchor, ..) => return true,
            (Logged::Begin(start), ..) => {
                self.state = Some(Dormant::empty(start, limits, seed));
                self.slot = Slot { chain: Some(Chain::new(at)), pin: Some(at), saving: 0 };
            }
            (Logged::Discard, ..) => (self.state, self.slot) = (None, Slot::default()),
        }
        self.complete_before = at;
        true
    }
}
