//! The subject of a drift report: one revision of a binding, and its reference.

use std::sync::Arc;

use crate::scoring::Models;
use embergrid_base::{
    report::drift::DriftReport,
    row::Schema,
    types::{Digest, Error, Result},
};
use embergrid_core::{
    binding::Compiled,
    catalog::Catalog,
    drift::{DriftBaseline, DriftTraffic, MIN_ROWS},
    partition::MapView,
};

/// The stable revision or the candidate of a binding that has a model.
#[derive(Clone, Debug)]
pub struct DriftSubject {
    pub(super) binding: Arc<Compiled>,
    /// The schema that it was compiled for.
    pub(super) schema: Arc<Schema>,
    pub(super) is_candidate: bool,
    pub(super) reference: Option<Digest>,
}

impl DriftSubject {
    /// Finds a binding of a map. Fails if it has no model, or lacks the candidate that is asked for.
    pub fn find(catalog: &Catalog, map: &MapView, name: &str, is_candidate: bool) -> Result<Self> {
        let view = match map.candidate.as_ref().filter(|candidate| *candidate.name == *name) {
            _ if !is_candidate => map,
            Some(candidate) => &*candidate.view,
            None => {
                return Err(Error::conflict(format!("the binding `{name}` has no candidate"))
                    .hint("ask for its stable revision"));
            }
        };
        let (binding, schema) =
            view.binding_named(name).cloned().zip(map.map.schema().cloned()).ok_or_else(|| {
                Error::invalid(format!("the binding `{name}` has no model"))
                    .hint("drift is measured on a model's features and scores")
            })?;
        let reference = catalog.drift_reference(name, &binding.model.name, binding.model.version);
        Ok(DriftSubject { binding, schema, is_candidate, reference: reference.map(|blob| blob.digest) })
    }

    /// Its model and version, as `payments@2`.
    pub(super) fn model(&self) -> String {
        format!("{}@{}", self.binding.model.name, self.binding.model.version)
    }

    /// Fails with `conflict` without a reference of enough rows, and with `unavailable` while that is not loaded.
    pub(super) fn baseline(&self, models: &Models) -> Result<DriftBaseline> {
        let reference = self.reference.map(|digest| models.reference(digest)).transpose()?;
        let baseline = reference.as_ref().and_then(|it| DriftBaseline::new(it, &self.binding, &self.schema));
        baseline.ok_or_else(|| {
            let (model, rows) = (self.model(), reference.map_or(0, |reference| reference.rows));
            let flag = if self.is_candidate { " --candidate" } else { "" };
            Error::conflict(format!("no drift report: it needs a reference of 1,000 rows, and {model} has {rows}")).hint(format!(
                "deploy with `--reference`, or take stored rows: `embergrid binding drift {}{flag} --set-reference --where ..`",
                self.binding.name
            ))
        })
    }

    pub(super) fn report(
        &self,
        baseline: &DriftBaseline,
        traffic: &DriftTraffic,
        mut warnings: Vec<String>,
    ) -> DriftReport {
        let rows = traffic.summary.rows();
        if rows < MIN_ROWS as u64 {
            warnings.push(format!("the figures need 1,000 rows, and there are {rows}"));
        }
        DriftReport {
            binding: self.binding.name.to_string(),
            model: self.model(),
            reference_rows: baseline.rows() as u64,
            rows,
            variables: baseline.compare(traffic),
            warnings,
        }
    }
}
