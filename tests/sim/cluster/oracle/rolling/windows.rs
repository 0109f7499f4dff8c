//! Features by their definition: a list of payments is filtered and aggregated anew each time (rules 27 and 31).

use std::collections::BTreeSet;

use embergrid_base::row::RowRef;

use crate::payments::{Feature, LATENESS_MS, Payment, SMALL, STAGES, number};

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
    let tips: Vec<i64> = counted.iter().filter_map(|other| other.tip).collect();
    let mut numbers = tips.iter().map(|tip| *tip as f64);
    let (n, sum) = (tips.len() as f64, tips.iter().sum::<i64>() as f64);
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
        "distinct" => Some(tips.iter().collect::<BTreeSet<_>>().len() as f64),
        "unseen" => payment.tip.map(|tip| f64::from(!tips.contains(&tip))),
        other => panic!("no aggregate is called {other}"),
    }
}
