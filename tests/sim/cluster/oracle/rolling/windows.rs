//! Features by their definition: a list of payments is filtered and aggregated anew each time (rules 27 and
//! 31).

use std::collections::BTreeSet;

use embergrid_base::row::RowRef;

use crate::payments::{
    Feature, HALF_LIFE_MS, LATENESS_MS, N, NO_TIP, PAD, Payment, Q, SMALL, STAGES, number, of_digits,
};

/// The values of the features of one stage.
pub(super) type Values = Vec<Option<f64>>;

/// What a row holds.
pub(super) fn stored(stage: usize, row: RowRef<'_>) -> Values {
    STAGES[stage].iter().map(|feature| number(row, feature.name)).collect()
}

pub(super) fn nulls(stage: usize) -> Values {
    vec![None; STAGES[stage].len()]
}

/// What a payment gets after these others, which are in the order of admission.
pub(super) fn expected(stage: usize, earlier: &[Payment], payment: &Payment) -> Values {
    match is_too_late(earlier, payment) {
        true => nulls(stage),
        false => in_time(stage, earlier, payment),
    }
}

/// The features of a payment if none of these others makes it too late.
pub(super) fn in_time(stage: usize, earlier: &[Payment], payment: &Payment) -> Values {
    STAGES[stage].iter().map(|feature| value(feature, earlier, payment)).collect()
}

pub(super) fn is_too_late(earlier: &[Payment], payment: &Payment) -> bool {
    earlier.iter().any(|other| other.time - payment.time > LATENESS_MS)
}

/// The values of a payment without those whose windows reach back to `horizon`, the time of an expired row.
pub(super) fn complete(stage: usize, values: Values, payment: &Payment, horizon: Option<i64>) -> Values {
    let is_complete =
        |feature: &Feature| horizon.is_none_or(|expired| expired <= payment.time - feature.window_ms);
    values
        .into_iter()
        .zip(STAGES[stage])
        .map(|(value, feature)| if is_complete(feature) { value } else { None })
        .collect()
}

/// Equal but for rounding.
pub(super) fn agree(a: &Values, b: &Values) -> bool {
    a.iter().zip(b).all(|(a, b)| a.zip(*b).map_or(a == b, |(a, b)| (a - b).abs() < 1e-9))
}

fn value(feature: &Feature, earlier: &[Payment], payment: &Payment) -> Option<f64> {
    let in_window =
        earlier.iter().filter(|other| (0..feature.window_ms).contains(&(payment.time - other.time)));
    let mut counted: Vec<_> = in_window.filter(|other| other.amount < SMALL || !feature.only_small).collect();
    counted.sort_by_key(|other| other.time);
    let Some(aggregate) = feature.aggregate else { return Some(counted.len() as f64) };
    let values: Vec<i64> = counted.iter().filter_map(|other| other.value(feature.of)).collect();
    let mut numbers = values.iter().map(|value| *value as f64);
    let n = values.len() as f64;
    let sum = values.iter().sum::<i64>() as f64;
    match aggregate {
        "count" => Some(n),
        "sum" => Some(sum),
        "mean" => (n > 0.0).then(|| sum / n),
        "stddev" => {
            (n > 1.0).then(|| (numbers.map(|x| (x - sum / n).powi(2)).sum::<f64>() / (n - 1.0)).sqrt())
        }
        "min" => numbers.reduce(f64::min),
        "max" => numbers.reduce(f64::max),
        "first" => numbers.next(),
        "last" => numbers.next_back(),
        "distinct" => Some(values.iter().collect::<BTreeSet<_>>().len() as f64),
        "unseen" => payment.tip.map(|tip| f64::from(!values.contains(&tip))),
        "sequence" => (counted.len() >= N).then(|| padded_sequence(&counted)),
        "padded sequence" => Some(padded_sequence(&counted)),
        "decayed sum" => Some(decayed_sum(&counted, payment, |tip| tip)),
        "decayed mean" => (n > 0.0)
            .then(|| decayed_sum(&counted, payment, |tip| tip) / decayed_sum(&counted, payment, |_| 1.0)),
        "quantile" => quantile(values),
        other => panic!("no aggregate is called {other}"),
    }
}

fn padded_sequence(counted: &[&Payment]) -> f64 {
    let newest = &counted[counted.len().saturating_sub(N)..];
    let events = newest.iter().map(|other| [other.tip.unwrap_or(NO_TIP), other.amount % PAD]);
    of_digits(std::iter::repeat_n([PAD; 2], N - newest.len()).chain(events).flatten())
}

/// The sum of a term for each tip, weighted by its age at a payment.
fn decayed_sum(counted: &[&Payment], payment: &Payment, term: fn(f64) -> f64) -> f64 {
    let weight = |other: &Payment| 0.5_f64.powf((payment.time - other.time) as f64 / HALF_LIFE_MS as f64);
    counted.iter().filter_map(|other| Some(weight(other) * term(other.tip? as f64))).sum()
}

fn quantile(mut tips: Vec<i64>) -> Option<f64> {
    tips.sort_unstable();
    let rank = Q * tips.len().checked_sub(1)? as f64;
    let [lower, upper] = [rank.floor(), rank.ceil()].map(|rank| tips[rank as usize] as f64);
    Some(lower + (upper - lower) * rank.fract())
}
