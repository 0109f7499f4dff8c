//! Bit flips on the disk while the node is down.

use std::collections::BTreeMap;

use super::{
    history::{History, Kept, Operation, Script, Storage},
    rng::Rng,
    runtime,
    sim_disk::{SECTOR, SimDisk},
};
use crate::raft::Vote;

const OPERATIONS: usize = 40;
/// The size of redb's header: the file's identification, and two commit slots.
const HEAD_BYTES: usize = 320;
/// The byte that selects the primary slot and records whether the shutdown was clean.
const STATE_BYTE: usize = 9;

/// The region of the file that contains a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Region {
    Head,
    /// Written by the last operation, so a flip resembles a torn write.
    Latest,
    Older,
    Free,
}

/// The outcomes of the flips in one region.
#[derive(Clone, Copy, Debug, Default)]
struct Fate {
    noticed: usize,
    /// The stored state was read back unchanged.
    harmless: usize,
}

type Fates = BTreeMap<Region, Fate>;

/// A flipped bit never changes the recovered state: it is either detected or in unused space.
#[test]
fn a_flipped_bit_is_noticed_or_harmless() {
    let mut fates = Fates::new();
    for seed in 1..=2 {
        runtime().block_on(flip_everywhere(seed, &mut fates));
    }
    eprintln!("{fates:?}");
    assert!(fates[&Region::Head].noticed >= 100, "{fates:?}");
    assert!(fates[&Region::Latest].noticed >= 30, "{fates:?}");
    assert!(fates[&Region::Older].noticed >= 50, "{fates:?}");
    assert_eq!(fates[&Region::Free].noticed, 0);
}

async fn flip_everywhere(seed: u64, fates: &mut Fates) {
    let mut operations = Script::of(seed, OPERATIONS).await;
    operations.push(Operation::Vote(Vote::new(500, 1)));
    let history = History::of(&operations).await;
    let mut rng = Rng::new(seed);
    let [.., before, last] = &history.ack_points[..] else { panic!("too short a history") };
    let is_latest = |byte: usize| {
        let steps = &history.steps[before.steps..last.steps];
        steps.iter().filter_map(|step| step.written()).any(|written| written.contains(&byte))
    };
    for (ended, bytes) in [("killed", &history.killed), ("closed", &history.closed)] {
        for (byte, bit) in places(bytes, is_latest, &mut rng) {
            let mut flipped = bytes.clone();
            flipped[byte] ^= 1 << bit;
            let place = format!("seed {seed}, {ended}, byte {byte}, bit {bit}");
            let fate = fates.entry(region(bytes, byte, is_latest)).or_default();
            match is_noticed(flipped, &last.kept, &place).await {
                true => fate.noticed += 1,
                false => fate.harmless += 1,
            }
        }
    }
}

/// Chooses the bits to flip: one in each header byte and each used sector, and more in the critical places.
fn places(bytes: &[u8], is_latest: impl Fn(usize) -> bool, rng: &mut Rng) -> Vec<(usize, u8)> {
    let mut places: Vec<(usize, u8)> = (0..8).map(|bit| (STATE_BYTE, bit)).collect();
    places.extend((0..HEAD_BYTES).map(|byte| (byte, rng.below(8) as u8)));
    for sector in (SECTOR..bytes.len()).step_by(SECTOR) {
        let flips = match region(bytes, sector, &is_latest) {
            Region::Latest => 4,
            Region::Older => 1,
            _ => usize::from(rng.chance(10)),
        };
        // Most of a page may be unused.
        let used: Vec<usize> = (sector..sector + SECTOR).filter(|byte| bytes[*byte] != 0).collect();
        for _ in 0..flips {
            let byte = match used.is_empty() || rng.chance(50) {
                true => sector + rng.below(SECTOR),
                false => used[rng.below(used.len())],
            };
            places.push((byte, rng.below(8) as u8));
        }
    }
    places
}

fn region(bytes: &[u8], byte: usize, is_latest: impl Fn(usize) -> bool) -> Region {
    let sector = byte - byte % SECTOR;
    match byte {
        ..HEAD_BYTES => Region::Head,
        _ if is_latest(byte) => Region::Latest,
        _ if bytes[sector..sector + SECTOR].iter().all(|byte| *byte == 0) => Region::Free,
        _ => Region::Older,
    }
}

/// Returns whether the corruption prevents startup. Otherwise checks that the state is intact, and stays so
/// after a write.
async fn is_noticed(flipped: Vec<u8>, kept: &Kept, place: &str) -> bool {
    let sim_disk = SimDisk::holding(flipped);
    let mut storage = match Storage::open(&sim_disk).await {
        Ok(storage) => storage,
        Err(fault) => {
            assert!(fault.to_string().starts_with("the control database"), "{place}: {fault}");
            // Repeated restarts must not turn the corruption into a wrong state.
            if let Ok(again) = Storage::open(&sim_disk).await {
                assert!(kept.may_be(&again.kept().unwrap()), "{place}");
            }
            return true;
        }
    };
    let found = storage.kept().unwrap();
    assert!(kept.may_be(&found), "{place}: found {found:#?}");
    let vote = Operation::Vote(Vote::new(1_000, 1));
    storage.perform(&vote).await.unwrap();
    drop(storage);
    let again = Storage::open(&sim_disk).await.unwrap_or_else(|fault| panic!("{place}: {fault}"));
    assert!(vote.after(&found).may_be(&again.kept().unwrap()), "{place}");
    false
}
