//! The final check: a new client reads back every acknowledged payment, and its features and score are
//! recomputed offline.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{
    alerts::{Alerts, THRESHOLD},
    bundle,
    marks::Marks,
    stream::MAX_PAYMENTS,
};
use crate::{
    clock::now,
    payments::{History, Inputs, Payment, Simulator},
};
use embergrid_base::{
    row::{RowRef, Scalar},
    types::{Error, Result},
};
use embergrid_client::{Map, Row};
use embergrid_core::catalog::Manifest;
use embergrid_engine::{Data, Format, Model, Options, Tensor};

/// The target number of payments per batch. A batch always holds all payments of its cards.
const BATCH: usize = 1024;
/// A recomputed score may differ in the last digits, because sums are evaluated in a different order.
const TOLERANCE: f32 = 1e-6;
/// The time limit for rows that were stored unscored to get their scores.
const SCORE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Proof {
    /// Rows that are missing or differ from the payment sent.
    pub(super) lost: u64,
    /// Rows with a rolling feature that does not match the card's earlier payments.
    pub(super) wrong_features: u64,
    /// Rows whose score differs from the model's output for their features.
    pub(super) wrong_scores: u64,
    /// Payments that the subscription delivered as alerts.
    pub(super) alerts: u64,
    /// Expected alerts that were not delivered.
    missed: u64,
    /// Alerts for payments whose score is not above the threshold.
    false_alarms: u64,
    /// Alerts that were delivered more than once.
    repeated: u64,
}

impl Proof {
    /// Compares all payments of some cards with their rows, and adds the expected alerts to `alerts`.
    fn compare(
        &mut self,
        sent: &[Payment],
        rows: &[Option<Row>],
        scorer: &Scorer,
        alerts: &Marks,
    ) -> Result<()> {
        let mut stored = Vec::new();
        for (payment, row) in sent.iter().zip(rows) {
            stored.extend(row.as_ref().map(Row::columns).transpose()?.map(|row| Stored { payment, row }));
        }
        self.lost += (sent.len() - stored.iter().filter(|one| one.is_as_sent()).count()) as u64;
        let cards = stored.chunk_by_mut(|a, b| a.payment.card == b.payment.card);
        self.wrong_features += cards.map(wrong_features).sum::<u64>();
        let inputs: Vec<_> =
            stored.iter().map(|one| one.payment.inputs(|name| value(one.row, name))).collect();
        for (Stored { payment, row }, expected) in stored.iter().zip(scorer.score(&inputs)?) {
            let score = value(*row, bundle::SCORE).as_f32();
            let is_right = score.is_some_and(|score| (score - expected).abs() <= TOLERANCE);
            self.wrong_scores += u64::from(!is_right);
            if score.is_some_and(|score| f64::from(score) > THRESHOLD) {
                alerts.mark(payment.id);
            }
        }
        Ok(())
    }

    /// Fails if the check found any discrepancy.
    pub(super) fn verdict(&self) -> Result<()> {
        let Proof { lost, wrong_features, wrong_scores, alerts, missed, false_alarms, repeated } = self;
        if lost + wrong_features + wrong_scores + missed + false_alarms + repeated == 0 {
            return Ok(());
        }
        Err(Error::internal(format!(
            "the check failed: {lost} payments lost, {wrong_features} with wrong features, {wrong_scores} wrong scores; \
             {alerts} alerts received, {missed} missing, {repeated} duplicated, {false_alarms} for payments with a low score"
        )))
    }
}

/// Reads back every acknowledged payment, and checks the received alerts against the scores.
pub(super) async fn prove(map: &Map, seed: u64, acknowledged: &Marks, alerts: &Alerts) -> Result<Proof> {
    let mut proof = Proof::default();
    let expected = Marks::below(MAX_PAYMENTS + 1);
    let scorer = Scorer::load()?;
    let (mut cards, mut batch) = (by_card(seed, acknowledged), Vec::new());
    while let Some((_, payments)) = cards.pop_first() {
        batch.extend(payments);
        if batch.len() >= BATCH || cards.is_empty() {
            // One wrong score already fails the check, so stop waiting for more scores.
            let timeout = if proof.wrong_scores == 0 { SCORE_TIMEOUT } else { Duration::ZERO };
            let rows = read_back(map, &batch, timeout).await?;
            proof.compare(&batch, &rows, &scorer, &expected)?;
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

/// Regenerates the acknowledged payments from the seed, grouped by card.
fn by_card(seed: u64, acknowledged: &Marks) -> BTreeMap<String, Vec<Payment>> {
    let mut cards: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let payments = Simulator::new(seed).filter(|payment| acknowledged.has(payment.id));
    for payment in payments.take(acknowledged.count() as usize) {
        cards.entry(payment.card.clone()).or_default().push(payment);
    }
    cards
}

/// Reads the rows of `payments`, and retries until all have scores or `timeout` has elapsed.
async fn read_back(map: &Map, payments: &[Payment], timeout: Duration) -> Result<Vec<Option<Row>>> {
    let (keys, start) = (payments.iter().map(Payment::key).collect::<Result<Vec<_>>>()?, now());
    let is_unscored = |row: &Row| row.columns().is_ok_and(|row| value(row, bundle::SCORE) == Scalar::Null);
    loop {
        let rows = map.get_all_raw(&keys).await?.into_iter().collect::<Result<Vec<_>>>()?;
        if !rows.iter().flatten().any(is_unscored) || start.elapsed() >= timeout {
            return Ok(rows);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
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
/// by `__created`, their order of admission.
fn wrong_features(card: &mut [Stored<'_>]) -> u64 {
    card.sort_by_cached_key(|one| {
        one.row.schema().column("__created").and_then(|column| one.row.i64(column))
    });
    let (mut history, mut wrong) = (History::default(), 0);
    for &mut Stored { payment, row } in card {
        wrong += u64::from(!history.allows(payment, |name| value(row, name)));
        history.add(payment.clone());
    }
    wrong
}

/// Reads a column by name; null if there is no such column.
pub(super) fn value<'a>(row: RowRef<'a>, name: &str) -> Scalar<'a> {
    row.schema().column(name).map_or(Scalar::Null, |column| row.value(column))
}

/// Runs the model directly, without a node or a binding.
struct Scorer {
    model: Model,
    /// The index of the score's output, and of the element within that output.
    output: (usize, usize),
}

impl Scorer {
    fn load() -> Result<Self> {
        let model = Model::load(bundle::model(), Format::Onnx, &Options::default()).map_err(Error::from)?;
        let output = output(&model, &bundle::manifest()?)?;
        Ok(Scorer { model, output })
    }

    fn score(&self, payments: &[Inputs<'_>]) -> Result<Vec<f32>> {
        let Some(first) = payments.first() else { return Ok(Vec::new()) };
        let data: Vec<f32> =
            payments.iter().flatten().map(|(_, input)| input.as_f32().unwrap_or(f32::NAN)).collect();
        let input = Tensor::f32([payments.len(), first.len()], data);
        let outputs = self.model.run(&[input.view()]).map_err(Error::from)?;
        let (output, element) = self.output;
        match outputs.get(output).map(|tensor| &tensor.data) {
            Some(Data::F32(data)) => {
                let elements = data.len() / payments.len();
                Ok(data.chunks(elements.max(1)).filter_map(|row| row.get(element).copied()).collect())
            }
            _ => Err(Error::internal("the payments model gives no f32 probabilities")),
        }
    }
}

fn output(model: &Model, manifest: &Manifest) -> Result<(usize, usize)> {
    let (name, element) = bundle::OUTPUT;
    let found = model.outputs().iter().position(|port| port.name == name);
    let labels = manifest.outputs.iter().find(|output| output.name == name).map(|output| &output.labels);
    let element = labels.and_then(|labels| labels.iter().position(|label| label == element));
    found.zip(element).ok_or_else(|| Error::internal(format!("the payments model has no output `{name}`")))
}
