//! Replication of a partition's log: primary-backup, with configurations set by the control group
//! (PacificA).
//!
//! - [`frame`]: the messages between replicas;
//! - `role`: the role of a replica, and its transitions;
//! - `takeover`, `handover`: a new primary begins, an old one hands its role over;
//! - `send`: log replication, the primary's side; `peers`: its record of the other replicas;
//! - `follow`: log replication, the side of backups and learners;
//! - `attached`: both sides while a link takes the place of these frames;
//! - `lease`: the lease without which a primary does not serve;
//! - `membership`: joins and removals that the primary proposes;
//! - `fill`: the copy that a learner starts from;
//! - `anti_entropy`: comparison of checksums;
//! - `verification`: comparison of positions after a start from disk.
//!
//! Architecture invariants:
//! - The log of an in-sync replica holds every committed entry, even if the replica knows it only as
//!   prepared. Equal positions mean equal logs up to there.
//! - An acknowledgement says "my log equals yours up to here", and no more. Entries that the primary of this
//!   epoch has not confirmed are neither acknowledged nor applied, though a replica that is promoted brings
//!   them along.
//! - A replica drops an entry only if the primary of a later epoch has another one at the same seq. Committed
//!   entries are never dropped.
//! - A new primary serves only when no lease of the previous one is left. Either it has waited for as long as
//!   it had granted one, or the previous primary had released its lease before it proposed the hand-over.
//! - What a replica has learned from frames of one epoch is void in the next, unless the same primary goes
//!   on.

mod anti_entropy;
mod attached;
mod fill;
mod follow;
mod frame;
mod handover;
mod lease;
mod membership;
mod peers;
mod role;
mod send;
mod takeover;
mod timing;
mod verification;

pub(super) use anti_entropy::{AntiEntropy, Comparison};
pub(crate) use attached::Attachment;
pub(super) use fill::Receiver;
use fill::Sender;
pub use fill::{FillKind, Part, Snapshot};
pub(super) use follow::{Follower, Learner};
pub use frame::{Body, Frame, Verdict};
pub(super) use lease::Lease;
pub(super) use membership::Membership;
pub use membership::Proposal;
pub(super) use peers::{PeerState, Peers};
pub use role::RoleKind;
pub(super) use role::{Role, not_primary};
pub(super) use send::Replication;
pub(super) use takeover::Phase;
pub use timing::Timing;
pub use verification::Standing;
pub(super) use verification::Survey;
