//! The demo's final check, which shows that the cluster has lost nothing and computed everything correctly.
//!
//! The simulation is deterministic, so the payments that were sent are generated again instead of being kept.
//! A new client reads their rows back, card by card. Their rolling features (aggregates over the card's
//! earlier payments) and their scores are recomputed outside the cluster and compared. Finally, the alerts
//! that the subscriber has received must be exactly the payments that were not approved.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use embergrid_api::report::reasons::StoredReasons;
use embergrid_base::row::{RowRef, Scalar};
use embergrid_client::{Map, Row};
use embergrid_engine::{Data, Format, Model, Options, Tensor};
use embergrid_types::{Error, Result};
use serde::Serialize;

use super::{
    alerts::Alerts,
    bundle,
    id_set::IdSet,
    stream::{MAX_PAYMENTS, Stream},
};
use crate::{
    clock::now,
    payments::{Inputs, Ledger, Payment, Simulator},
};

/// The target number of payments per batch. A batch always holds all payments of its cards.
const BATCH: usize = 1024;
/// A recomputed score may differ in the last digits, because sums are evaluated in a different order.
const TOLERANCE: f32 = 1e-6;
/// The time limit for stored rows to get their late scores, and the reasons that explain an alert. Both are
/// added after the write.
const SCORE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Proof {
    /// Acknowledged payments without a row, and rows that differ from the payment sent.
    pub(super) lost: u64,
    /// Rows with a rolling feature that does not match the card's earlier payments.
    pub(super) wrong_features: u64,
    /// Rows whose score differs from the model's output for their features.
    pub(super) wrong_scores: u64,
    /// The decisions of the simulated frauds.
    pub(super) frauds: Decisions,
    /// The decisions of the other payments.
    pub(super) honest: Decisions,
    /// Rows that were not approved, and have no reasons.
    unexplained: u64,
    /// Payments that the subscription delivered as alerts.
    pub(super) alerts: u64,
    /// Expected alerts that were not delivered.
    missed: u64,
    /// Alerts for payments that were approved.
    false_alarms: u64,
    /// Alerts that were delivered more than once.
    repeated: u64,
}

/// Counts of payments by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Decisions {
    pub(super) approved: u64,
    pub(super) reviewed: u64,
    pub(super) declined: u64,
}

impl Decisions {
    fn add(&mut self, row: RowRef<'_>) {
        match value(row, bundle::DECISION).as_str() {
            Some(bundle::APPROVE) => self.approved += 1,
            Some(bundle::DECLINE) => self.declined += 1,
            _ => self.reviewed += 1,
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.approved + self.reviewed + self.declined
    }
}

impl Proof {
    /// Compares all payments of some cards with their rows, and adds the expected alerts to `alerts`.
    fn compare(
        &mut self,
        sent: &[Payment],
        rows: &[Option<Row>],
        acknowledged: &IdSet,
        scorer: &Scorer,
        alerts: &IdSet,
    ) -> Result<()> {
        // A payment that was sent but never acknowledged may be stored or not.
        let mut stored = Vec::new();
        for (payment, row) in sent.iter().zip(rows) {
            match row {
                Some(row) => stored.push(Stored { payment, row: row.columns()? }),
                None if acknowledged.has(payment.id) => self.lost += 1,
                None => {}
            }
        }
        self.lost += stored.iter().filter(|one| !one.is_as_sent()).count() as u64;

        let cards = stored.chunk_by_mut(|a, b| a.payment.card == b.payment.card);
        self.wrong_features += cards.map(wrong_features).sum::<u64>();

        let inputs: Vec<_> =
            stored.iter().map(|one| one.payment.inputs(|name| value(one.row, name))).collect();
        for (Stored { payment, row }, expected) in stored.iter().zip(scorer.score(&inputs)?) {
            let score = value(*row, bundle::SCORE).as_f32();
            let is_right = score.is_some_and(|score| (score - expected).abs() <= TOLERANCE);
            if !is_right {
                self.wrong_scores += 1;
            }

            let decisions = if payment.is_fraud { &mut self.frauds } else { &mut self.honest };
            decisions.add(*row);

            if is_alert(*row) {
                if !is_explained(*row) {
                    self.unexplained += 1;
                }
                alerts.insert(payment.id);
            }
        }
        Ok(())
    }

    /// Fails if the check found any discrepancy.
    pub(super) fn verdict(&self) -> Result<()> {
        let Proof {
            lost,
            wrong_features,
            wrong_scores,
            alerts,
            missed,
            false_alarms,
            repeated,
            unexplained,
            ..
        } = self;
        if lost + wrong_features + wrong_scores + missed + false_alarms + repeated + unexplained == 0 {
            return Ok(());
        }
        Err(Error::internal(format!(
            "the check failed: {lost} payments lost, {wrong_features} with wrong features, {wrong_scores} \
             wrong scores, {unexplained} without reasons; {alerts} alerts received, {missed} missing, \
             {repeated} duplicated, {false_alarms} for approved payments"
        )))
    }
}

/// Reads back every payment, and checks the received alerts against the decisions. `payments` is the
/// simulation of `stream`, at its start.
pub(super) async fn prove(map: &Map, payments: Simulator, stream: &Stream, alerts: &Alerts) -> Result<Proof> {
    let mut proof = Proof::default();
    let expected = IdSet::below(MAX_PAYMENTS + 1);
    let scorer = Scorer::load()?;

    let mut cards = by_card(payments, &stream.sent);
    let mut batch = Vec::new();
    while let Some((_, payments)) = cards.pop_first() {
        batch.extend(payments);
        if batch.len() >= BATCH || cards.is_empty() {
            // Stop waiting once the check has failed.
            let timeout = if proof.verdict().is_ok() { SCORE_TIMEOUT } else { Duration::ZERO };
            let rows = read_back(map, &batch, timeout).await?;
            proof.compare(&batch, &rows, &stream.acknowledged, &scorer, &expected)?;
            batch.clear();
        }
    }

    alerts.settle(expected.count()).await;
    proof.alerts = alerts.seen.count();
    proof.repeated = alerts.repeated.load(Relaxed);
    for id in 1..=MAX_PAYMENTS.cast_signed() {
        match (expected.has(id), alerts.seen.has(id)) {
            (true, false) => proof.missed += 1,
            (false, true) => proof.false_alarms += 1,
            _ => {}
        }
    }
    Ok(proof)
}

/// Regenerates the sent payments, grouped by card.
fn by_card(payments: Simulator, sent: &IdSet) -> BTreeMap<String, Vec<Payment>> {
    let mut cards: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let payments = payments.filter(|payment| sent.has(payment.id));
    for payment in payments.take(sent.count() as usize) {
        cards.entry(payment.card.clone()).or_default().push(payment);
    }
    cards
}

/// Reads the rows of `payments`, and retries until all have their scores and reasons, or `timeout` has
/// elapsed.
async fn read_back(map: &Map, payments: &[Payment], timeout: Duration) -> Result<Vec<Option<Row>>> {
    let keys = payments.iter().map(Payment::key).collect::<Result<Vec<_>>>()?;
    let start = now();
    let is_incomplete = |row: &Row| {
        row.columns().is_ok_and(|row| {
            value(row, bundle::SCORE).is_null() || (is_alert(row) && value(row, bundle::WHY).is_null())
        })
    };

    loop {
        let rows = map.get_all_raw(&keys).await?.into_iter().collect::<Result<Vec<_>>>()?;
        if !rows.iter().flatten().any(is_incomplete) || start.elapsed() >= timeout {
            return Ok(rows);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn is_alert(row: RowRef<'_>) -> bool {
    value(row, bundle::DECISION) != Scalar::Str(bundle::APPROVE)
}

fn is_explained(row: RowRef<'_>) -> bool {
    let why = value(row, bundle::WHY).as_str().map(serde_json::from_str);
    matches!(why, Some(Ok(StoredReasons { error: None, .. })))
}

/// A payment and its row.
struct Stored<'a> {
    payment: &'a Payment,
    row: RowRef<'a>,
}

impl Stored<'_> {
    fn is_as_sent(&self) -> bool {
        self.payment.columns().iter().all(|(name, sent)| value(self.row, name) == *sent)
    }
}

/// Counts one card's rows that have a wrong feature. Retries reorder payments, so the rows are first sorted
/// by `__created`, the order in which the grid stored them.
fn wrong_features(card: &mut [Stored<'_>]) -> u64 {
    card.sort_by_cached_key(|one| {
        one.row.schema().column("__created").and_then(|column| one.row.i64(column))
    });

    // The ledger keeps the card's earlier payments, and checks a row's features against them.
    let mut ledger = Ledger::default();
    let mut wrong = 0;
    for &mut Stored { payment, row } in card {
        if !ledger.allows(payment, |name| value(row, name)) {
            wrong += 1;
        }
        ledger.add(payment.clone());
    }
    wrong
}

/// Reads a column by name; null if there is no such column.
pub(super) fn value<'a>(row: RowRef<'a>, name: &str) -> Scalar<'a> {
    row.schema().column(name).map_or(Scalar::Null, |column| row.value(column))
}

/// Runs the model directly, without a node or a binding.
pub(super) struct Scorer {
    model: Model,
}

impl Scorer {
    pub(super) fn load() -> Result<Self> {
        let model =
            Model::load(bundle::model(), Format::Xgboost, &Options::default()).map_err(Error::from)?;
        Ok(Scorer { model })
    }

    pub(super) fn score(&self, payments: &[Inputs<'_>]) -> Result<Vec<f32>> {
        let Some(first) = payments.first() else { return Ok(Vec::new()) };
        let data: Vec<f32> =
            payments.iter().flatten().map(|(_, input)| input.as_f32().unwrap_or(f32::NAN)).collect();
        let input = Tensor::f32([payments.len(), first.len()], data);

        let outputs = self.model.run(&[input.view()]).map_err(Error::from)?;
        match outputs.first().map(|tensor| &tensor.data) {
            Some(Data::F32(data)) => Ok(data.to_vec()),
            _ => Err(Error::internal("the payments model gives no f32 probabilities")),
        }
    }
}

#[cfg(test)]
mod tests {
    use embergrid_client::Client;

    use super::*;
    use crate::{
        demo::{live::Live, nodes::Nodes},
        output::Output,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn a_payment_without_an_acknowledgement_may_be_stored_or_not() {
        const SEED: u64 = 1;
        let nodes = Nodes::start(1, 0).await.unwrap();
        let map = bundle::deploy(&Client::connect(&nodes.addresses()).await.unwrap()).await.unwrap();
        let alerts = Alerts::listen(&map, Live::new(Output::new(true))).await.unwrap();
        let stream = Stream::new(map.clone(), Simulator::new(SEED));
        let description = map.description();
        let card = Simulator::new(SEED).next().unwrap().card;
        let payments: Vec<_> = Simulator::new(SEED).filter(|payment| payment.card == card).take(3).collect();
        for payment in &payments {
            stream.sent.insert(payment.id);
        }
        for payment in &payments[..2] {
            let row = payment.pack(description.require_schema().unwrap()).unwrap();
            map.put_raw(payment.key().unwrap(), row.into()).await.unwrap();
        }
        stream.acknowledged.insert(payments[1].id);
        prove(&map, Simulator::new(SEED), &stream, &alerts).await.unwrap().verdict().unwrap();

        stream.acknowledged.insert(payments[2].id);
        assert_eq!(prove(&map, Simulator::new(SEED), &stream, &alerts).await.unwrap().lost, 1);
    }
}
