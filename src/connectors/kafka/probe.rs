//! Avro, for `tests/fuzz`.

use embergrid_core::partition::RecordOp;
use embergrid_types::{Key, Result};

use super::avro::Schema;
use crate::decode::{Decoder, Probe};

impl Probe {
    /// Decodes Avro data by its writer's schema, which later versions may follow, each after a zero byte.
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
