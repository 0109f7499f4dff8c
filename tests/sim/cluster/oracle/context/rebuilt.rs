//! After a rebuild at rest, the live windows count exactly the stored rows, whatever was lost before (rule
//! 91). During the storm, the oracle of windows judges rebuilt states like any others.

use std::collections::BTreeMap;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_core::partition::Core;
use embergrid_types::{Key, KeyRef, SchemaId, Timestamp};

use super::{
    super::{Oracles, Verdict, ensure, replicas},
    Ledger,
    rows::since,
};
use crate::purchases::{SERIES, integer, value, weight};

impl Oracles {
    /// Checks the replicas of one partition.
    pub(crate) fn check_rebuilt(&self, cores: &[&Core]) -> Verdict {
        let Some(Ledger { enricher, .. }) = &self.context else { return Ok(()) };
        let stored = self
            .partitions
            .iter()
            .flat_map(|history| &history.timeline().rows)
            .filter(|((map, _), _)| *map == enricher.map);
        let rows = Vec::from_iter(
            stored.map(|(_, record)| RowRef::trusted(&enricher.schema, record.value()).unwrap()),
        );
        let times = rows.iter().flat_map(|row| [integer(*row, "time"), integer(*row, "is_fraud_at")]);
        let at = Timestamp(times.flatten().max().unwrap_or(0));

        for series in &SERIES {
            let Some(column) = enricher.schema.column(series.sum()) else { continue };
            let section = enricher.active().find(|section| section.columns().any(|of| of == column)).unwrap();

            let mut expected = BTreeMap::<Key, i64>::new();
            for row in rows
                .iter()
                .copied()
                .filter(|row| since(series, *row) <= Some(enricher.progress_of(*row).sent))
            {
                let is_event = !series.is_of_labels || value(row, "is_fraud") == Scalar::Bool(true);
                if !is_event {
                    continue;
                }
                let Some(entity) = integer(row, series.entity) else { continue };
                let key = Key::new(KeyRef::Bytes(entity.to_string().as_bytes()), None).unwrap();
                *expected.entry(key).or_default() += weight(row, series.entity).unwrap();
            }
            expected.retain(|entity, _| enricher.partition_of(entity) == cores[0].partition());

            for core in cores {
                let sums = replicas::rows(&core.reader(), section.table())?.into_iter().filter_map(|state| {
                    let features = section.read(Some(state.value()), at, SchemaId(u32::MAX), None).unwrap();
                    let sum = features.get(column).unwrap().as_f64().unwrap() as i64;
                    (sum != 0).then(|| (Key::from_packed(state.key()).unwrap(), sum))
                });
                let found = BTreeMap::from_iter(sums);
                ensure(found == expected, || {
                    format!("`{}` is rebuilt as {found:?}, not {expected:?}", series.sum())
                })?;
            }
        }
        Ok(())
    }
}
