//! The producers of operations: clients, sources and update jobs. Each checks its requests or batches, and
//! admits their operations to the [write path](super::write). The operations end in
//! [`issuers`](super::write::issuers).

mod client;
mod source;
mod update;
