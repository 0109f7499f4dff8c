//! Replication of a partition's log: primary-backup, in the style of PacificA (Lin et al., 2008).
//!
//! The control group, a Raft group, decides which replicas hold a partition. Each such *configuration* has a
//! higher *epoch* than the one before. Within an epoch, the primary sends its entries to the other replicas
//! without consensus, in messages called *frames*. An entry commits when the whole *in-sync set* has it, so
//! any member of that set can take over. A new replica, a *learner*, joins the set once it has a complete
//! copy.
//!
//! - `env`: the configuration, the settings and the time under which a replica sends and accepts frames;
//! - `peers`: the primary's record of the other replicas;
//! - `phase`: whether the primary takes over, serves or hands over;
//! - `follow`: log replication, the side of backups and learners;
//! - `publish`: committed entries for subscribers;
//! - `lease`: the lease without which a primary does not serve;
//! - `fill`: the copy that a learner starts from;
//! - `anti_entropy`: comparison of checksums;
//! - `verification`: comparison of log positions after a start from disk.
//!
//! The steps of the protocol that commit entries or change a role build on these:
//!
//! - in [`primary`](super::primary): `send` (log replication, the primary's side), `membership` (joins and
//!   removals), `takeover` and `handover`;
//! - in [`core`](super::core): `role` (the transitions between roles), and `attached` (both sides while a
//!   link takes the place of frames).
//!
//! Architecture invariants:
//! - The log of an in-sync replica holds every committed entry, even if the replica does not know yet that it
//!   is committed. Equal positions mean equal logs up to there.
//! - An acknowledgement says "my log equals yours up to here", and no more. Entries that the primary of this
//!   epoch has not confirmed are neither acknowledged nor applied, though a replica that is promoted brings
//!   them along.
//! - A replica drops an entry only if the primary of a later epoch has another one at the same seq. Committed
//!   entries are never dropped.
//! - A new primary serves only when no lease of the previous one is left. Either it has waited for as long as
//!   it had granted one, or the previous primary had released its lease before it proposed the hand-over.
//! - All that a replica has learned from frames of one epoch is void in the next, unless the primary stays
//!   the same.

pub(super) mod anti_entropy;
pub(super) mod env;
pub(super) mod fill;
pub(super) mod follow;
pub(super) mod lease;
pub(super) mod peers;
pub(super) mod phase;
mod publish;
pub(super) mod verification;
