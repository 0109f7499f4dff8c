//! "An erased address is nowhere, and nothing else is lost" (rule 95). The oracle searches bytes, and knows
//! nothing of origins.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::{Change, Entry, View, WindowChange},
    store::Record,
};
use embergrid_types::{Generation, Key, KeyRef, MapId};

use super::{Verdict, ensure};
use crate::{
    grid,
    purchases::{integer, value},
    visits,
};

/// The name of a column, and its value.
pub(crate) type Entity = (&'static str, i64);

/// The visits, and the erasures that were asked for.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The card and the device of each committed visit, by id.
    pub(crate) visits: BTreeMap<i64, [Entity; 2]>,
    /// The visits that were committed when each erasure was asked for, by the id of its request.
    asked: Vec<(Entity, Vec<i64>)>,
    /// The erasures that are done, with the generations of the partitions then.
    pub(crate) done: BTreeMap<u64, Vec<Generation>>,
    /// Visits that were written again after their removal or their loss. No erasure answers for them.
    rewritten: BTreeSet<i64>,
    pub(crate) erased_copies: u64,
}

fn is_visits(view: &View, map: MapId) -> bool {
    view.maps.get(&map).is_some_and(|view| view.map.name == visits::MAP)
}

/// Whether an erasure or a recompute may make this change.
pub(super) fn is_of_job(view: &View, change: &Change) -> bool {
    matches!(change, Change::Window { change: WindowChange::Erase(_), .. })
        || matches!(change, Change::Remove { map, .. } | Change::Scored { map, .. } if is_visits(view, *map))
}

impl Ledger {
    /// Notes the request for an erasure, and returns its id.
    pub(crate) fn ask(&mut self, entity: Entity) -> u64 {
        let ids = self.visits.iter().filter(|(_, entities)| entities.contains(&entity)).map(|(id, _)| *id);
        self.asked.push((entity, ids.collect()));
        self.asked.len() as u64 - 1
    }

    /// An entry is committed for the first time.
    pub(crate) fn note(&mut self, view: &View, entry: &Entry) -> Verdict {
        // A row that moves between memory and the archive is still the same visit.
        let changes = entry
            .changes
            .iter()
            .filter(|change| !matches!(change, Change::Expire { .. } | Change::Recall { .. }));
        for (map, old, new) in changes.filter_map(Change::row).filter(|(map, ..)| is_visits(view, *map)) {
            let [old, new] =
                [old, new].map(|row| RowRef::trusted(grid::schema(view, map)?, row?.value()).ok());
            let row = old.or(new).unwrap();
            let id = integer(row, "amount").unwrap();
            let entities = ["card", "device"].map(|name| (name, integer(row, name).unwrap()));
            match (old, new) {
                (None, _) => self.rewritten.extend(self.visits.insert(id, entities).map(|_| id)),
                _ if entry.answered.is_some() => {}
                (_, None) => {
                    ensure(self.is_asked(entities), || format!("nobody has asked to erase {row:?}"))?
                }
                (Some(old), Some(new)) => self.check_copies(old, new)?,
            }
        }
        Ok(())
    }

    /// Whether somebody has asked to erase the card or the device of a visit.
    pub(super) fn may_erase(&self, id: i64) -> bool {
        self.visits.get(&id).is_some_and(|entities| self.is_asked(*entities))
    }

    /// The same for the packed key of a visit, which need not exist.
    pub(super) fn may_erase_key(&self, key: &[u8]) -> bool {
        let key = Key::from_packed(key).unwrap();
        let KeyRef::I64(id) = key.payload() else { panic!("{key} is no visit") };
        let card = str::from_utf8(key.affinity().unwrap()).unwrap().parse().unwrap();
        self.may_erase(id) || self.asked.iter().any(|(entity, _)| *entity == ("card", card))
    }

    fn is_asked(&self, entities: [Entity; 2]) -> bool {
        self.asked.iter().any(|(entity, _)| entities.contains(entity))
    }

    /// A job makes a copy missing only if it came from an erased entity.
    fn check_copies(&mut self, old: RowRef<'_>, new: RowRef<'_>) -> Verdict {
        for name in ["card_first", "device_last", "shop_first", "fraud_last"] {
            let Some(copy) = value(old, name).as_str() else { continue };
            if !new.lacks(new.schema().column(name).unwrap()) {
                continue;
            }

            for id in visits::addresses_in(copy.as_bytes()) {
                self.erased_copies += 1;
                ensure(self.visits.get(&id).is_none_or(|entities| self.is_asked(*entities)), || {
                    format!("nobody has asked to erase `{name}` of {old:?}")
                })?;
            }
        }
        Ok(())
    }

    /// The visits that must be nowhere. A new generation may bring back what was erased before it.
    pub(crate) fn erased(&self, generations: &[Generation]) -> BTreeSet<i64> {
        let done = self.done.iter().filter(|(_, then)| *then == generations);
        done.flat_map(|(request, _)| &self.asked[*request as usize].1)
            .copied()
            .filter(|id| !self.rewritten.contains(id))
            .collect()
    }
}

/// A record of any table has none of the erased addresses.
pub(crate) fn check(erased: &BTreeSet<i64>, table: MapId, record: &Record) -> Verdict {
    let found = visits::addresses_in(record.value()).find(|id| erased.contains(id));
    found
        .map_or(Ok(()), |id| Err(format!("the erased address of visit {id} is in table {table}: {record:?}")))
}
