//! What many seeds must have reached: a run in which nothing goes wrong proves nothing.

use serde::Serialize;

use super::cluster::{Plan, Seen};

/// Runs of fewer counted seeds are too short to be held to it.
pub(crate) const FEWEST_SEEDS: u64 = 100;

/// How often each of these happens in a hundred seeds that count, at least: well under what is seen of it.
const TABLE: [(&str, u64); 32] = [
    ("promotions", 250),
    ("truncated", 10),
    ("from_record", 3_000),
    ("handed_over", 400),
    ("handed_over_under_fault", 200),
    ("forwarded", 1_200),
    ("retired", 400),
    ("fills", 1_000),
    ("removals", 80),
    ("joined", 60),
    ("draining", 60),
    ("drained", 45),
    ("resumed_after_drain", 60),
    ("unnoticed_breaks", 1_000),
    ("unavailable_notices", 300),
    ("lost", 8),
    ("elections", 150),
    ("elections_amid_moves", 15),
    ("outcomes_lost_of_moves", 15),
    ("stalled_reads", 20),
    ("unserved", 800),
    ("stranded", 30),
    ("flaps", 400),
    ("link_drains_in_storm", 20),
    ("outlasted_links", 8),
    ("restarts", 200),
    ("overruns", 180),
    ("renewed", 30),
    ("relayed", 2_500),
    ("scored_late", 5_000),
    ("expired", 1_500),
    ("upgrades", 60),
];

/// The same for links, in every mode.
const LINKS: [(&str, u64); 7] = [
    ("mostly_by_link", 60),
    ("entries_on_shared_link", 2_000),
    ("entries_on_uneven_link", 20_000),
    ("link_detaches", 2_000),
    ("link_rejections", 2_000),
    ("link_gaps", 300),
    ("resumed_channels", 200),
];

/// The same where clients write events.
pub(crate) const ROLLING: [(&str, u64); 15] = [
    ("promotions", 250),
    ("handed_over", 400),
    ("fills", 1_000),
    ("from_record", 1_000),
    ("upgrades", 100),
    ("scored_late", 5_000),
    ("payments", 50_000),
    ("too_late", 4_000),
    ("after_declines", 10_000),
    ("feature_reads", 8_000),
    ("idle_dropped", 1_000),
    ("backfills", 300),
    ("backfills_cut", 100),
    ("backfilled", 15_000),
    ("silences", 1_000),
];

/// The same with rollouts.
pub(crate) const ROLLOUTS: [(&str, u64); 4] =
    [("canary_rows", 1_000), ("steps_passed", 50), ("steps_failed", 30), ("stale_verdicts", 50)];

/// The same with processors.
pub(crate) const PROCESSORS: [(&str, u64); 4] =
    [("updated_rows", 10_000), ("rescored_rows", 2_000), ("updates_cut", 1_000), ("chained_rows", 2_000)];

/// The same with backups, in a workload that has jobs.
pub(crate) const BACKUPS: [(&str, u64); 4] =
    [("backups", 500), ("disturbed_backups", 200), ("backups_amid_jobs", 100), ("reread_partitions", 200)];

/// The same with erasures.
pub(crate) const ERASURES: [(&str, u64); 2] = [("erased_addresses", 500), ("erased_copies", 500)];

/// The same with an archive.
pub(crate) const ARCHIVE: [(&str, u64); 12] = [
    ("expired", 20_000),
    ("scored_late", 2_000),
    ("erased_addresses", 200),
    ("archivers", 800),
    ("archived_images", 40_000),
    ("archive_scans", 100),
    ("outdated_manifests", 100),
    ("lost_store_answers", 100),
    ("repeats_after_expiry", 600),
    ("recalled_rows", 600),
    ("recalled_labels", 3_000),
    ("missing_events", 1_000),
];

/// The same with changes of a map's definition.
pub(crate) const ALTERATIONS: [(&str, u64); 4] =
    [("alterations", 500), ("outdated_writes", 2_000), ("compacted_rows", 20_000), ("redefined_rows", 5_000)];

/// The same in a map with context.
const CONTEXT: [(&str, u64); 23] = [
    ("promotions", 250),
    ("handed_over", 400),
    ("fills", 1_000),
    ("lost", 8),
    ("from_record", 1_000),
    ("payments", 80_000),
    ("feature_reads", 8_000),
    ("labels", 20_000),
    ("lookups", 70_000),
    ("promised_logins", 30_000),
    ("replayed_logins", 15_000),
    ("missed_reads", 4_000),
    ("promised", 1_500_000),
    ("promised_added", 300_000),
    ("reversals", 2_000),
    ("replayed_events", 500_000),
    ("recomputed", 5_000),
    ("rebuilt_states", 2_000),
    ("seeded", 25_000),
    ("early_replies", 6_000),
    ("events_after_reset", 2_000),
    ("rejected_when_full", 4_000),
    ("drained_when_full", 1_000),
];

/// The same with connectors. The first is for runs without disks, and the last for those with disks.
const CONNECTORS: [(&str, u64); 21] = [
    ("reread_after_reset", 15_000),
    ("promotions", 250),
    ("handed_over", 300),
    ("fills", 1_000),
    ("ingested", 150_000),
    ("skipped_repeats", 4_000),
    ("stale_batches", 400),
    ("lost_source_replies", 80),
    ("overloaded_batches", 1_000),
    ("rejected_records", 2_000),
    ("undecodable_records", 2_000),
    ("swept_rows", 2_000),
    ("retried_letters", 500),
    ("gaps", 1),
    ("sink_changes", 250_000),
    ("sink_overruns", 150),
    ("sink_resumes", 600),
    ("outdated_commits", 20),
    ("fenced_commits", 20),
    ("doubtful_commits", 60),
    ("reread_after_recovery", 400),
];

/// The same with an origin that keeps changing.
pub(crate) const UPSTREAM: [(&str, u64); 10] = [
    ("promotions", 250),
    ("handed_over", 400),
    ("orders", 12_000),
    ("resyncs", 60),
    ("resynced_orders", 400),
    ("redeliveries", 300),
    ("expired", 3_000),
    ("equal_copies", 80_000),
    ("equal_context_copies", 15_000),
    ("missing_copies", 25_000),
];

/// The same where nodes have disks. The last three need a loss, which is not risked with `--rolling`.
pub(crate) const DURABLE: [(&str, u64); 13] = [
    ("purged_disks", 100),
    ("blackouts", 100),
    ("put_back", 15),
    ("yielded", 15),
    ("stale", 15),
    ("waived", 5),
    ("snapshots", 1_000),
    ("caught_up", 500),
    ("disk_reads", 100),
    ("handed_over", 300),
    ("recoveries", 50),
    ("set_back", 10),
    ("damaged", 10),
];

/// What happens so often that a few short seeds are sure to have it.
pub(crate) fn common() -> impl Iterator<Item = &'static str> {
    TABLE.into_iter().chain(LINKS).filter(|(_, least)| *least >= 150).map(|(name, _)| name)
}

/// What was reached of one of them.
#[derive(Serialize)]
pub(crate) struct Floor {
    name: &'static str,
    /// In a hundred seeds.
    least: u64,
    reached: u64,
}

impl Floor {
    pub(crate) fn is_missed(&self) -> bool {
        self.reached < self.least
    }

    pub(crate) fn say(&self) -> String {
        let Floor { name, least, reached } = self;
        format!("too little was reached: {reached} of {name} in a hundred seeds, and {least} is the floor")
    }
}

/// What these seeds, all of which count, have reached; nothing of too few.
pub(crate) fn reached(plan: &Plan, seen: &Seen, seeds: u64) -> Vec<Floor> {
    if seeds < FEWEST_SEEDS {
        return Vec::new();
    }
    let mut seen = seen.clone();
    let counts = seen.each();
    let count = |name: &str| counts.iter().find(|(of, _)| *of == name).map_or(0, |(_, count)| **count);
    let floor = |(name, least)| Floor { name, least, reached: count(name) * 100 / seeds };
    let table = match (plan.durable, plan.rolling) {
        _ if plan.backups => &BACKUPS[..],
        _ if plan.rollouts => &ROLLOUTS[..],
        _ if plan.upstream => &UPSTREAM[..],
        _ if plan.archive => &ARCHIVE[..],
        _ if plan.erasures => &ERASURES[..],
        _ if plan.alterations => &ALTERATIONS[..],
        _ if plan.processors => &PROCESSORS[..],
        (true, _) if plan.connectors => &CONNECTORS[1..],
        (false, _) if plan.connectors => &CONNECTORS[..CONNECTORS.len() - 1],
        (true, true) => &DURABLE[..DURABLE.len() - 3],
        (true, false) => &DURABLE,
        (false, true) => &ROLLING,
        (false, false) if plan.context => &CONTEXT,
        (false, false) => &TABLE,
    };
    table.iter().copied().chain(LINKS).map(floor).collect()
}
