//! A cache of parsed SQL statements. An application that passes its values as parameters sends the same few
//! texts over and over.

use std::{collections::HashMap, sync::Arc};

use embergrid_definitions::expr::{Statement, compiled_bytes};
use embergrid_types::Result;
use parking_lot::Mutex;

/// The most memory of one generation, by [`compiled_bytes`].
const GENERATION_BYTES: usize = 2 << 20;
/// The longest text that is cached. A longer one probably has its values in it, and is unlikely to come
/// again.
const MAX_TEXT_BYTES: usize = 4 << 10;

/// The statements that a node has parsed lately.
#[derive(Clone, Default)]
pub(super) struct StatementCache(Arc<Mutex<Generations>>);

/// Approximate LRU: when the young generation is full, the old one is dropped with all that was not used
/// again.
#[derive(Default)]
struct Generations {
    young: HashMap<String, Arc<Statement>>,
    young_bytes: usize,
    old: HashMap<String, Arc<Statement>>,
}

impl StatementCache {
    /// Parses a statement, unless it is cached. Fails as [`Statement::parse`] does.
    pub(super) fn parse(&self, text: &str) -> Result<Arc<Statement>> {
        let old = {
            let mut cache = self.0.lock();
            if let Some(statement) = cache.young.get(text) {
                return Ok(statement.clone());
            }
            cache.old.remove(text)
        };

        let statement = match old {
            Some(statement) => statement,
            None => Arc::new(Statement::parse(text)?),
        };
        if text.len() <= MAX_TEXT_BYTES {
            self.insert(text, statement.clone());
        }
        Ok(statement)
    }

    fn insert(&self, text: &str, statement: Arc<Statement>) {
        let bytes = size_of::<Statement>() + compiled_bytes(text);

        // Declared before the guard, so that the old generation is freed after the lock is released.
        let _dropped;
        let mut cache = self.0.lock();
        if cache.young_bytes + bytes > GENERATION_BYTES {
            let young = std::mem::take(&mut cache.young);
            _dropped = std::mem::replace(&mut cache.old, young);
            cache.young_bytes = 0;
        }

        cache.young_bytes += bytes;
        cache.young.insert(text.to_owned(), statement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_in_use_outlasts_a_flood_of_others() {
        let cache = StatementCache::default();
        let usual = "SELECT * FROM m WHERE id = :id";
        let first = cache.parse(usual).unwrap();
        let unused = Arc::downgrade(&cache.parse("SELECT 1").unwrap());
        for number in 0..100 {
            cache.parse(&format!("SELECT {number} {}", " ".repeat(2_000))).unwrap();
            assert!(Arc::ptr_eq(&first, &cache.parse(usual).unwrap()));
        }
        assert!(unused.upgrade().is_none());
    }
}
