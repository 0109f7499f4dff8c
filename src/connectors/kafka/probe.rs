//! The entry point through which the fuzz tests in `tests/fuzz` reach the Avro decoder, without a broker or a
//! schema registry.

use embergrid_core::partition::RecordOp;
use embergrid_types::{Key, Result};

use super::avro::Schema;
use crate::decode::{Decoder, Probe};

impl Probe {
    /// Decodes Avro data into a write. `schema` is the writer's schema, optionally followed by later versions
    /// of it, each after a zero byte.
    pub fn avro(&self, schema: &str, data: &[u8]) -> Result<(Key, RecordOp)> {
        let (writer, later) = schema.split_once('\0').unwrap_or((schema, ""));
        let mut schema = Schema::parse(&[writer.to_owned()])?;
        for version in later.split_terminator('\0') {
            schema.add_fields_of(&Schema::parse(&[version.to_owned()])?);
        }

        Decoder::new(&self.0)?
            .tree_writes(&Self::METADATA, schema.decode(data))
            .single()
            .and_then(Self::parts)
    }
}
