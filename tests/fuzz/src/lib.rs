//! What the targets share: the checks, what counts as a fault, and a mutator for protobuf.

#[cfg(feature = "connectors")]
#[path = "../checks/avro.rs"]
pub mod avro;
#[path = "../checks/documents.rs"]
pub mod documents;
#[path = "../checks/expressions.rs"]
pub mod expressions;
#[cfg(feature = "wire")]
#[path = "../checks/frames.rs"]
pub mod frames;
#[cfg(feature = "engine")]
#[path = "../checks/models.rs"]
pub mod models;
#[cfg(feature = "connectors")]
#[path = "../checks/parquet.rs"]
pub mod parquet;
#[cfg(feature = "net")]
#[path = "../checks/peers.rs"]
pub mod peers;
#[cfg(feature = "connectors")]
#[path = "../checks/pgoutput.rs"]
pub mod pgoutput;
pub mod protobuf;
#[cfg(feature = "connectors")]
#[path = "../checks/records.rs"]
pub mod records;
#[path = "../checks/rows.rs"]
pub mod rows;

use std::{alloc::System, panic, process};

use cap::Cap;

/// More memory than this is a fault: what the checks load is small.
#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, 1 << 30);

/// In whose files a panic is no fault of Embergrid's: a load or a run gives it back as an error.
const LIBRARIES: [&str; 3] = ["/burn-", "/ndarray-", "/matrixmultiply-"];

/// Ends the process at a panic, but for those inside of a tensor library.
///
/// It replaces libFuzzer's hook, which ends the process at every panic, also where it would be caught.
pub fn watch() {
    drop(panic::take_hook());
    panic::set_hook(Box::new(|panic| {
        let file = panic.location().map_or("", |location| location.file());
        if !LIBRARIES.iter().any(|name| file.contains(name)) {
            eprintln!("{panic}");
            process::abort();
        }
    }));
}
