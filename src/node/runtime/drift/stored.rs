//! Scans stored rows for *drift*, a shift in the distribution of features, scores and decisions. The rows are
//! either compared with the reference data of a binding (which ties a model to a map), or become its new
//! reference.
//!
//! A sample of the rows is scored again, because their stored scores may be those of other model versions.
//! Their decisions count as they were served.

use std::sync::Arc;

use embergrid_api::report::drift::{DriftReference, DriftReport};
use embergrid_base::row::RowRef;
use embergrid_catalog::{Command, VersionReference};
use embergrid_control::try_blocking;
use embergrid_core::{
    binding::Compiled,
    drift::{MIN_ROWS, Reference, ShareTraffic, StoredShares},
    store::Record,
};
use embergrid_types::{Error, Key, Result};
use futures_util::{TryStreamExt, stream::BoxStream};
use tokio::sync::OwnedMutexGuard;

use super::{DriftSubject, subject::Observed};
use crate::runtime::{
    grid::Grid,
    reference::{RowSample, Scored},
};

type Pages = BoxStream<'static, Result<Vec<Record>>>;

/// The result of reading stored rows.
struct Scanned {
    /// The counts of all rows.
    shares: ShareTraffic,
    /// The rows for the model, if there is one.
    sample: Option<RowSample>,
    /// The node-wide lock that allows one sample at a time.
    scan_guard: OwnedMutexGuard<()>,
}

impl Grid {
    /// Compares stored rows with the reference. For features and scores it takes a uniform sample of up to
    /// 100,000.
    ///
    /// # Errors
    /// `conflict` without a reference of 1,000 rows, unless there are rules or labels to report on.
    pub async fn stored_drift(&self, subject: &DriftSubject, pages: Pages) -> Result<DriftReport> {
        let (baseline, warnings) = subject.optional_baseline(&self.inner.shared.models)?;
        let binding = if baseline.is_some() { subject.binding.clone() } else { None };
        let Scanned { shares, sample, scan_guard } = self.scan_for_drift(subject, binding, pages).await?;
        let mut observed = Observed { shares, ..Observed::default() };
        let (Some(baseline), Some(sample)) = (baseline, sample) else {
            return Ok(subject.report(None, &observed, warnings));
        };

        let subject = subject.clone();
        let rows = sample.offered();
        let compare = move |Scored { observations, .. }| {
            let weight = rows as f64 / observations.len().max(1) as f64;
            observed.variables.summary = baseline.summarize(observations, weight);
            Ok(subject.report(Some(&baseline), &observed, warnings))
        };
        self.score_sample(sample, scan_guard, compare).await
    }

    /// Makes stored rows the drift reference of a binding: of its outcomes, rules and labels, and of its
    /// present model version. Explanations go on using the reference rows that were deployed with the
    /// version.
    ///
    /// # Errors
    /// `invalid` for fewer than 1,000 rows, or if the model takes none of them; `conflict` for a candidate
    /// that shares the stable revision's reference.
    pub async fn set_drift_reference(&self, subject: &DriftSubject, pages: Pages) -> Result<DriftReference> {
        let needs_model = subject.binding.is_some() || subject.is_candidate;
        let plan = if needs_model { Some(self.reference_plan(subject)?) } else { None };
        let Scanned { shares, sample, scan_guard } =
            self.scan_for_drift(subject, plan.clone(), pages).await?;

        let mut rows = shares.present.rows();
        let mut histograms = None;
        if let Some((plan, sample)) = plan.zip(sample) {
            sample.require_enough()?;
            let model = plan.model.name.to_string();
            let version = plan.model.version;
            let fit = move |scored: Scored| {
                scored.background.map(|_| Reference::fit(&plan, &scored.observations, None))
            };
            let fitted = self.score_sample(sample, scan_guard, fit).await?;
            rows = fitted.rows as u64;
            histograms =
                Some(VersionReference { model, version, blob: self.store_reference(&fitted).await? });
        } else if rows < MIN_ROWS as u64 {
            return Err(Error::invalid(format!("a reference needs at least 1,000 decided rows, got {rows}"))
                .hint(
                    "select more rows; history has no decisions, and a periodic rule needs a `rule_column`",
                ));
        }

        let binding = subject.name.clone();
        let shares = subject.has_shares().then_some(shares.present);
        self.propose(Command::SetReference {
            binding: binding.clone(),
            map: subject.map,
            histograms,
            shares,
        })
        .await?;
        Ok(DriftReference { binding, model: subject.model(), rows })
    }

    /// The binding with all outputs of its model version, since a later revision may store other ones.
    fn reference_plan(&self, subject: &DriftSubject) -> Result<Arc<Compiled>> {
        let catalog = self.catalog();
        let binding = subject.require_model()?;
        let model = &*binding.model.name;
        let version = binding.model.version;
        if subject.is_candidate && catalog.binding(&subject.name)?.model() == Some((model, version)) {
            return Err(Error::conflict(format!(
                "the candidate shares the reference of the stable revision: both use {model}@{version}"
            ))
            .hint("set that of the stable revision, or promote the candidate first"));
        }

        let mut plan = Compiled::clone(binding);
        plan.outputs = Reference::outputs_of(catalog.model_version(model, version)?);
        Ok(Arc::new(plan))
    }

    /// Scores a sample and evaluates it, on a blocking thread.
    async fn score_sample<T: Send + 'static>(
        &self,
        sample: RowSample,
        scan_guard: OwnedMutexGuard<()>,
        evaluate: impl FnOnce(Scored) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = self.inner.shared.clone();
        let work = move || {
            let _scan_guard = scan_guard;
            evaluate(sample.score(&shared)?)
        };
        try_blocking("failed to score the rows", work).await
    }

    /// Counts and samples the rows of all pages. A node holds one such sample at a time, which bounds its
    /// memory and CPU time.
    async fn scan_for_drift(
        &self,
        subject: &DriftSubject,
        binding: Option<Arc<Compiled>>,
        mut pages: Pages,
    ) -> Result<Scanned> {
        let scan_guard = self.inner.sampling.clone().lock_owned().await;
        let mut sample =
            binding.map(|binding| RowSample::new(&self.inner.shared, binding, subject.schema.clone()));
        let mut shares = StoredShares::new(&subject.shares);

        while let Some(page) = pages.try_next().await? {
            add_page(page, subject, &mut shares, &mut sample)?;
        }
        Ok(Scanned { shares: shares.counts(), sample, scan_guard })
    }
}

/// Counts and samples the rows of one page. This is a synchronous function, so that its loop is optimised
/// with this crate, whichever crate polls the scan.
fn add_page(
    page: Vec<Record>,
    subject: &DriftSubject,
    shares: &mut StoredShares<'_>,
    sample: &mut Option<RowSample>,
) -> Result<()> {
    for record in page {
        shares.add(RowRef::trusted(&subject.schema, record.value())?);
        if let Some(sample) = sample {
            sample.offer(Key::from_packed(record.key())?, record.value().to_vec())?;
        }
    }
    Ok(())
}
