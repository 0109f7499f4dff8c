//! Metric families.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::Arc,
};

use parking_lot::Mutex;

use super::series::Series;

/// A metric family: the series with one name, distinguished by labels.
///
/// Look a series up once and keep the handle, because a lookup takes a lock.
#[derive(Debug)]
pub(super) struct Family<S> {
    name: &'static str,
    help: &'static str,
    labels: &'static [&'static str],
    empty: fn() -> S,
    series: Mutex<BTreeMap<String, Arc<S>>>,
}

impl<S: Series> Family<S> {
    /// Creates an empty family. `empty` creates each series.
    pub(super) fn new(
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
        empty: fn() -> S,
    ) -> Self {
        Family { name, help, labels, empty, series: Mutex::default() }
    }

    /// The series of these label values, in the order of the family's labels.
    pub(super) fn with(&self, values: &[&str]) -> Arc<S> {
        let key = self.key(values);
        Arc::clone(self.series.lock().entry(key).or_insert_with(|| Arc::new((self.empty)())))
    }

    /// Drops the series of these label values.
    pub(super) fn remove(&self, values: &[&str]) {
        self.series.lock().remove(&self.key(values));
    }

    /// Drops all series.
    pub(super) fn clear(&self) {
        self.series.lock().clear();
    }

    /// Keeps the series of these label values, creates those that are missing, and drops all others.
    pub(super) fn set_series(&self, wanted: &[Vec<&str>]) {
        let keys: Vec<String> = wanted.iter().map(|values| self.key(values)).collect();
        let mut series = self.series.lock();
        let mut before = std::mem::take(&mut *series);
        for key in keys {
            let kept = before.remove(&key);
            series.entry(key).or_insert_with(|| kept.unwrap_or_else(|| Arc::new((self.empty)())));
        }
    }

    fn key(&self, values: &[&str]) -> String {
        debug_assert_eq!(values.len(), self.labels.len(), "{}", self.name);
        let pairs: Vec<String> =
            self.labels.iter().zip(values).map(|(name, value)| pair(name, value)).collect();
        pairs.join(",")
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "# HELP {} {}", self.name, self.help)?;
        writeln!(out, "# TYPE {} {}", self.name, S::TYPE)?;
        self.series.lock().iter().try_for_each(|(labels, series)| series.write(out, self.name, labels))
    }
}

/// Formats `name="value"`, escaped for the Prometheus text format.
fn pair(name: &str, value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{name}=\"{value}\"")
}

#[cfg(test)]
mod tests {
    use super::{super::series::Counter, *};

    #[test]
    fn series_are_told_apart_and_labels_escaped() {
        let family: Family<Counter> = Family::new("embergrid_x", "Things.", &["map"], Counter::default);
        family.with(&["b"]).add(2);
        family.with(&["a\"\\\n"]).add(1);
        family.with(&["b"]).add(3);
        let mut out = String::new();
        family.write(&mut out).expect("a String");
        assert_eq!(
            out,
            "# HELP embergrid_x Things.\n# TYPE embergrid_x counter\n\
             embergrid_x{map=\"a\\\"\\\\\\n\"} 1\nembergrid_x{map=\"b\"} 5\n"
        );
    }
}
