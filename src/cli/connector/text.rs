//! Formats the status of connectors (sources and sinks) for `embergrid connector`.
//!
//! A dead letter is a record that a connector has given up. It is kept as a row of the map `NAME-dead`. A
//! split is one ordered sequence of a source's records, such as a topic partition or a file.

use embergrid_api::{
    admin::Retried,
    resource::{
        Json, Resource,
        connector::{ConnectorLag, ConnectorStatus},
    },
};
use embergrid_types::Result;

use crate::{
    figures::{bytes, count, duration, whole},
    table::Table,
};

/// A source or a sink, with its spec as JSON and its live status.
type Connector = Resource<Json, ConnectorStatus>;

/// Parses the JSON status of a resource as that of a connector.
pub(super) fn with_status(Resource { kind, name, spec, status }: Resource) -> Result<Connector> {
    Ok(Resource { kind, name, spec, status: status.parse()? })
}

/// A table, followed by all errors and warnings.
pub(super) fn list(connectors: &[Connector]) -> String {
    let mut table = Table::new(["NAME", "KIND", "STATE", "RECORDS/S", "LAG", "DEAD LETTERS", "NODES"]);
    let mut notes = Vec::new();
    for Connector { kind, name, status, .. } in connectors {
        table.row([
            name.clone(),
            kind.clone(),
            status.state.name().to_owned(),
            whole(status.records_per_second),
            lag(status.lag),
            dead_letters(status),
            status.nodes.join(","),
        ]);
        notes.extend(problems(status).map(|problem| format!("\n{name}: {problem}")));
    }
    format!("{table}{}", notes.concat())
}

/// The state of a connector, with its error and warnings.
pub(super) fn summary(Connector { kind, name, status, .. }: &Connector) -> String {
    let problems: Vec<String> = problems(status).map(|problem| format!("\n  {problem}")).collect();
    format!("{kind} {name}: {}{}", status.state.name(), problems.concat())
}

/// The summary, and a line for each figure.
pub(super) fn details(connector: &Connector) -> String {
    let status = &connector.status;
    let is_source = connector.kind == "source";
    // `repeats` are records that were read again and skipped, and `unmatched` are deletes and updates that
    // found no row. `differing` records disagreed with their stored event in a column that cannot change.
    // `overruns` counts the times that a sink fell behind the retained log.
    let figures = [
        ("nodes", (!status.nodes.is_empty()).then(|| status.nodes.join(", "))),
        (
            "records",
            Some(format!("{} ({} a second)", count(status.records), whole(status.records_per_second))),
        ),
        ("lag", Some(lag(status.lag))),
        ("retained WAL", status.lag.wal_bytes.map(bytes)),
        ("splits", is_source.then(|| status.splits.to_string())),
        ("repeats", is_source.then(|| count(status.repeats))),
        ("filtered", (status.filtered > 0).then(|| count(status.filtered))),
        ("unmatched", (status.unmatched > 0).then(|| count(status.unmatched))),
        ("queued labels", (status.queued > 0).then(|| count(status.queued))),
        (
            "ignored",
            (status.ignored > 0).then(|| format!("{} (deletes and truncations)", count(status.ignored))),
        ),
        ("differing", (status.differing > 0).then(|| count(status.differing))),
        ("overruns", (!is_source).then(|| count(status.overruns))),
        ("dead letters", Some(format!("{} in the map {}", dead_letters(status), status.dead_letter_map))),
    ];

    let lines = figures.into_iter().filter_map(|(label, value)| Some(format!("\n  {label:<14}{}", value?)));
    format!("{}{}", summary(connector), lines.collect::<String>())
}

/// The counts of a retry, and the next step for the letters that stay. A letter is *held*, and not sent
/// without `--force`, if it may be outdated.
pub(super) fn retried(name: &str, retried: &Retried) -> String {
    let [sent, filtered, failed, held] =
        [retried.sent, retried.filtered, retried.failed, retried.held].map(count);
    let mut lines = vec![format!(
        "dead letters of {name}: {sent} sent, {filtered} filtered, {failed} failed again, {held} held"
    )];

    // Newer events of the same entity were written while these letters waited, so their aggregates do not
    // count them.
    if retried.late > 0 {
        lines
            .push(format!("{} came after later events, which were served without them", count(retried.late)));
    }
    if retried.failed + retried.held > 0 {
        lines.push(format!("`embergrid map query {name}-dead --where true --columns error` shows why"));
    }
    if retried.held > 0 {
        lines.push(
            "held dead letters may be outdated: remove those that are, and send the others with `--force`"
                .to_owned(),
        );
    }
    lines.join("\n  ")
}

fn problems(status: &ConnectorStatus) -> impl Iterator<Item = String> {
    let error = status.error.iter().map(|error| format!("error: {error}"));
    error.chain(status.warnings.iter().map(|warning| format!("warning: {warning}")))
}

fn dead_letters(status: &ConnectorStatus) -> String {
    status.dead_letters.map_or_else(|| "-".to_owned(), count)
}

fn lag(lag: ConnectorLag) -> String {
    let records = lag.records.map(|records| format!("{} records", count(records)));
    let known: Vec<String> =
        [records, lag.bytes.map(bytes), lag.seconds.map(duration)].into_iter().flatten().collect();
    if known.is_empty() { "-".to_owned() } else { known.join(", ") }
}
