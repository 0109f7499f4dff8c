//! Tests that the simulation is deterministic and that its card ledgers are correct.

use std::collections::HashMap;

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::Scalar;

use super::*;

#[test]
fn a_seed_is_a_stream() {
    let first: Vec<Payment> = Simulator::new(7).take(2_000).collect();
    assert_eq!(first, Simulator::new(7).take(2_000).collect::<Vec<_>>());
    assert_ne!(first, Simulator::new(8).take(2_000).collect::<Vec<_>>());
    assert!(first.iter().map(|payment| payment.id).eq(1..=2_000));
    assert!(first.is_sorted_by_key(|payment| payment.time));
}

/// Bundled golden samples and the numbers in the README come from this stream: it must not drift.
#[test]
fn the_stream_is_the_same_for_ever() {
    let mut text = Vec::new();
    Simulator::new(1).write_csv(1_000, &mut text).unwrap();
    assert_eq!(
        blake3::hash(&text).to_hex().as_str(),
        "90c36cdf87f56f8fea30590e8ab90ace78fd1e7ee485b935b9f0355183d1a4c8"
    );
}

#[test]
fn some_payments_are_fraud_of_every_scheme() {
    let payments: Vec<Payment> = Simulator::new(1).take(30_000).collect();
    let frauds: Vec<&Payment> = payments.iter().filter(|payment| payment.is_fraud).collect();
    let share = frauds.len() as f64 / payments.len() as f64;
    assert!((0.005..0.02).contains(&share), "{share}");
    let is_foreign = |payment: &Payment| payment.merchant_country != payment.home_country;
    assert!(frauds.iter().any(|payment| payment.device.is_none() && !is_foreign(payment)));
    assert!(frauds.iter().any(|payment| payment.device.is_none() && is_foreign(payment)));
    assert!(frauds.iter().any(|payment| payment.device.is_some() && payment.amount < 3.0));
    assert!(frauds.iter().any(|payment| payment.device.is_some() && payment.amount > 500.0));
}

#[test]
fn every_fraud_has_a_chargeback_after_a_varying_delay() {
    let mut delays = Vec::new();
    for (payment, chargeback) in Chargebacks::new(1, 100).take(10_000) {
        assert_eq!(chargeback.is_some(), payment.is_fraud);
        delays.extend(chargeback.map(|time| (time - payment.time) / DAY_MS));
    }
    delays.sort_unstable();
    assert_eq!(delays[0], 1);
    assert!((2..=3).contains(&delays[delays.len() / 2]), "{delays:?}");
    assert!((8..=41).contains(&delays[delays.len() - 1]), "{delays:?}");
}

#[test]
fn recent_chargebacks_of_a_merchant_predict_its_fraud() {
    let mut known: HashMap<i32, Vec<i64>> = HashMap::new();
    // Payments and frauds, at merchants without and with three chargebacks in the last week.
    let mut counts = [(0.0_f64, 0.0_f64); 2];
    for (payment, chargeback) in Chargebacks::new(1, 100).take(20_000) {
        let times = known.entry(payment.merchant).or_default();
        let week = payment.time - 7 * DAY_MS..payment.time;
        let is_suspect = times.iter().filter(|time| week.contains(*time)).count() >= 3;
        let (payments, frauds) = &mut counts[usize::from(is_suspect)];
        *payments += 1.0;
        *frauds += f64::from(u8::from(payment.is_fraud));
        times.extend(chargeback);
    }
    let [usual, suspect] = counts.map(|(payments, frauds)| frauds / payments);
    assert!(suspect > 5.0 * usual, "{counts:?}");
}

/// Builds a ledger with payments at these times, and a next payment at time 0.
fn ledger(times: impl IntoIterator<Item = i64>) -> (Ledger, Payment) {
    let mut ledger = Ledger::default();
    let payment = Payment { time: 0, ..Simulator::new(1).next().unwrap() };
    times.into_iter().for_each(|time| ledger.add(Payment { time, ..payment.clone() }));
    (ledger, payment)
}

/// Whether the exact features pass with one of them replaced.
fn allows((ledger, payment): &(Ledger, Payment), column: &str, value: Scalar<'static>) -> bool {
    let exact = ledger.features(payment);
    ledger.allows(payment, |name| if name == column { value } else { exact(name) })
}

#[test]
fn every_rolling_feature_of_the_schema_is_checked() {
    let text = include_str!("../../../cluster/payments.schema.toml");
    let schema = MapSpec::parse_file("payments.schema.toml", text).unwrap().schema.unwrap();
    let card = ledger([-2, -1]);
    let sent = card.1.columns().map(|(name, _)| name);
    for column in schema.columns() {
        let name = &*column.name;
        let is_feature = !sent.contains(&name)
            && !column.is_score
            && !name.starts_with("is_fraud")
            && !name.starts_with("__");
        assert_eq!(allows(&card, name, Scalar::I64(-1)), !is_feature, "{name}");
    }
}

#[test]
fn the_old_edge_may_be_coarse_by_one_step_and_only_beyond_64_payments() {
    for (within, allowed) in [(64, &[64][..]), (65, &[65, 66])] {
        let card = ledger((-within..0).chain([-HOUR_MS, -HOUR_MS - HOUR_MS / 48]));
        let counts: Vec<i64> =
            (60..70).filter(|count| allows(&card, "count_1h", Scalar::I64(*count))).collect();
        assert_eq!(counts, allowed);
    }
}

#[test]
fn a_late_payment_has_the_features_of_its_time_or_none() {
    assert!(allows(&ledger([-1, HOUR_MS]), "count_1h", Scalar::I64(1)));
    assert!(allows(&ledger([-1, HOUR_MS + 1]), "count_1h", Scalar::Null));
}
