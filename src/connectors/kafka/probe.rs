//! Avro, for `tests/fuzz`.

use super::avro::Schema;
use crate::decode::{Decoder, Probe};
use embergrid_base::types::{Key, Result};
use embergrid_core::partition::RecordOp;

impl Probe {
    /// Decodes Avro data by its writer's schema.
    pub fn avro(&self, schema: &str, data: &[u8]) -> Result<(Key, RecordOp)> {
        let schema = Schema::parse(&[schema.to_owned()])?;
        Decoder::new(&self.0)?
            .tree_writes(&Self::METADATA, schema.decode(data))
            .single()
            .and_then(Self::parts)
    }
}
