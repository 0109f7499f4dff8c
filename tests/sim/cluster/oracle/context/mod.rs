//! "A row's context has what was acknowledged before it was sent, and each event at most once" (protocol
//! rules 59 to 68).
//!
//! The oracle takes events and customers from the rows in the logs of all partitions. It judges values at
//! three moments: when a partition answers a read, when a row commits or a dry run is answered, and in every
//! window state at the end of the run.

mod bursts;
mod logins;
mod lookups;
mod rebuilt;
mod replayed;
mod rows;
mod windows;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bursts::Bursts;
use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::{Change, Core, Entry, Outcome, View, WindowChange},
    store::Record,
};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::{Generation, Key, PartitionId, Position, RequestId, Seq};
use logins::Logins;
use lookups::Customers;
pub(super) use rebuilt::check_restored;
use replayed::Replays;
use windows::Events;

use super::{History, Oracles, Verdict, ensure, replicas};
use crate::{
    cluster::Seen,
    grid,
    purchases::{self, SERIES, integer},
};

/// The purchases, the customers and the logins of all partitions and generations.
pub(crate) struct Ledger {
    /// The latest catalog, whose schemas read all rows.
    view: Arc<View>,
    enricher: Arc<Enricher>,
    noted: BTreeSet<(PartitionId, Position)>,
    pub(crate) bursts: Bursts,
    events: Events,
    customers: Customers,
    logins: Logins,
    replays: Replays,
    /// The entry and the time of each purchase, by card.
    cards: BTreeMap<i64, Vec<(Position, i64)>>,
    pub(crate) seen: Seen,
}

impl Oracles {
    /// Follows the catalog. There is no ledger in a run without the map.
    pub(super) fn define_context(&mut self, view: &Arc<View>) {
        let map = view.maps.values().find(|map| map.map.name == purchases::MAP);
        let Some(enricher) = map.and_then(|map| map.enricher.clone()) else { return };

        let ledger = self.context.get_or_insert_with(|| Ledger {
            view: view.clone(),
            enricher: enricher.clone(),
            noted: BTreeSet::new(),
            bursts: Bursts::default(),
            events: Events::default(),
            customers: Customers::default(),
            logins: Logins::default(),
            replays: Replays::default(),
            cards: BTreeMap::new(),
            seen: Seen::default(),
        });
        ledger.view = view.clone();
        ledger.enricher = enricher;
    }

    /// A replica has committed an entry.
    pub(crate) fn note_context(&mut self, partition: PartitionId, entry: &Entry, now_us: u64) -> Verdict {
        let Some(ledger) = &mut self.context else { return Ok(()) };
        ledger.note(&self.partitions, partition, entry, now_us)
    }

    /// A partition begins a generation: empty, or with the entries of a recovered copy.
    pub(super) fn restart_context(&mut self, partition: PartitionId, now_us: u64) -> Verdict {
        let Some(ledger) = &mut self.context else { return Ok(()) };
        let timeline = self.partitions[usize::from(partition.0)].timeline();
        for entry in &timeline.entries {
            ledger.note(&self.partitions, partition, entry, now_us)?;
        }
        let map = grid::map_id(&ledger.view, purchases::CUSTOMERS);
        for key in
            ledger.customers.keys().into_iter().filter(|key| ledger.enricher.partition_of(key) == partition)
        {
            let amount = ledger.amount(timeline.rows.get(&(map, key.packed().to_vec())));
            ledger.customers.write(key, amount, now_us);
        }
        Ok(())
    }

    /// A partition answers a read: the customers and the labels that it shows are committed by now.
    pub(crate) fn check_values(&self, values: &[u8]) -> Verdict {
        let Some(ledger) = &self.context else { return Ok(()) };
        let row = RowRef::trusted(&ledger.enricher.schema, values).map_err(|error| error.to_string())?;
        ledger.customers.check_committed(integer(row, "customer_amount"))?;
        SERIES
            .iter()
            .filter(|series| series.is_of_labels)
            .try_for_each(|series| ledger.events.check_committed(series, row))
    }

    /// A primary of this generation replies to the request `id`. `is_early` says that it may not have waited
    /// for the delivery.
    pub(crate) fn note_reply(
        &mut self,
        id: Option<RequestId>,
        outcome: &Outcome,
        generation: impl FnOnce(PartitionId) -> Option<Generation>,
        is_early: bool,
        now_us: u64,
    ) -> Verdict {
        let Some((ledger, record)) = self.context.as_mut().zip(outcome.record.as_ref()) else {
            return Ok(());
        };
        if !outcome.applied {
            ledger.seen.feature_reads += 1;
            let enricher = ledger.enricher.clone();
            let row = RowRef::trusted(&enricher.schema, record.value()).unwrap();
            return ledger.check_read(&self.partitions, row, false).and_then(|()| rows::check_computed(row));
        }
        ledger.seen.early_replies += u64::from(is_early);
        let partition = ledger.enricher.partition_of(&Key::from_packed(record.key()).unwrap());
        let Some(generation) = generation(partition) else { return Ok(()) };
        let version = outcome.version.unwrap_or(record.row_version());

        // A repeat is answered with the version of an earlier write, and does not wait for the events of that
        // write.
        let timeline = self.partitions[usize::from(partition.0)].of(generation);
        let entry = timeline.and_then(|timeline| timeline.upto(Seq(version.0)).last());
        let writer = entry.and_then(|entry| entry.answered.as_ref()).map(|answered| answered.id);
        if writer == id && !is_early {
            ledger.events.acknowledge(partition, generation, version, now_us);
        }
        Ok(())
    }

    /// The events that are in outboxes, delivered or not.
    pub(crate) fn outbox_events(&self) -> u64 {
        let rows = self.partitions.iter().flat_map(|history| history.timeline().rows.keys());
        rows.filter(|(table, _)| table.is_outbox()).count() as u64
    }

    /// The replicas of a partition at rest: every window state has each committed event once.
    pub(crate) fn check_window_states(&self, partition: PartitionId, cores: &[&Core]) -> Verdict {
        let Some(Ledger { enricher, events, .. }) = &self.context else { return Ok(()) };
        let history = self.of(partition);
        // A partition that has been given no catalog since its reset has no tables.
        if history.timeline().entries.is_empty() {
            return Ok(());
        }
        replicas::check(
            history.timeline(),
            cores,
            &[enricher.map.outbox(), enricher.map.delivery_watermarks()],
        )?;
        rows::check_seeded(enricher, history)?;
        cores.iter().try_for_each(|core| events.check_window_states(&self.partitions, enricher, core))
    }
}

impl Ledger {
    fn note(
        &mut self,
        partitions: &[History],
        partition: PartitionId,
        entry: &Entry,
        now_us: u64,
    ) -> Verdict {
        if !self.noted.insert((partition, entry.position)) {
            return Ok(());
        }
        let enricher = self.enricher.clone();
        let customers = grid::map_id(&self.view, purchases::CUSTOMERS);
        let logins = grid::map_id(&self.view, crate::logins::MAP);
        let is_swap =
            |change: &&Change| matches!(change, Change::Window { change: WindowChange::Restore(_), .. });
        self.seen.rebuilt_states += entry.changes.iter().filter(is_swap).count() as u64;
        self.events.is_rebuilt = self.seen.rebuilt_states > 0;
        for (map, old, new) in entry.changes.iter().filter_map(Change::row) {
            let key = Key::from_packed(old.or(new).unwrap().key()).unwrap();
            if map == customers {
                self.customers.write(key, self.amount(new), now_us);
            } else if map == logins {
                let schema = self.view.maps[&logins].map.schema().unwrap();
                let login = new.ok_or("a login is removed")?;
                self.logins.note(partition, RowRef::trusted(schema, login.value()).unwrap(), now_us);
            } else if map == enricher.map.delivery_watermarks() {
                self.events.note_watermark(partition, entry.position, &key, old, new);
            } else if map == enricher.map {
                let [old, new] = [old, new]
                    .map(|record| Some(RowRef::trusted(&enricher.schema, record?.value()).unwrap()));
                let new = new.ok_or("a purchase is removed")?;
                let said = self.check_write(partitions, &key, entry, old, new);
                let said = said.and_then(|()| match old {
                    None => self.bursts.check_row(partitions, &enricher, new, now_us, &mut self.seen),
                    Some(_) => Ok(()),
                });
                said.map_err(|broken| {
                    format!("{broken}: {new:?}, entry {} of partition {partition}", entry.position)
                })?;
                self.replays.note_row(partition, &key, old, new, now_us);
                self.events.note_row(&enricher, partition, entry, old, new, &mut self.seen);
            }
        }
        Ok(())
    }

    fn amount(&self, customer: Option<&Record>) -> Option<i64> {
        let map = grid::map_id(&self.view, purchases::CUSTOMERS);
        customer.map(|record| grid::read(&self.view, map, record.value()).0)
    }

    fn check_write(
        &mut self,
        partitions: &[History],
        key: &Key,
        entry: &Entry,
        old: Option<RowRef<'_>>,
        new: RowRef<'_>,
    ) -> Verdict {
        rows::check_computed(new)?;
        rows::check_label(old, new)?;
        match old {
            Some(old) if entry.answered.is_none() => {
                let replay = self.replays.of_row(partitions, &self.enricher, key);
                self.seen.replayed_logins +=
                    self.logins.check_replayed(partitions, &self.enricher, [old, new], &replay)?;
                return self.replays.check(partitions, &self.enricher, key, [old, new], &mut self.seen);
            }
            Some(old) => return rows::check_kept(old, new),
            None if purchases::is_pending(new) => {
                return replayed::check_pending(new)
                    .and_then(|()| self.check_card(partitions, key, entry, new));
            }
            None => rows::check_decision(new)?,
        }
        self.seen.payments += 1;
        self.check_read(partitions, new, true)?;
        self.check_card(partitions, key, entry, new)
    }

    /// The own entity stays exact, though its events wait for reads.
    fn check_card(&mut self, partitions: &[History], key: &Key, entry: &Entry, new: RowRef<'_>) -> Verdict {
        let history = &partitions[usize::from(self.enricher.partition_of(key).0)];
        // A node that was paused may still commit an entry of a generation that was given up.
        let timeline = match history.of(entry.position.generation) {
            Some(given_up) if !history.timeline().is_here(entry.position) => given_up,
            _ => history.timeline(),
        };

        let card = self.cards.entry(integer(new, "card").unwrap()).or_default();
        let time = integer(new, "time").unwrap();
        let earlier = card.iter().filter(|(position, at)| *at <= time && timeline.is_here(*position)).count();
        card.push((entry.position, time));
        ensure(integer(new, "card_count") == Some(earlier as i64), || {
            format!("the card has {earlier} earlier purchases")
        })
    }

    /// The context of a row that has just been read.
    fn check_read(&mut self, partitions: &[History], row: RowRef<'_>, counts_announced: bool) -> Verdict {
        self.seen.missed_reads += rows::check_missed(&self.enricher, row)?;
        self.seen.lookups += self.customers.check_row(partitions, &self.enricher, row)?;
        self.seen.promised_logins += self.logins.check_row(partitions, row)?;
        for series in &SERIES {
            let most = |digit, committed| match counts_announced {
                true => self.bursts.most(partitions, series, row, digit, committed),
                false => committed,
            };
            let promised = self.events.check_row(partitions, series, row, most)?;
            self.seen.promised += promised;
            self.seen.promised_added += if series.is_added { promised } else { 0 };
        }
        Ok(())
    }
}
