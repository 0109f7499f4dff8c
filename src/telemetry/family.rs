//! Metric families: the series that share a name, found by their label values.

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
    /// Creates a series that has counted nothing yet.
    empty: fn() -> S,
    /// The key is the labels as a scrape shows them, such as `map="cards",kind="put"`.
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

    /// The series of these label values, in the order of the family's labels. It is created on first use.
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
            // If `wanted` has the same values twice, the second must not replace the series that was kept.
            if series.contains_key(&key) {
                continue;
            }
            let kept = before.remove(&key).unwrap_or_else(|| Arc::new((self.empty)()));
            series.insert(key, kept);
        }
    }

    /// Formats the labels with these values.
    fn key(&self, values: &[&str]) -> String {
        debug_assert_eq!(values.len(), self.labels.len(), "{}", self.name);

        let pairs: Vec<String> =
            self.labels.iter().zip(values).map(|(name, value)| pair(name, value)).collect();
        pairs.join(",")
    }

    /// Writes the family in the Prometheus text format. A family without series still has its two header
    /// lines.
    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "# HELP {} {}", self.name, self.help)?;
        writeln!(out, "# TYPE {} {}", self.name, S::TYPE)?;

        for (labels, series) in self.series.lock().iter() {
            series.write(out, self.name, labels)?;
        }
        Ok(())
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
