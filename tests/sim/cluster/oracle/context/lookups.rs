//! A lookup sees every write that was committed before its row was sent, and none that is uncommitted (rule
//! 61).

use std::collections::BTreeMap;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::{Key, KeyRef};

use super::super::{History, Verdict, ensure, errors};
use crate::purchases::{integer, value};

/// The versions of each customer, oldest first: its amount, if it has a row, and when that was committed.
#[derive(Default)]
pub(super) struct Customers(BTreeMap<Key, Vec<(Option<i64>, u64)>>);

impl Customers {
    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn write(&mut self, key: Key, amount: Option<i64>, now_us: u64) {
        self.0.entry(key).or_insert_with(|| vec![(None, 0)]).push((amount, now_us));
    }

    pub(super) fn check_committed(&self, amount: Option<i64>) -> Verdict {
        let is_committed =
            || self.0.values().any(|versions| versions.iter().rev().any(|(of, _)| *of == amount));
        ensure(amount.is_none() || is_committed(), || {
            format!("a lookup reads {amount:?}, which is not committed")
        })
    }

    /// Returns the number of lookups that it has judged.
    pub(super) fn check_row(
        &self,
        partitions: &[History],
        enricher: &Enricher,
        row: RowRef<'_>,
    ) -> Result<u64, String> {
        let found = value(row, "customer");
        let amount = integer(row, "customer_amount");
        let customer_id = integer(row, "customer_id");
        let id = match customer_id {
            Some(id) if !found.is_null() => id,
            _ => {
                let expected = if customer_id.is_some() { Scalar::Null } else { Scalar::Bool(false) };
                ensure(found == expected && amount.is_none(), || "a customer that was not looked up".into())?;
                return Ok(0);
            }
        };
        ensure(found == Scalar::Bool(amount.is_some()), || "a customer is found and not found".into())?;

        let key = Key::new(KeyRef::I64(id), None).unwrap();
        let sent_us = integer(row, "sent_us").unwrap() as u64;
        let versions = self.0.get(&key).map_or(&[(None, 0)][..], Vec::as_slice);
        let oldest =
            match errors::may_be_stale(&partitions[usize::from(enricher.partition_of(&key).0)], sent_us) {
                true => 0,
                false => versions.partition_point(|(_, committed_us)| *committed_us < sent_us) - 1,
            };
        let possible = &versions[oldest..];
        ensure(possible.iter().any(|(of, _)| *of == amount), || {
            format!("a lookup gives {amount:?}, and not one of {possible:?}")
        })?;
        Ok(1)
    }
}
