//! Basic types that all crates share: keys, ids, positions, time and error classes.
//!
//! They are a crate of their own so that the engine and the network, which need nothing from
//! `embergrid-base`, are not compiled again when that changes.

mod access_token;
mod backoff;
mod categories;
#[cfg(feature = "codec")]
pub mod codec;
mod count;
mod document;
mod error;
mod error_detail;
mod id;
mod key;
mod key_text;
mod label;
mod local_path;
mod name;
mod offset;
mod precedence;
mod query_mark;
mod rank;
mod removal;
mod resume;
mod sort;
mod text;
mod time;
mod time_unit;
pub mod topological;
mod transcode;

pub use access_token::AccessToken;
pub use backoff::Backoff;
pub use categories::{Categories, CategoryValues, TruncatedText};
pub use count::{count, counted};
pub use document::{Document, MAX_DOCUMENT_BYTES, check_expression_length, intended_key, read_toml};
pub use error::{CallError, Class, Error, Result, nearest};
pub use error_detail::ErrorDetail;
pub use id::{
    BindingId, CatalogVersion, ConnectorId, ConnectorsVersion, Digest, Epoch, Fingerprint, Generation,
    Incarnation, JobId, JobsVersion, JoinId, KeyUser, MapId, NodeId, PartitionId, PlacementVersion, Position,
    RequestId, RowVersion, SchemaId, Seq, SessionId, SplitId, SupervisorTerm,
};
pub use key::{Key, KeyError, KeyKind, KeyRef, MAX_KEY_BYTES, affinity_of, placement_hash};
pub use label::{canonical_label, class_number, is_same_class, label_words, named_class, positive_class};
pub use local_path::check_local_path;
pub use name::{MAX_NAME_CHARS, check_name, unversioned};
pub use offset::Offset;
pub use precedence::Precedence;
pub use query_mark::QUERY_MARK;
pub use rank::{BatchRank, WindowKey};
pub use removal::RemovalCause;
pub use resume::ResumeToken;
pub use sort::{cold_sort_by, cold_sort_by_key, sorted_indices};
pub use text::{escape, from_hex, is_deceptive, shown_name, to_hex, visible};
pub use time::{Now, Timestamp, local_time, rough_duration};
pub use time_unit::{TimeUnit, WrongUnit};
pub use transcode::toml_string;
