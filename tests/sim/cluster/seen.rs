//! What a run came to: a run in which nothing goes wrong proves nothing.

use serde::Serialize;

/// Counts of one run, or of many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Seen {
    /// A hash of all that happened.
    pub(crate) trace: u64,
    /// Things that happened.
    pub(crate) steps: u64,
    /// Operations with a definite outcome.
    pub(crate) operations: u64,
    pub(crate) reads: u64,
    /// Operations of which nobody knows what became.
    pub(crate) given_up: u64,
    pub(crate) entries: u64,
    pub(crate) repeated: u64,
    /// Repetitions answered from what the first had left behind.
    pub(crate) from_record: u64,
    pub(crate) promotions: u64,
    /// Prepared entries that gave way to others.
    pub(crate) truncated: u64,
    pub(crate) fills: u64,
    pub(crate) removals: u64,
    pub(crate) lost: u64,
    pub(crate) elections: u64,
    pub(crate) restarts: u64,
    pub(crate) grants: u64,
    pub(crate) overruns: u64,
    pub(crate) events: u64,
    pub(crate) resumed: u64,
    /// The same, at another node than one that is to be stopped.
    pub(crate) resumed_after_drain: u64,
    /// Sessions of subscriptions that broke without their being told.
    pub(crate) unnoticed_breaks: u64,
    /// Reports to subscribers that a partition is unavailable.
    pub(crate) unavailable_notices: u64,
    pub(crate) scored_late: u64,
    pub(crate) expired: u64,
    /// Cards that were flagged as silent.
    pub(crate) silences: u64,
    pub(crate) unserved: u64,
    pub(crate) upgrades: u64,
    pub(crate) erased_addresses: u64,
    pub(crate) erased_copies: u64,
    /// Archivers that were started.
    pub(crate) archivers: u64,
    pub(crate) archived_images: u64,
    pub(crate) archive_scans: u64,
    /// Attempts to commit under a number that another archiver had used.
    pub(crate) outdated_manifests: u64,
    pub(crate) lost_store_answers: u64,
    pub(crate) repeats_after_expiry: u64,
    pub(crate) queued_labels: u64,
    pub(crate) recalled_rows: u64,
    pub(crate) recalled_labels: u64,
    /// Recalls of keys that had no event.
    pub(crate) missing_events: u64,
    /// Changes of a map's definition that were proposed.
    pub(crate) alterations: u64,
    /// Rows that were packed before a column was dropped or widened, and stored after it.
    pub(crate) outdated_writes: u64,
    pub(crate) compacted_rows: u64,
    /// Decided rows to which a backfill has given the new value of a feature that their rule reads.
    pub(crate) redefined_rows: u64,
    /// Backups that were completed and restored.
    pub(crate) backups: u64,
    /// Those during which a node or a link failed or a replica moved, and those with an unfinished job.
    pub(crate) disturbed_backups: u64,
    pub(crate) backups_amid_jobs: u64,
    /// Partitions that a backup began again at another replica.
    pub(crate) reread_partitions: u64,
    /// Backups that were given up, because no replica of some partition kept their cut.
    pub(crate) lost_cuts: u64,
    pub(crate) updated_rows: u64,
    pub(crate) rescored_rows: u64,
    pub(crate) updates_cut: u64,
    pub(crate) chained_rows: u64,
    pub(crate) canary_rows: u64,
    pub(crate) steps_passed: u64,
    pub(crate) steps_failed: u64,
    pub(crate) stale_verdicts: u64,
    pub(crate) sessions: u64,
    /// Sessions that a client thought it had and the cluster had not.
    pub(crate) renewed: u64,
    /// Streams that clients opened, and those that broke.
    pub(crate) streams: u64,
    pub(crate) broken: u64,
    /// Operations that one node passed on to another.
    pub(crate) relayed: u64,
    /// Primaries that gave their role to a backup.
    pub(crate) handed_over: u64,
    /// The same, while a node was down or stood still, or the network was not whole.
    pub(crate) handed_over_under_fault: u64,
    /// Leaders elected between a hand-over, or an admission, and its commit.
    pub(crate) elections_amid_moves: u64,
    /// Hand-overs and admissions of which whoever asked for them did not hear.
    pub(crate) outcomes_lost_of_moves: u64,
    /// Nodes that stood still between a look at a row and a look at the lease.
    pub(crate) stalled_reads: u64,
    /// Nodes that were cut off when their backups had been removed, or were about to be.
    pub(crate) stranded: u64,
    /// Silent holders that were heard once more while they were being replaced.
    pub(crate) glimpses: u64,
    /// Links that went down in a series.
    pub(crate) flaps: u64,
    /// Entries that have reached another replica by link, and those in frames that it lacked.
    pub(crate) entries_by_link: u64,
    pub(crate) entries_by_frame: u64,
    /// Runs in which links have carried more entries than frames have.
    pub(crate) mostly_by_link: u64,
    /// Entries that follow one of another partition on their link.
    pub(crate) entries_on_shared_link: u64,
    /// Entries on a link between nodes that differ in their number of workers.
    pub(crate) entries_on_uneven_link: u64,
    pub(crate) link_detaches: u64,
    pub(crate) link_rejections: u64,
    /// Reports of a broken stream.
    pub(crate) link_gaps: u64,
    /// Channels that have stalled, and then delivered everything.
    pub(crate) resumed_channels: u64,
    /// Requests that went with it.
    pub(crate) forwarded: u64,
    /// Replicas that were one too many.
    pub(crate) retired: u64,
    pub(crate) joined: u64,
    /// Nodes that were to be stopped, and those that nobody needed any more when they were.
    pub(crate) draining: u64,
    pub(crate) drained: u64,
    /// Restarts that the cluster waited for, and second nodes that crashed meanwhile.
    pub(crate) planned_restarts: u64,
    pub(crate) crashes_amid_restarts: u64,
    /// Events of a map with rolling features, and those that were too late to get any.
    pub(crate) payments: u64,
    pub(crate) too_late: u64,
    /// Events whose features have counted an earlier decline.
    pub(crate) after_declines: u64,
    /// Dry runs and reads of features.
    pub(crate) feature_reads: u64,
    /// Window states of idle entities that were dropped.
    pub(crate) idle_dropped: u64,
    /// Times that added features became ready in a partition, passes that were cut short, and rows that were
    /// filled.
    pub(crate) backfills: u64,
    pub(crate) backfills_cut: u64,
    pub(crate) backfilled: u64,
    /// Labels that turned true.
    pub(crate) labels: u64,
    /// Labels that were taken back.
    pub(crate) reversals: u64,
    /// Lookups that were judged.
    pub(crate) lookups: u64,
    /// Logins that a live lookup of windows had to count.
    pub(crate) promised_logins: u64,
    /// Logins that a replayed one had to count.
    pub(crate) replayed_logins: u64,
    /// Sections that rows name as missed.
    pub(crate) missed_reads: u64,
    /// Events that were promised to a row, and that it has counted.
    pub(crate) promised: u64,
    /// The same in series that were added during the run.
    pub(crate) promised_added: u64,
    /// Pairs of events with one time, of which one had to count the other.
    pub(crate) simultaneous: u64,
    /// Pairs of events in one batch that had to count in their order.
    pub(crate) ordered: u64,
    /// Events that a job has sent for such series.
    pub(crate) seeded: u64,
    /// Events that replayed rows had to count.
    pub(crate) replayed_events: u64,
    /// Served rows that a recompute has changed.
    pub(crate) recomputed: u64,
    /// Window states that a rebuild has swapped.
    pub(crate) rebuilt_states: u64,
    /// Replies that may not have waited for their delivery.
    pub(crate) early_replies: u64,
    /// Events of partitions in a later generation than their first.
    pub(crate) events_after_reset: u64,
    /// Writes that were rejected at the memory limit.
    pub(crate) rejected_when_full: u64,
    /// Events in outboxes when a storm ended with all nodes at that limit.
    pub(crate) drained_when_full: u64,
    /// Times that all nodes were down.
    pub(crate) blackouts: u64,
    /// Generations that began from the copy of a former holder.
    pub(crate) recoveries: u64,
    /// Starts that found a file damaged or missing.
    pub(crate) damaged: u64,
    /// Folders that were put back from a copy, and single files that were put back or cut short.
    pub(crate) put_back: u64,
    pub(crate) set_back: u64,
    /// Unverified primaries that gave way to a copy with more, and those that went on without a silent one.
    pub(crate) yielded: u64,
    pub(crate) waived: u64,
    /// Backups that were removed because their disks were behind.
    pub(crate) stale: u64,
    /// Nodes that left their partitions because their disks stayed full or hung.
    pub(crate) disk_faults: u64,
    /// Nodes that were drained because of a bad link, while other things went wrong too.
    pub(crate) link_drains_in_storm: u64,
    /// Links that stayed down until the cluster had got around them.
    pub(crate) outlasted_links: u64,
    /// Snapshots that were renewed.
    pub(crate) snapshots: u64,
    /// Learners that were sent only what they had missed.
    pub(crate) caught_up: u64,
    /// Reads of older entries from disk.
    pub(crate) disk_reads: u64,
    /// Searches of a disk whose node has reported a purge as done.
    pub(crate) purged_disks: u64,
    /// Records that readers know to be applied, and those that primaries skipped by their watermarks.
    pub(crate) ingested: u64,
    pub(crate) skipped_repeats: u64,
    /// Batches with records of a split that another node should read by then.
    pub(crate) stale_batches: u64,
    /// Replies to a source that the network lost, and batches that were rejected for overload.
    pub(crate) lost_source_replies: u64,
    pub(crate) overloaded_batches: u64,
    /// Dead letters of records that a partition rejected, and of those that could not be decoded.
    pub(crate) rejected_records: u64,
    pub(crate) undecodable_records: u64,
    /// Dead letters that a retry has written.
    pub(crate) retried_letters: u64,
    /// Rows that a resync has removed.
    pub(crate) swept_rows: u64,
    /// Snapshots of an origin, and the times that it has delivered transactions again.
    pub(crate) resyncs: u64,
    pub(crate) redeliveries: u64,
    /// Its events, and those of them that a snapshot has inserted.
    pub(crate) orders: u64,
    pub(crate) resynced_orders: u64,
    /// Copies that equal a served feature of the map's own entity, those that equal one of another entity,
    /// and missing ones.
    pub(crate) equal_copies: u64,
    pub(crate) equal_context_copies: u64,
    pub(crate) missing_copies: u64,
    /// Batches that found a gap.
    pub(crate) gaps: u64,
    /// Applied records that a new generation lacked.
    pub(crate) reread_after_reset: u64,
    pub(crate) reread_after_recovery: u64,
    /// Changes and overruns that targets committed, and sinks that resumed from a checkpoint.
    pub(crate) sink_changes: u64,
    pub(crate) sink_overruns: u64,
    pub(crate) sink_resumes: u64,
    /// Commits of stale tasks that a table rejected, and a topic.
    pub(crate) outdated_commits: u64,
    pub(crate) fenced_commits: u64,
    /// Commits that their tasks took for failed.
    pub(crate) doubtful_commits: u64,
}

impl Seen {
    pub(crate) fn add(&mut self, other: &Seen) {
        for ((_, sum), (_, count)) in self.each().into_iter().zip(other.clone().each()) {
            *sum += *count;
        }
    }

    /// All counts by name, without the trace.
    pub(crate) fn each(&mut self) -> [(&'static str, &mut u64); 150] {
        [
            ("steps", &mut self.steps),
            ("operations", &mut self.operations),
            ("reads", &mut self.reads),
            ("given_up", &mut self.given_up),
            ("entries", &mut self.entries),
            ("repeated", &mut self.repeated),
            ("from_record", &mut self.from_record),
            ("promotions", &mut self.promotions),
            ("truncated", &mut self.truncated),
            ("fills", &mut self.fills),
            ("removals", &mut self.removals),
            ("lost", &mut self.lost),
            ("elections", &mut self.elections),
            ("restarts", &mut self.restarts),
            ("grants", &mut self.grants),
            ("overruns", &mut self.overruns),
            ("events", &mut self.events),
            ("resumed", &mut self.resumed),
            ("unnoticed_breaks", &mut self.unnoticed_breaks),
            ("unavailable_notices", &mut self.unavailable_notices),
            ("resumed_after_drain", &mut self.resumed_after_drain),
            ("scored_late", &mut self.scored_late),
            ("expired", &mut self.expired),
            ("silences", &mut self.silences),
            ("unserved", &mut self.unserved),
            ("upgrades", &mut self.upgrades),
            ("erased_addresses", &mut self.erased_addresses),
            ("erased_copies", &mut self.erased_copies),
            ("archivers", &mut self.archivers),
            ("archived_images", &mut self.archived_images),
            ("archive_scans", &mut self.archive_scans),
            ("outdated_manifests", &mut self.outdated_manifests),
            ("lost_store_answers", &mut self.lost_store_answers),
            ("repeats_after_expiry", &mut self.repeats_after_expiry),
            ("queued_labels", &mut self.queued_labels),
            ("recalled_rows", &mut self.recalled_rows),
            ("recalled_labels", &mut self.recalled_labels),
            ("missing_events", &mut self.missing_events),
            ("alterations", &mut self.alterations),
            ("outdated_writes", &mut self.outdated_writes),
            ("compacted_rows", &mut self.compacted_rows),
            ("redefined_rows", &mut self.redefined_rows),
            ("backups", &mut self.backups),
            ("disturbed_backups", &mut self.disturbed_backups),
            ("backups_amid_jobs", &mut self.backups_amid_jobs),
            ("reread_partitions", &mut self.reread_partitions),
            ("lost_cuts", &mut self.lost_cuts),
            ("updated_rows", &mut self.updated_rows),
            ("rescored_rows", &mut self.rescored_rows),
            ("updates_cut", &mut self.updates_cut),
            ("chained_rows", &mut self.chained_rows),
            ("canary_rows", &mut self.canary_rows),
            ("steps_passed", &mut self.steps_passed),
            ("steps_failed", &mut self.steps_failed),
            ("stale_verdicts", &mut self.stale_verdicts),
            ("sessions", &mut self.sessions),
            ("renewed", &mut self.renewed),
            ("streams", &mut self.streams),
            ("broken", &mut self.broken),
            ("relayed", &mut self.relayed),
            ("handed_over", &mut self.handed_over),
            ("handed_over_under_fault", &mut self.handed_over_under_fault),
            ("elections_amid_moves", &mut self.elections_amid_moves),
            ("outcomes_lost_of_moves", &mut self.outcomes_lost_of_moves),
            ("stalled_reads", &mut self.stalled_reads),
            ("stranded", &mut self.stranded),
            ("glimpses", &mut self.glimpses),
            ("flaps", &mut self.flaps),
            ("entries_by_link", &mut self.entries_by_link),
            ("entries_by_frame", &mut self.entries_by_frame),
            ("mostly_by_link", &mut self.mostly_by_link),
            ("entries_on_shared_link", &mut self.entries_on_shared_link),
            ("entries_on_uneven_link", &mut self.entries_on_uneven_link),
            ("link_detaches", &mut self.link_detaches),
            ("link_rejections", &mut self.link_rejections),
            ("link_gaps", &mut self.link_gaps),
            ("resumed_channels", &mut self.resumed_channels),
            ("forwarded", &mut self.forwarded),
            ("retired", &mut self.retired),
            ("joined", &mut self.joined),
            ("draining", &mut self.draining),
            ("drained", &mut self.drained),
            ("planned_restarts", &mut self.planned_restarts),
            ("crashes_amid_restarts", &mut self.crashes_amid_restarts),
            ("payments", &mut self.payments),
            ("too_late", &mut self.too_late),
            ("after_declines", &mut self.after_declines),
            ("feature_reads", &mut self.feature_reads),
            ("idle_dropped", &mut self.idle_dropped),
            ("backfills", &mut self.backfills),
            ("backfills_cut", &mut self.backfills_cut),
            ("backfilled", &mut self.backfilled),
            ("labels", &mut self.labels),
            ("reversals", &mut self.reversals),
            ("lookups", &mut self.lookups),
            ("promised_logins", &mut self.promised_logins),
            ("replayed_logins", &mut self.replayed_logins),
            ("missed_reads", &mut self.missed_reads),
            ("promised", &mut self.promised),
            ("promised_added", &mut self.promised_added),
            ("simultaneous", &mut self.simultaneous),
            ("ordered", &mut self.ordered),
            ("seeded", &mut self.seeded),
            ("replayed_events", &mut self.replayed_events),
            ("recomputed", &mut self.recomputed),
            ("rebuilt_states", &mut self.rebuilt_states),
            ("early_replies", &mut self.early_replies),
            ("events_after_reset", &mut self.events_after_reset),
            ("rejected_when_full", &mut self.rejected_when_full),
            ("drained_when_full", &mut self.drained_when_full),
            ("blackouts", &mut self.blackouts),
            ("recoveries", &mut self.recoveries),
            ("damaged", &mut self.damaged),
            ("put_back", &mut self.put_back),
            ("set_back", &mut self.set_back),
            ("yielded", &mut self.yielded),
            ("waived", &mut self.waived),
            ("stale", &mut self.stale),
            ("disk_faults", &mut self.disk_faults),
            ("link_drains_in_storm", &mut self.link_drains_in_storm),
            ("outlasted_links", &mut self.outlasted_links),
            ("snapshots", &mut self.snapshots),
            ("caught_up", &mut self.caught_up),
            ("disk_reads", &mut self.disk_reads),
            ("purged_disks", &mut self.purged_disks),
            ("ingested", &mut self.ingested),
            ("skipped_repeats", &mut self.skipped_repeats),
            ("stale_batches", &mut self.stale_batches),
            ("lost_source_replies", &mut self.lost_source_replies),
            ("overloaded_batches", &mut self.overloaded_batches),
            ("swept_rows", &mut self.swept_rows),
            ("rejected_records", &mut self.rejected_records),
            ("undecodable_records", &mut self.undecodable_records),
            ("retried_letters", &mut self.retried_letters),
            ("resyncs", &mut self.resyncs),
            ("redeliveries", &mut self.redeliveries),
            ("orders", &mut self.orders),
            ("resynced_orders", &mut self.resynced_orders),
            ("equal_copies", &mut self.equal_copies),
            ("equal_context_copies", &mut self.equal_context_copies),
            ("missing_copies", &mut self.missing_copies),
            ("gaps", &mut self.gaps),
            ("reread_after_reset", &mut self.reread_after_reset),
            ("reread_after_recovery", &mut self.reread_after_recovery),
            ("sink_changes", &mut self.sink_changes),
            ("sink_overruns", &mut self.sink_overruns),
            ("sink_resumes", &mut self.sink_resumes),
            ("outdated_commits", &mut self.outdated_commits),
            ("fenced_commits", &mut self.fenced_commits),
            ("doubtful_commits", &mut self.doubtful_commits),
        ]
    }
}
