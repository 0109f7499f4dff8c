//! Drift of stored rows, and references from them.
//!
//! The rows are scored again: their stored scores may be those of other versions.

use std::sync::Arc;

use futures_util::{TryStreamExt, stream::BoxStream};
use tokio::sync::OwnedMutexGuard;

use super::DriftSubject;
use crate::runtime::{
    grid::Grid,
    reference::{RowSample, Scored},
};
use embergrid_base::{
    report::drift::{DriftReference, DriftReport},
    row::Schema,
    types::{Error, Key, Result},
};
use embergrid_control::try_blocking;
use embergrid_core::{
    binding::Compiled,
    catalog::Command,
    drift::{DriftTraffic, Reference},
    store::Record,
};

type Pages = BoxStream<'static, Result<Vec<Record>>>;

impl Grid {
    /// Compares stored rows with the reference: all of them, or a uniform sample of up to 100,000.
    ///
    /// # Errors
    /// `conflict` without a reference of 1,000 rows.
    pub async fn stored_drift(&self, subject: &DriftSubject, pages: Pages) -> Result<DriftReport> {
        let baseline = subject.baseline(&self.inner.shared.models)?;
        let (sample, turn) = self.fill(&subject.binding, &subject.schema, pages).await?;
        let (subject, rows) = (subject.clone(), sample.offered());
        let compare = move |Scored { observations, .. }| {
            let weight = rows as f64 / observations.len().max(1) as f64;
            let traffic =
                DriftTraffic { summary: baseline.summarize(observations, weight), ..DriftTraffic::default() };
            Ok(subject.report(&baseline, &traffic, Vec::new()))
        };
        self.score_sample(sample, turn, compare).await
    }

    /// Makes stored rows the reference of a binding under its present model version. Explanations keep the version's own.
    ///
    /// # Errors
    /// `invalid` for fewer than 1,000 rows, or if the model takes none of them; `conflict` for a candidate that shares the
    /// stable revision's reference.
    pub async fn set_drift_reference(&self, subject: &DriftSubject, pages: Pages) -> Result<DriftReference> {
        let mut plan = Compiled::clone(&subject.binding);
        let (model, version) = (plan.model.name.to_string(), plan.model.version);
        if subject.is_candidate
            && self.catalog().binding(&plan.name)?.model() == Some((model.as_str(), version))
        {
            return Err(Error::conflict(format!(
                "the candidate shares the reference of the stable revision: both use {}",
                subject.model()
            ))
            .hint("set that of the stable revision, or promote the candidate first"));
        }
        // A later revision may store other outputs of this version.
        plan.outputs = Reference::outputs_of(self.catalog().model_version(&model, version)?);
        let (binding, map, plan) = (plan.name.to_string(), plan.map, Arc::new(plan));
        let (sample, turn) = self.fill(&plan, &subject.schema, pages).await?;
        sample.require_enough()?;
        let fit = move |scored: Scored| {
            scored.background.map(|_| Reference::fit(&plan, &scored.observations, None))
        };
        let fitted = self.score_sample(sample, turn, fit).await?;
        let reference = self.store_reference(&fitted).await?;
        self.propose(Command::SetReference { binding: binding.clone(), map, model, version, reference })
            .await?;
        Ok(DriftReference { binding, model: subject.model(), rows: fitted.rows as u64 })
    }

    /// Scores a sample and evaluates it, on a blocking thread.
    async fn score_sample<T: Send + 'static>(
        &self,
        sample: RowSample,
        turn: OwnedMutexGuard<()>,
        evaluate: impl FnOnce(Scored) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = self.inner.shared.clone();
        let work = move || {
            let _turn = turn;
            evaluate(sample.score(&shared)?)
        };
        try_blocking("failed to score the rows", work).await
    }

    /// Samples the rows of all pages. A node holds one such sample at a time, which bounds its memory and CPU time.
    async fn fill(
        &self,
        binding: &Arc<Compiled>,
        schema: &Arc<Schema>,
        mut pages: Pages,
    ) -> Result<(RowSample, OwnedMutexGuard<()>)> {
        let turn = self.inner.sampling.clone().lock_owned().await;
        let mut sample = RowSample::new(&self.inner.shared, binding.clone(), schema.clone());
        while let Some(page) = pages.try_next().await? {
            for record in page {
                sample.offer(Key::from_packed(record.key())?, record.value().to_vec())?;
            }
        }
        Ok((sample, turn))
    }
}
