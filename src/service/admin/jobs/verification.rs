//! Starts a verification, and builds its report.
//!
//! A verification is the job that computes a sample of a map's features again from the stored rows, and
//! compares them with the stored features and with the live window states, the summaries of events from which
//! features are read. A feature fails if the share of differences exceeds the map's `max_share`.

use std::collections::BTreeSet;

use embergrid_api::{
    admin::StartVerification,
    report::{
        job::Job,
        verification::{Check, Verification, VerifiedFeature},
    },
    resource::verify::check_sample,
};
use embergrid_base::row::rolling_file::VerifySettings;
use embergrid_catalog::{Action, Catalog, JobTask, NewJob};
use embergrid_types::{MapId, Result, shown_name};

use crate::{
    access::{Caller, Context, Handle},
    service::Service,
};

impl Handle<StartVerification> for Service {
    async fn handle(&self, cx: &mut Context, request: StartVerification) -> Result<Job> {
        let StartVerification { map, sample, expected } = request;
        cx.act.set_subject(format!("verification of {}", shown_name(&map)));
        let id = self.expected_map(&map, expected)?;

        let sample = match sample {
            Some(share) => check_sample(share)?,
            None => settings(&self.grid.catalog(), id).sample,
        };
        self.start_job(cx, NewJob::new(&map, JobTask::Verify { sample }, self.grid.time_of_day())).await
    }
}

/// The present settings of a map; the defaults if it was dropped.
fn settings(catalog: &Catalog, map: MapId) -> VerifySettings {
    let rolling = catalog.map_by_id(map).and_then(|map| map.rolling.as_ref());
    rolling.map(|rolling| rolling.verify).unwrap_or_default()
}

/// The report of a job, if it is a verification. It quotes rows, so only a caller who may read them gets it.
pub(super) fn report(
    catalog: &Catalog,
    caller: &Caller,
    job: &embergrid_catalog::Job,
) -> Option<Verification> {
    let JobTask::Verify { sample } = job.task else { return None };
    if !caller.may(Action::Read(&job.map_name)) {
        return None;
    }

    let max_share = f64::from(settings(catalog, job.map).max_share);
    let mut features = Vec::new();
    let mut failed = BTreeSet::new();
    for (check, feature, found) in job.findings.iter() {
        // The windows of other entities (the context) may differ for events that were in flight together, so
        // they fail no feature.
        if check != Check::Context && found.share() > max_share {
            failed.insert(feature.to_owned());
        }
        features.push(VerifiedFeature {
            feature: feature.to_owned(),
            check,
            compared: found.compared,
            differing: found.differing,
            share: found.share(),
            approximate: found.approximate,
            skipped: found.skipped,
            examples: found.examples.clone(),
        });
    }

    let earlier = || catalog.jobs().filter(|other| other.map == job.map && other.id < job.id);
    Some(Verification {
        sample: sample.into(),
        max_share,
        failed: failed.into_iter().collect(),
        features,
        corrected_rows: job.findings.corrected_rows,
        erasure_jobs: earlier().filter(|other| other.erasure().is_some()).map(|other| other.id.0).collect(),
        recompute_jobs: earlier().filter(|other| other.recomputes()).map(|other| other.id.0).collect(),
    })
}
