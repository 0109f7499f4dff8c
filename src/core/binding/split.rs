//! The traffic split of a canary: a sticky assignment of entities by their hash (protocol rule 80).

use embergrid_api::resource::rollout::Percent;
use embergrid_base::row::{Kind, RowRef, Scalar};
use embergrid_catalog::{Candidate, Map};
use embergrid_types::{Error, Key, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Assigns rows to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrafficSplit {
    /// Differs between candidates, so that each one is tried on other entities.
    pub seed: u64,
    percent: Percent,
    entity: Entity,
}

/// The value that names the entity of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entity {
    /// The affinity, or the key of a row without one.
    Affinity,
    Key,
    /// A column. A row in which it is null counts by its affinity.
    Column(usize),
}

impl TrafficSplit {
    /// The split of a candidate of this map; none in shadow.
    ///
    /// # Errors
    /// `invalid` or `not_found` if its column is not the key, or a written column of texts or integers that
    /// is no label.
    pub fn compile(candidate: &Candidate, map: &Map) -> Result<Option<TrafficSplit>> {
        let entity = candidate.by.as_deref().map_or(Ok(Entity::Affinity), |name| entity(map, name));
        let entity = entity.map_err(|error| error.within("the entity of the canary"))?;
        let seed = u64::from(candidate.binding.id.0) << 32 | u64::from(candidate.binding.revision);
        Ok((candidate.percent > Percent::ZERO).then_some(TrafficSplit {
            seed,
            percent: candidate.percent,
            entity,
        }))
    }

    /// Whether the candidate serves this row.
    pub fn includes(&self, key: &Key, row: RowRef<'_>) -> bool {
        let hash = |bytes: &[u8]| xxh3_64_with_seed(bytes, self.seed);
        let of_affinity = || hash(key.affinity().unwrap_or(key.packed()));
        self.percent.includes(match self.entity {
            Entity::Affinity => of_affinity(),
            Entity::Key => hash(key.packed()),
            Entity::Column(column) => match row.value(column) {
                Scalar::Str(text) => hash(text.as_bytes()),
                number => number.as_i64().map_or_else(of_affinity, |number| hash(&number.to_le_bytes())),
            },
        })
    }
}

fn entity(map: &Map, name: &str) -> Result<Entity> {
    let schema = map.schema().ok_or_else(|| Error::internal("a plain map has a binding"))?;
    if name == "__key" || map.key_name.as_deref() == Some(name) {
        return Ok(Entity::Key);
    }
    let at = schema.require(name)?;
    map.enrichment.check_not_label(schema, at)?;
    if at < schema.data_columns() && matches!(schema.columns()[at].kind, Kind::Str | Kind::I32 | Kind::I64) {
        return Ok(Entity::Column(at));
    }
    Err(Error::invalid(format!("the column `{name}` cannot name an entity"))
        .hint("choose a column of texts or integers that clients write, such as the id of a customer"))
}
