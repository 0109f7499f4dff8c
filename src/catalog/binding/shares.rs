//! Counts of how often a binding gives each outcome, each rule fires, and each label is set.
//!
//! A *binding* scores the rows of a map, and its rules decide an *outcome* such as `block`. A *label* is a
//! column whose value becomes known later, such as a chargeback.
//!
//! Drift detection compares the counts of recent writes with a reference. Unlike the histograms of features
//! and scores, these counts are small enough to store the reference in the catalog.

use std::{collections::BTreeMap, iter::Sum, sync::Arc};

use embergrid_api::report::drift::VariableKind;
use serde::{Deserialize, Serialize};

use crate::state::Catalog;

/// A share of rows, as a fraction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frequency {
    /// The rows that have an outcome, a rule or a label.
    pub hits: u64,
    /// The rows that could have had it. A new rule has fewer than an old one.
    pub rows: u64,
}

impl Frequency {
    /// Adds other rows.
    pub fn merge(&mut self, other: Frequency) {
        self.hits += other.hits;
        self.rows += other.rows;
    }
}

impl Sum for Frequency {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut sum = Frequency::default();
        for part in parts {
            sum.merge(part);
        }
        sum
    }
}

/// Frequencies by kind and name, so that they add up over the revisions of a binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareCounts(BTreeMap<VariableKind, BTreeMap<String, Frequency>>);

impl ShareCounts {
    /// Adds to one frequency.
    pub fn add(&mut self, kind: VariableKind, name: &str, frequency: Frequency) {
        self.0.entry(kind).or_default().entry(name.to_owned()).or_default().merge(frequency);
    }

    /// Adds to all frequencies.
    pub fn merge(&mut self, other: &ShareCounts) {
        for (kind, name, frequency) in other.iter() {
            self.add(kind, name, frequency);
        }
    }

    /// One frequency; without rows if it was never counted.
    pub fn get(&self, kind: VariableKind, name: &str) -> Frequency {
        self.0.get(&kind).and_then(|names| names.get(name)).copied().unwrap_or_default()
    }

    /// All frequencies, by kind and then by name.
    pub fn iter(&self) -> impl Iterator<Item = (VariableKind, &str, Frequency)> {
        self.0.iter().flat_map(|(kind, names)| {
            names.iter().map(|(name, frequency)| (*kind, name.as_str(), *frequency))
        })
    }

    /// The number of decided rows or, for a binding without rules, of those that may have a label.
    pub fn rows(&self) -> u64 {
        let rows = |kind| self.of_kind(kind).map(|(_, frequency)| frequency.rows).max();
        rows(VariableKind::Outcome).or_else(|| rows(VariableKind::Label)).unwrap_or_default()
    }

    /// The frequencies of one kind, by name.
    pub fn of_kind(&self, kind: VariableKind) -> impl Iterator<Item = (&str, Frequency)> {
        self.0.get(&kind).into_iter().flatten().map(|(name, frequency)| (name.as_str(), *frequency))
    }
}

impl Catalog {
    /// The shares that were set as the reference of a binding. They hold for all its revisions.
    pub fn reference_shares(&self, binding: &str) -> Option<&Arc<ShareCounts>> {
        self.stored.reference_shares.get(binding)
    }
}
