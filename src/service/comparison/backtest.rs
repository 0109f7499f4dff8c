//! The coordinator of a backtest: it asks the primaries round by round, and adds up their pages.

use std::collections::{BTreeMap, BTreeSet};

use super::round::{Page, Round};
use crate::{Caller, Context, Handle, Service, audit::detail, gather::gather, query::within_time_limit};
use embergrid_api::{
    admin::{self, AdminCall},
    report::comparison::Comparison,
    resource::rollout::CandidateSource,
};
use embergrid_base::types::{Digest, Key, PartitionId, Result};
use embergrid_control::try_blocking;
use embergrid_core::{
    catalog::Action,
    comparison::{Backtest, MAX_SAMPLE_ROWS, Point, Sample, Summary},
};
use embergrid_node::runtime::Grid;

const CALL: &str = admin::Backtest::INFO.audit_name;
/// The fraction of the node's memory limit (1/n) that the sample may take.
const SAMPLE_PART: u64 = 16;

/// The results so far.
struct Progress {
    /// The partitions that have rows left.
    unfinished: BTreeSet<PartitionId>,
    /// The last keys of those that have a page.
    positions: BTreeMap<PartitionId, Key>,
    summary: Summary,
    sample: Sample,
}

impl Progress {
    fn new(partitions: impl Iterator<Item = PartitionId>, sample: Sample) -> Self {
        Progress {
            unfinished: partitions.collect(),
            positions: BTreeMap::new(),
            summary: Summary::default(),
            sample,
        }
    }

    fn add(&mut self, partition: PartitionId, Page { tested, position }: Page) {
        self.summary.merge(&tested.summary);
        self.sample.extend(tested.points);
        if let Some(position) = position {
            self.positions.insert(partition, position);
        } else {
            self.positions.remove(&partition);
            self.unfinished.remove(&partition);
        }
    }
}

impl Handle<admin::Backtest> for Service {
    async fn handle(&self, cx: &mut Context, request: admin::Backtest) -> Result<Comparison> {
        within_time_limit(self.limits, self.backtest_in_turn(&cx.caller, request)).await
    }
}

impl Service {
    /// A node coordinates one backtest at a time, and others wait.
    async fn backtest_in_turn(&self, caller: &Caller, request: admin::Backtest) -> Result<Comparison> {
        // The turn comes first, because a compiled candidate is far larger than its request.
        let turn = self.backtest_turn.clone().lock_owned().await;
        let (catalog, now) = (self.grid.catalog(), self.grid.cluster_time());
        let stable = catalog.binding(&request.binding)?;
        let may_read = || caller.check_indirect(CALL, Action::Read(&stable.spec.map));
        may_read()?;
        if let Some(source) = CandidateSource::from_parts(request.model.as_deref(), request.file.clone())? {
            caller.check_candidate(CALL, stable, &source)?;
        }
        self.grid.adopt(catalog.version).await?;
        self.grid.view().check_not_restoring()?;
        let backtest = Backtest::compile(&catalog, &request, now)?;
        caller.note_scan(CALL, &stable.spec.map, || {
            let mut details =
                vec![format!("binding {}", stable.name), detail::rows(request.condition.as_deref())];
            details.extend(request.model.as_deref().and_then(|model| detail::model(&catalog, model)));
            details.extend(request.file.as_ref().map(|file| format!("file {}", Digest::of(file.as_bytes()))));
            details.join("; ")
        });
        let mut round = Round { request, now, identity: backtest.identity(), positions: BTreeMap::new() };

        let mut progress = Progress::new(self.grid.partitions(), Sample::new(sample_rows(&self.grid)));

        while !progress.unfinished.is_empty() {
            round.positions = progress.positions.clone();
            let partitions = progress.unfinished.clone();
            let add = |partition, page: Option<Page>| {
                page.into_iter().for_each(|page| progress.add(partition, page))
            };
            gather(&self.grid, &round, partitions, add).await?;
            may_read()?;
        }

        let report = try_blocking("failed to compute the report", move || {
            let _turn = turn;
            backtest.report(&progress.summary, progress.sample)
        });
        report.await
    }
}

fn sample_rows(grid: &Grid) -> usize {
    let limit = grid.memory().get(&grid.me()).and_then(|memory| memory.limit).unwrap_or(u64::MAX);
    MAX_SAMPLE_ROWS.min((limit / SAMPLE_PART) as usize / size_of::<Point>())
}
