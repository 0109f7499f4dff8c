//! Mutation testing: protocol faults that can be switched on one at a time, to check that the simulator
//! detects them.
//!
//! A mutant is one condition in the code of the rule that it breaks. Without the feature `mutants` that
//! condition is a constant and is compiled out; a node that is built with the feature does not start. With
//! it, `cargo sim --mutants` runs the simulator until each mutant is caught.

#[cfg(feature = "mutants")]
mod switch;

#[cfg(feature = "mutants")]
pub use switch::switch;

/// Whether this build contains the mutants. If so, nodes do not start.
pub const BUILT_IN: bool = cfg!(feature = "mutants");

/// Whether to check the invariants that take a scan of a whole state machine, which is too slow for a
/// development node. True in the build of `cargo sim`, unless a mutant is on: a mutant must be caught by the
/// simulator's oracles, not by these checks.
#[inline(always)]
pub fn checks_whole_state() -> bool {
    #[cfg(feature = "mutants")]
    return switch::is_off();
    #[cfg(not(feature = "mutants"))]
    false
}

/// Defines the mutants, and keeps the doc comment of each as its description.
macro_rules! mutants {
    ($($(#[doc = $says:literal])+ $name:ident,)+) => {
        /// A fault. Each says which rule of the protocol it breaks, and how.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[doc = $says])+ $name,)+
        }

        impl Mutant {
            /// All of them.
            #[cfg(feature = "mutants")]
            pub const ALL: &[Mutant] = &[$(Mutant::$name,)+];

            /// The rule, and how it is broken.
            #[cfg(feature = "mutants")]
            pub fn rule(self) -> &'static str {
                match self {
                    $(Mutant::$name => concat!($($says),+).trim_ascii(),)+
                }
            }
        }
    };
}

mutants! {
    // Configurations.
    /// Rule 1: a proposal takes effect in whatever epoch the partition is by then.
    ChangesAnyEpoch,
    /// Rule 1: frames from the primary of an earlier epoch are accepted.
    AcceptsStaleEpochs,
    /// Rule 2: while the admission of a replica is proposed, commits do not need it.
    CommitsWithoutJoiner,
    /// Rule 2: while the admission of a replica is proposed, leases do not need it.
    ServesWithoutJoiner,
    /// Rule 2: commits stop waiting for a backup as soon as its removal is proposed.
    RemovesAtProposal,
    /// Rules 2 and 18: a proposal without an outcome is treated as rejected.
    TakesSilenceForRejection,
    /// Rule 2: a learner is admitted although it lacks committed entries.
    AdmitsBehind,
    /// Rule 4: a removed replica stays eligible although commits resume.
    KeepsEligible,
    /// Rule 4: a removed replica becomes eligible although enough are left to commit.
    MakesAllEligible,
    /// Rules 6 and 22: a node that has restarted stays in sync, beside others.
    CountsRestarted,
    /// Rule 6: a partition whose last holder has restarted is not lost, but empty.
    LostIsEmpty,
    /// Rule 6: a partition whose last holder is silent is lost.
    SilentIsLost,

    // Promotion.
    /// Rule 5: a promoted backup serves before the lease that it granted has ended.
    ServesBeforeLeaseEnds,
    /// Rule 5: a promoted backup commits its tail before the lease that it granted has ended.
    CommitsBeforeLeaseEnds,
    /// Rule 5: a promoted backup drops its tail.
    DropsTail,
    /// Rule 5: a promoted backup treats its tail as committed.
    TrustsTail,
    /// Rule 5: a promoted backup serves before its tail is committed.
    ServesBeforeTail,
    /// Rule 5: a backup keeps its own entry where the new primary has another.
    KeepsOwnEntries,
    /// Rule 5: a backup assumes that its log matches the new primary's as far as it matched the old one's.
    RemembersMatch,
    /// Rules 5 and 18: after one hand-over, no later primary waits for leases.
    StaysHandedOver,
    /// Rule 21: a node that drains takes over though one that stays could.
    PromotesDraining,

    // Writing.
    /// Rule 7: operations are resolved over the committed rows alone.
    ResolvesOverCommitted,
    /// Rule 7: a rejection does not wait for the commit of what it read.
    RejectsAtOnce,
    /// Rule 7: a write that waits for its score does not lock its key.
    ScoresWithoutSlot,
    /// Rule 7: a row expires under a write that waits for its score.
    ExpiresBusyRows,
    /// Rule 8: a commit needs nobody's acknowledgement.
    CommitsAlone,
    /// Rule 8: a commit needs the acknowledgement of the quickest backup only.
    CommitsAtFirst,
    /// Rule 8: a commit does not need `min_in_sync` replicas.
    IgnoresMinInSync,
    /// Rule 8: a backup applies what it holds, committed or not.
    AppliesPrepared,
    /// Rule 9: a primary serves although its catalog is older than its log's.
    ServesUninformed,
    /// Rule 9: a primary with an outdated catalog cuts over to it.
    CutsBack,
    /// Rule 9: the catalog changes without an entry.
    CutsOverSilently,
    /// Rule 9: writes keep the scores that they waited for when another model takes over.
    KeepsScoresAtCutover,
    /// Rule 10: a score changes the row's version.
    ScoreChangesVersion,
    /// Rule 10: a score is stored although the row has changed meanwhile.
    ScoresAnotherRow,

    // Retries.
    /// Rule 11: a retry is not recognised while the first attempt is in progress.
    ForgetsUnderWay,
    /// Rule 11: answers below the watermark are dropped without recording the watermark.
    ForgetsWatermark,
    /// Rule 11: one answer more than the session has acknowledged is dropped.
    DropsAnswersEarly,
    /// Rule 11: an evicted session is forgotten, so its retries are executed again.
    ForgetsEvicted,
    /// Rule 85: an expiry also drops the answers that are within the window.
    ExpiresKeysEarly,
    /// Rule 85: a copy lacks the answers of idempotency keys.
    CopyLacksKeys,
    /// Rule 11: a retry gets another number.
    Renumbers,
    /// Rule 11: the session treats a temporary rejection as final.
    SettlesRejected,
    /// Rule 11: requests that were sent in a lost session are sent again in the next one.
    ResendsInNextSession,
    /// Rule 11: a block of session ids is granted twice.
    GrantsSessionsTwice,

    // Reading.
    /// Rule 13: the lease is checked before the read and not after it.
    ChecksLeaseBefore,
    /// Rule 13: a new primary is read before it has a lease.
    ReadsBeforeLease,
    /// Rule 13: the lease of one backup is enough.
    ServesByOneLease,
    /// Rule 14: a replica serves alone without a lease of the control leader's.
    ServesUngranted,
    /// Rule 14: a new control leader moves a sole replica at once.
    LeadsWithoutWaiting,
    /// Rule 14: a control leader grants without a quorum.
    GrantsUnconfirmed,
    /// Rule 14: a sole replica is moved before its grant is over.
    MovesBeforeGrantEnds,
    /// Rule 14: a sole replica is granted a lease while it is being moved.
    GrantsWhileMoving,
    /// Rule 15: a lease is measured from the arrival of the answer.
    LeasesFromAnswer,
    /// Rule 15: a grant lasts no longer than the lease.
    GrantsTooShort,

    // Links.
    /// Rule 86: a backup that adopts a configuration drops the entries that it has from a link.
    DropsTailAtDetach,
    /// Rule 87: an acknowledgement also counts for the partitions that it rejects.
    AcknowledgesDetached,
    /// Rule 87: the backups' worker goes on after a gap in a stream.
    IgnoresStreamGaps,
    /// Rule 88: a backup applies the entries that it has acknowledged, whatever the commit mark.
    AppliesBeyondMark,
    /// Rule 88: a partition that waits for another replica stays attached, and holds the commit mark back.
    HoldsMarkForEver,
    /// Rule 89: a backup that adopts a configuration does not reject its partition, so echoes go on renewing
    /// the lease.
    LeasesDetached,
    /// Rule 89: a backup does not record the lease that its link's echo grants.
    ForgetsLinkGrant,
    /// Rule 89: a link counts as alive for as long as its node does, even if the worker or the stream hangs.
    EchoesFromNode,
    /// Rule 89: attached replicas are not compared.
    ComparesOnlyDetached,
    /// Rule 89: attached replicas that are idle do not log their commit point.
    LogsCommitsOnlyDetached,

    // Moving.
    /// Rule 17: the copy overwrites rows that entries have written since, and checksums are not compared.
    CopyOverwrites,
    /// Rule 17: the copy restores rows that entries have removed since, and checksums are not compared.
    CopyRevives,
    /// Rule 17: a learner counts as filled when the copy has begun, and checksums are not compared.
    AdmitsUnfilled,
    /// Rule 17: answers kept for retries are not copied.
    CopyLacksAnswers,
    /// Rule 17: the watermarks of sessions are not copied.
    CopyLacksWatermarks,
    /// Rule 17: the record of ended sessions is not copied.
    CopyLacksEnded,
    /// Rule 18: the role is handed over before the tail is committed.
    HandsOverEarly,
    /// Rule 18: the role is handed over, and the lease kept.
    KeepsLease,
    /// Rule 18: requests that waited for a hand-over are rejected.
    RejectsAtHandOver,
    /// Rule 18: a forwarded request loses its id.
    ForwardsWithoutId,
    /// Rule 18: the result of an obsolete score request is accepted.
    TakesStaleScores,
    /// Rule 17: a move takes the last copy that should be there.
    DropsBeforeCopy,
    /// Failure detection: a node that was paused mistakes the pause for the silence of others.
    BlamesOthers,

    // Scores and time.
    /// Rule 57: a write that changes no input is scored again.
    RescoresEveryWrite,
    /// Rule 57: a write that changes an input keeps the score.
    KeepsStaleScores,
    /// Rule 102: a write keeps a later score, although the earlier one is computed again.
    KeepsLaterScores,
    /// Rule 102: a job replaces an earlier score, and leaves the later one.
    JobKeepsLaterScores,
    /// Rule 23: a row without its score is not marked.
    StoresUnmarked,
    /// Rule 23: a new primary does not look for missing flags.
    ForgetsDebts,
    /// Rule 24: a row expires although its time to live was renewed.
    ExpiresAnyway,
    /// Rule 24: the primary's clock hides rows, without an entry.
    HidesByClock,
    /// Rule 24: partition time follows the clock back.
    TimeGoesBack,
    /// Rule 24: a new primary does not look for rows that are due to expire.
    ForgetsExpiry,

    // Change streams.
    /// Rule 26: a token is accepted at any log position, even if entries after it are gone.
    SkipsWhatIsGone,
    /// Rule 26: a subscription that resumes receives events again.
    ResumesTooEarly,
    /// Rule 26: a message claims to cover entries that did not fit in it.
    SkipsWhatDoesNotFit,
    /// Rule 26: an overrun is not reported.
    HidesOverrun,
    /// Rule 26: changes are lost that come in while a snapshot is scanned.
    SnapshotLosesChanges,
    /// Rule 26: a row that stops matching the predicate is not reported.
    HidesLeaving,
    /// Rule 26: a heartbeat moves a subscriber past changes that it has yet to read.
    BookmarksUnreadChanges,
    /// Rule 26: a part that hears nothing from its primary is not opened again.
    KeepsSilentParts,

    // Rolling features.
    /// Rule 28: an overwrite is another event.
    CountsOverwrites,
    /// Rule 28: a write over a stored event changes its fixed columns.
    RewritesEvents,
    /// Rule 29: an event counts only those that are committed.
    CountsCommittedEvents,
    /// Rule 29: an admitted event is rejected when its score is late.
    RejectsAdmittedEvents,
    /// Rule 30: an event is appended when its scores come, before earlier ones of its entity.
    EventsOvertake,
    /// Rule 118: an event reads its features before the earlier ones of its entity are decided.
    ReadsBeforeDecisions,
    /// Rule 118: an event is folded as it was admitted, without its scores and decisions.
    FoldsUndecidedEvents,
    /// Rule 118: a job counts the scores that came after their events were stored.
    CountsLateScores,
    /// Rule 31: a sequence keeps only its newest events, and none of those that a late event reads.
    SequencesIgnoreLateness,
    /// Rule 33: a window state is dropped though its entity is not idle.
    DropsActiveEntities,
    /// Rule 34: features that are added take effect at the primary without an entry.
    DefinesSilently,
    /// Rule 35: a learner folds events before it has their entity's window state.
    FoldsBeforeCopy,
    /// Rule 35: a learner folds events that a copied window state has already.
    FoldsTwice,
    /// Rule 36: a feature that was added is read before its backfill.
    ReadsBeforeBackfill,
    /// Rule 36: a rebuilt window state lacks the events since its rows were read.
    BackfillMissesEvents,

    // Durability.
    /// Rule 37: a primary commits what its own log does not have yet.
    CommitsUnlogged,
    /// Rule 37: a backup acknowledges what its log does not have yet.
    AcknowledgesUnlogged,
    /// Rule 37: entries after the commit point are applied at the start.
    AppliesRecoveredTail,
    /// Rule 38: a learner is admitted before its disk has the copy.
    AdmitsUnsaved,
    /// Rule 38: a snapshot counts before it is synced.
    CountsUnsyncedSnapshot,
    /// Rule 38: the log is deleted once a snapshot is begun.
    DeletesLogEarly,
    /// Rule 39: a node that starts leaves the in-sync set although its disk is complete.
    RestartIsDeparture,
    /// Rule 39: a replica counts as complete after a loss of power.
    TrustsUnsynced,
    /// Rule 39: damage in the log is taken for its end.
    IgnoresDamage,
    /// Rule 41: a recovery does not wait for holders that were removed for their silence.
    RecoversWithoutSilent,
    /// Rule 41: a recovery takes the oldest copy.
    RecoversOldest,
    /// Rule 42: a recovery goes on with the next seq.
    ReusesVersions,
    /// Rule 43: a learner gets only the entries that the primary has in memory.
    ShipsNoOlderLog,
    /// Rule 45: a log that ends before its watermark counts as complete.
    IgnoresWatermark,
    /// Rule 45: an old copy of a snapshot counts as the present one.
    TrustsOldSnapshot,
    /// Rule 46: a restarted replica serves without a comparison with the others.
    TrustsOwnDisk,
    /// Rule 46: an unverified primary does not wait for holders that were removed for their silence.
    VerifiesWithoutSilent,
    /// Rule 46: a backup stays eligible although it has restarted without entries that it had acknowledged.
    KeepsStaleBackup,

    // Nodes that come and go.
    /// Rule 48: the replicas of a node that restarts are copied elsewhere at once.
    CopiesDuringRestart,
    /// Rule 48: the cluster goes on waiting for a restart when a second node fails.
    WaitsAfterSecondFailure,
    /// Rule 48: a node stops for a restart though a partition cannot commit without it.
    RestartsBelowMinInSync,
    /// Rule 49: a node whose disk stays full or hangs stays in sync.
    KeepsFaultyDisk,

    // Bad network links.
    /// Rule 105: a control leader at one end of a bad link stays the leader.
    LeadsAcrossBadLink,
    /// Rule 106: no node is drained because of a bad link.
    IgnoresBadLinks,
    /// Rule 106: a node that is drained because of a bad link leaves the partitions of which it has the last
    /// copy.
    DrainsLastCopy,
    /// Rule 106: a partition gets a learner that its primary cannot reach.
    FillsAcrossBadLink,

    // Context.
    /// Rule 60: a read that is missed gives the values of an entity without events.
    ZeroForMissedRead,
    /// Rule 63: events are delivered before their entry commits.
    DeliversBeforeCommit,
    /// Rule 63: events are removed from the outbox without their acknowledgement.
    TrimsEarly,
    /// Rule 63: a delivery does not begin with the oldest event that is unacknowledged.
    DeliveriesOvertake,
    /// Rule 63: the reply to a write does not wait for the delivery of its events.
    RepliesBeforeDelivery,
    /// Rule 64: a delivery is acknowledged before its entry commits.
    AcknowledgesBeforeCommit,
    /// Rule 64: a delivery watermark holds only the seq of the last event.
    WatermarksWithoutGeneration,
    /// Rule 64: a fill does not copy the delivery watermarks.
    CopyLacksDeliveryWatermarks,
    /// Rule 64: of the events of one entity in one entry, only the first is folded.
    FoldsOneEventPerEntry,
    /// Rule 65: a delivery is admitted like a write, and so rejected at the memory limit.
    RejectsDeliveriesWhenFull,
    /// Rule 92: a read counts only the delivered events.
    IgnoresAnnouncedEvents,
    /// Rule 92: a read that arrives after the delivery of its event announces it again.
    AnnouncesAfterDelivery,
    /// Rule 92: the repeat of a read is answered again, and counts later events.
    RereadsOnRepeat,
    /// Rule 92: a retry at a new primary does not replace the announced event of its first attempt.
    KeepsVoidEvents,
    /// Rule 93: a read does not wait for its predecessors.
    IgnoresRanks,
    /// Rule 66: every write of a row with a true label counts that label.
    CountsLabelsTwice,
    /// Rule 66: a write that takes a label back sends no reversal.
    KeepsReversedLabels,
    /// Rule 67: the seed does not mark a row, so a repeated step sends its events again.
    SeedsTwice,
    /// Rule 67: a replay orders a label among the rows of its time, by its key.
    ReplaySortsLabelsByKey,
    /// Rule 67: a replay that has spilled its events leaves out those that are still in memory.
    ReplayLosesLastRun,
    /// Rule 67: a replay goes by event time, so a row counts the events and labels that became known after
    /// it.
    ReplaysByEventTime,
    /// Rule 67: a replay gives a row the value of a window that reaches back to an expired row.
    ReplayIgnoresHorizon,
    /// Rule 67: a replay that is no recompute fills in missed windows.
    ReplayFillsMissed,
    /// Rule 61: a lookup of another map's windows reads them as of now, and not at its row's event time.
    LookupIgnoresEventTime,
    /// Rule 67: a replay lets a row see the events of another map that became known at the same time.
    ReplayedLookupSeesTies,
    /// Rule 91: the journal of a rebuild lacks the events from other partitions.
    RebuildMissesDeliveries,
    /// Rule 91: a rebuild folds a journalled event although it has read it from its row.
    RebuildCountsTwice,
    /// Rule 91: a rebuild does not wait for the delivery of the events that it has read.
    RebuildOvertakesDeliveries,

    // Sources and sinks.
    /// Rule 70: a record is applied although it is at or below the watermark.
    AppliesRepeats,
    /// Rule 71: a record is appended when its scores come, before earlier ones of its batch.
    AppendsAsScored,
    /// Rule 71: a batch goes on after a record that is rejected.
    GoesOnAfterRejection,
    /// Rule 71: a batch is taken although its range begins above the watermark.
    IgnoresGaps,
    /// Rule 71: a batch with ranks runs beside another batch of its split.
    RunsSplitTwice,
    /// Rule 72: a reader stores its offset in the catalog, and the next one starts there.
    StartsFromCatalog,
    /// Rule 73: later records are sent while a dead letter is not committed.
    OvertakesDeadLetters,
    /// Rule 99: a merge passes on events while another split has unread records.
    OvertakesUnreadSplit,
    /// Rule 97: an upstream delete removes an event.
    SourceRemovesEvents,
    /// Rule 97: an update that finds no row is an event.
    UpdateInsertsEvent,
    /// Rule 97: a change that is delivered again sets the labels back.
    IgnoresLabelPosition,
    /// Rule 97: an event gets values that its own transaction has overwritten.
    SendsUncommittedVersions,
    /// Rule 98: a sweep removes rows without a source tag too.
    SweepsUnmarkedRows,
    /// Rule 98: the row of a rejected record keeps its old source tag.
    SweepsRejectedRows,
    /// Rule 98: an update drops the source tag of its row.
    UpdateDropsTag,
    /// Rule 100: a dead letter without a row is written, although its source may have removed that row.
    RetriesRemovedRows,
    /// Rule 100: a retried dead letter is written although its row has changed since it was judged.
    IgnoresRetryGuard,
    /// Rule 77: a sink commits to a table without comparing the checkpoint.
    CommitsWithoutCompare,
    /// Rule 77: a sink reads its checkpoint before it fences other tasks.
    ReadsBeforeFencing,

    // Reasons.
    /// Rule 79: a new primary does not look for the rows that are owed reasons.
    ForgetsOwedReasons,
    /// Rule 79: reasons are stored although the row was scored again after they were requested.
    ExplainsAnotherRow,
    /// Rule 79: the binding's present revision explains a row, not the one that has served it.
    PresentRevisionExplains,

    // Decisions.
    /// Rule 78: a rule that reads a missing value does not match, as if the value were an ordinary null.
    MissingIsFalse,
    /// Rule 78: a write that changes nothing that the binding reads is decided again.
    DecidesEveryWrite,
    /// Rule 78: a score that comes later changes the decision.
    LateScoreDecides,
    /// Rule 68: a computed column that reads a missing value is not missing.
    ComputedHidesMissing,
    /// Rule 78: every update job decides its rows again.
    JobDecidesAgain,

    // Rollouts.
    /// Rule 80: the score of the candidate is decided by the rules of the stable revision.
    MixesRevisions,
    /// Rule 80: each node assigns other entities to the candidate.
    CanaryDependsOnNode,
    /// Rule 81: the verdict of a former control leader takes effect although its step has ended, as by a
    /// rollback.
    TakesStaleVerdicts,
    /// Rule 81: a step advances after its hold, however few rows were compared.
    AdvancesWithoutRows,

    // Entry processors.
    /// Rule 82: a processor runs without the lock of its key.
    InvokesWithoutLock,
    /// Rule 83: an update job also visits the keys up to its position.
    IgnoresJobPosition,
    /// Rule 83: the position of an update job is stored at the end of a batch, not with each row.
    StoresJobPositionLater,
    /// Rule 90: a job does not come back to a row whose key a write has held.
    JobSkipsLockedRows,

    // Purges.
    /// Rule 96: a purge leaves the kept answers as they are.
    PurgeKeepsAnswers,
    /// Rule 96: a snapshot from before a purge counts as purged.
    PurgeKeepsSnapshots,
    /// Rule 96: a segment that was open at a crash counts as purged.
    PurgeSkipsRecoveredSegment,

    // Erasure.
    /// Rule 95: an erasure does not wait for the delivery of the events of the rows that it has removed.
    ErasesBeforeDelivery,
    /// Rule 95: an erasure does not wait for the writes that may have read an erased value.
    ErasesBeforeWrites,
    /// Rule 95: a job that has read rows before their erasure still stores its results.
    ReplaysErasedRows,

    // Latest maps.
    /// Rule 101: an event replaces the latest row of its entity, even if it is older.
    LatestTakesOlderEvents,
    /// Rule 101: a silent row is flagged again when it is due to expire.
    RepeatsSilence,

    // Backups.
    /// Rule 115: a sender trims events that their target has folded under a later catalog version.
    TrimsBeforeCutover,
    /// Rule 115: a backup leaves out the events that were on their way at its cut.
    BackupOmitsUndelivered,
    /// Rule 115: a row that is changed without a new version still counts as the row of the cut.
    CutMissesRewrites,

    // Archives.
    /// Rule 119: an archiver lets rows expire before it has committed their manifest.
    ReleasesBeforeCommit,
    /// Rule 119: a commit counts although its manifest is not the latest afterwards.
    TrustsCreatedManifest,
    /// Rule 119: the table of unarchived changes is read before the rows.
    ReadsChangesBeforeRows,
    /// Rule 119: a row is archived as a new event without a lookup, although it may repeat an archived one.
    ArchivesRepeats,
    /// Rule 119: a repeat that changes after it was archived takes the place of its original.
    ChangedRepeatReplacesOriginal,
    /// Rule 119: a row expires although it has changed since the archiver has read it.
    ExpiresChangedRows,
    /// Rule 119: a watermark still counts in a later generation of its partition.
    KeepsWatermarkAcrossGenerations,
    /// Rule 119: a sweep also deletes the files that were written for a later commit.
    SweepsUndecidedFiles,
    /// Rule 119: an erasure checks the files before the archive has the unarchived changes.
    ErasesArchiveBeforeFlush,

    // Recall.
    /// Rule 120: a label for a row in memory is applied at once, although earlier ones are queued.
    LabelOvertakesQueue,
    /// Rule 120: a row expires although labels wait for it.
    ExpiresAwaitedRows,
    /// Rule 120: a recall may start during an erasure.
    RecallsDuringErasure,

    // Time.
    /// Rule 55: a node trusts its own wall clock, even if the others disagree.
    TrustsOwnClock,
    /// Rule 55: a starting node trusts its own wall clock until it hears a majority.
    StartsByOwnClock,
}

impl Mutant {
    /// Whether this fault is switched on.
    #[cfg(not(feature = "mutants"))]
    #[inline(always)]
    pub const fn is_on(self) -> bool {
        false
    }

    /// Whether a mutant that corrupts copies is on. Checksums are then not compared, because they would mask
    /// the fault.
    pub fn spoils_copies() -> bool {
        [
            Mutant::CopyOverwrites,
            Mutant::CopyRevives,
            Mutant::CopyLacksDeliveryWatermarks,
            Mutant::AdmitsUnfilled,
            Mutant::FoldsBeforeCopy,
            Mutant::FoldsTwice,
        ]
        .into_iter()
        .any(Mutant::is_on)
    }
}
