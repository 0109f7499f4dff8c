//! What a purchase shows by itself: missed sections (rule 60), its label (rule 66), its computed columns
//! (rule 68) and its decision (rule 78).

use std::collections::BTreeSet;

use embergrid_base::row::{RowRef, Scalar, enrichment::ContextStatus};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::SchemaId;

use super::super::{History, Verdict, ensure};
use crate::{
    logins,
    purchases::{SERIES, Series, integer, label_changes, value},
};

/// The schema that added a series; none before it has.
pub(super) fn since(series: &Series, row: RowRef<'_>) -> Option<SchemaId> {
    Some(row.schema().columns()[row.schema().column(series.sum())?].since())
}

/// A section with a key is null if and only if the row names it as missed. An added series is also null until
/// it is ready. Returns the number of names.
pub(super) fn check_missed(enricher: &Enricher, row: RowRef<'_>) -> Result<u64, String> {
    let is_null = |series: &Series| value(row, series.sum()).is_null();
    let mut null = BTreeSet::new();
    for series in SERIES.iter().filter(|series| !series.is_added) {
        null.extend((is_null(series) && integer(row, series.entity).is_some()).then_some(series.entity));
        let is_beside = |added: &&Series| {
            added.is_added && (added.entity, added.is_of_labels) == (series.entity, series.is_of_labels)
        };
        for added in SERIES.iter().filter(is_beside) {
            let is_ready = since(added, row).is_some_and(|since| since <= enricher.progress_of(row).filled);
            ensure(is_null(added) == (is_null(series) || !is_ready), || {
                format!("`{}` is not read with its section", added.sum())
            })?;
        }
    }
    null.extend(
        (value(row, "customer").is_null() && integer(row, "customer_id").is_some()).then_some("customer"),
    );
    null.extend(value(row, logins::LOOKUP).is_null().then_some(logins::LOOKUP));
    let named: BTreeSet<&str> = match enricher.status(row) {
        Some(ContextStatus::Served) => BTreeSet::new(),
        Some(ContextStatus::Missed(names)) => names.split(',').collect(),
        other => return Err(format!("a live row is {other:?}")),
    };
    ensure(null == named, || format!("the sections {null:?} are null, and {named:?} are missed"))?;
    Ok(named.len() as u64)
}

pub(super) fn check_computed(row: RowRef<'_>) -> Verdict {
    let counts = integer(row, "frauds_count").zip(integer(row, "sales_count").filter(|sales| *sales != 0));
    let rate = counts.map(|(frauds, sales)| frauds as f64 / sales as f64);
    let excess = integer(row, "amount").zip(integer(row, "customer_amount")).map(|(own, usual)| own - usual);
    ensure(value(row, "fraud_rate").as_f64() == rate && integer(row, "excess") == excess, || {
        format!("the computed columns are not {rate:?} and {excess:?}")
    })
}

/// Each change of a label adds a time, after that of its row and after the others. No write makes a label
/// null again.
pub(super) fn check_label(old: Option<RowRef<'_>>, new: RowRef<'_>) -> Verdict {
    let label = value(new, "is_fraud");
    let before = old.map(label_changes).unwrap_or_default();
    let after = label_changes(new);
    let is_dated = after.starts_with(&before)
        && (before.is_empty() || after.len() <= before.len() + 1)
        && (after.len() % 2 == 1) == (label == Scalar::Bool(true))
        && integer(new, "time").iter().chain(&after).is_sorted_by(|earlier, later| earlier < later)
        && integer(new, "is_fraud_at") == after.last().copied();
    ensure(is_dated, || "the label has the wrong time".into())?;
    ensure(!label.is_null() || old.is_none_or(|old| value(old, "is_fraud").is_null()), || {
        "the label is gone".into()
    })
}

/// A missed read gives the fallback, unless the other operand of the rule declines. Other nulls do not.
pub(super) fn check_decision(row: RowRef<'_>) -> Verdict {
    let is_excessive = (!value(row, "customer").is_null()).then(|| integer(row, "excess") > Some(300));
    let expected = match [is_excessive, integer(row, "frauds_count").map(|frauds| frauds > 1)] {
        [Some(true), _] | [_, Some(true)] => "decline",
        [None, _] | [_, None] => "review",
        _ => "approve",
    };
    ensure(value(row, "decision") == Scalar::Str(expected), || format!("the decision is not {expected}"))
}

/// A later write keeps the windows and the lookup. So does history that corrects a row, after its live repeat
/// has overtaken it, but the lookup of another customer is then missing (rule 59).
pub(super) fn check_kept(old: RowRef<'_>, new: RowRef<'_>) -> Verdict {
    // A computed column follows a correction.
    let is_context = |(name, _): &(&str, Scalar<'_>)| *name != "excess";
    let is_kept = old.features().filter(is_context).eq(new.features().filter(is_context));
    ensure(is_kept, || format!("a later write changes the context of {old:?}"))?;

    let has_other_customer = value(old, "customer_id") != value(new, "customer_id");
    ensure(!has_other_customer || new.lacks(new.schema().require("customer").unwrap()), || {
        format!("a correction keeps the lookup of {old:?}")
    })
}

/// Once the added series are ready, every row has been sent with them. A recovery may have undone that (rule
/// 64).
pub(super) fn check_seeded(enricher: &Enricher, history: &History) -> Verdict {
    let timeline = history.timeline();
    let rows =
        timeline.rows.iter().filter(|((map, _), _)| *map == enricher.map && !history.has_lost_entries());
    rows.map(|(_, record)| RowRef::trusted(&enricher.schema, record.value()).unwrap()).try_for_each(|row| {
        ensure(enricher.progress_of(row).sent >= enricher.progress.filled, || {
            format!("never seeded: {row:?}")
        })
    })
}
