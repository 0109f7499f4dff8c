//! Settings of the storage.

use embergrid_catalog::Durability;
use embergrid_types::NodeId;

/// Settings of the storage, and the node that owns it.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node.
    pub node: NodeId,
    /// Changes when the machine restarts, and so loses what was not synced. None if the system does not tell.
    pub boot: Option<String>,
    /// When entries may be acknowledged.
    pub durability: Durability,
    /// The length at which a segment is sealed.
    pub segment_bytes: u64,
    /// The log that recovery has to read may grow to this, or to twice the snapshots, before they are
    /// renewed.
    pub recovery_bytes: u64,
    /// The retention of older segments for subscriptions, in milliseconds.
    pub retain_ms: i64,
    /// They are deleted sooner while the log is longer than this.
    pub retain_bytes: u64,
    /// The time after its sealing for which a purge spares a segment, in milliseconds.
    pub purge_grace_ms: u64,
    /// Writes of rows are refused while less than this is free.
    pub reserve_bytes: u64,
}
