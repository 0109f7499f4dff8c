//! Avro, for `tests/fuzz`.

use super::avro::Schema;
use crate::decode::{Mapping, Probe};
use embergrid_base::types::{Key, Result};
use embergrid_core::partition::RecordOp;

impl Probe {
    /// Decodes Avro data by its writer's schema.
    pub fn avro(&self, schema: &str, data: &[u8]) -> Result<(Key, RecordOp)> {
        let schema = Schema::parse(&[schema.to_owned()])?;
        let fields = schema.decode(data)?;
        Mapping::new(&self.0)?.write(&Self::METADATA, &fields).map(Self::parts)
    }
}
