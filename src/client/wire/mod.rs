//! The wire format: the generated protobuf of `embergrid.v1`, and conversions to and from Embergrid's types.

mod error;
mod event;
mod frame;
mod identity;
mod ledger_file;
mod limits;
mod op;
mod parameters;
mod raw;
mod retrieval;
mod schema;
mod traceparent;
mod varint;
mod version_files;

/// The messages and services of `proto/embergrid/v1`, generated.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod v1 {
    tonic::include_proto!("embergrid.v1");
}

/// The Open Inference Protocol of `proto/inference`, generated.
#[cfg(feature = "inference")]
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod inference {
    tonic::include_proto!("inference");

    impl DataType {
        fn serialize_name<S: serde::Serializer>(number: &i32, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_str(DataType::try_from(*number).unwrap_or_default().as_str_name())
        }
    }
}

/// The descriptors of all services, for reflection.
pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("embergrid.v1");

pub use error::{NOT_EXECUTED, from_status, to_status};
pub use event::event_kind;
pub use frame::{ClientFrame, Element, Elements, Packed, ServerFrame, TAG};
pub use identity::check_cluster;
pub use ledger_file::LedgerFile;
pub use limits::{MAX_EXECUTE_BYTES, MAX_FRAME_BYTES, MAX_OUTSTANDING, MAX_STATEMENT_BYTES, is_bulk_call};
pub use op::OpRef;
pub use parameters::{decode_parameters, encode_parameters};
pub use raw::RawCodec;
pub use retrieval::{Caveats, Pairs, RetrievalPart, Retrieved};
pub(crate) use schema::{column, key_kind};
pub use schema::{present_schema, schema_chain};
pub use traceparent::TraceParent;
pub use varint::short_key;
pub use version_files::{MANIFEST_FILE, MODULE_FILE, file_pieces};
