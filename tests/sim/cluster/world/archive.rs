//! The archive of the visits (rules 119 and 120): archivers that are killed, stand still and overlap, outages
//! of their store, and scans that run meanwhile.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use embergrid_core::{
    archive::{ArchivedRow, Archiver, Selection, Sizes},
    partition::{Entry, JobBatch, MapView, ReplyTo},
    worker::Input,
};
use embergrid_types::{Incarnation, NodeId, PartitionId, Result};
use parking_lot::Mutex;

use super::{
    super::{
        clock,
        control::{Asked, Asker},
        events::Event,
        lake::{Access, Lake, NodeState, Submitted},
        oracle::{
            Verdict,
            archive::{Bounds, Ledger},
        },
    },
    PARTITIONS, World,
    heal::PATIENCE_US,
};
use crate::{dice::Dice, grid, visits};

/// The connection under which the calls of archivers are answered.
pub(super) const ARCHIVERS: u32 = 3;
/// The assumed size of an entry, by which an archiver sees the rows grow.
const ENTRY_BYTES: u64 = 100;

/// The archive of a run, and the tasks that use it.
pub(super) struct Archive {
    pub(super) lake: Arc<Mutex<Lake>>,
    sizes: Sizes,
    archivers: Vec<RunningArchiver>,
    scan: Option<Scan>,
    /// Whether the files and a scan are yet to be checked, after the storm.
    needs_last_scan: bool,
    ledger: Ledger,
}

struct Task<T> {
    process: (NodeId, Incarnation),
    future: Pin<Box<dyn Future<Output = T>>>,
}

struct RunningArchiver {
    task: Task<()>,
    access: Access,
    /// It has been replaced, but does not notice before then.
    outlives_until_us: Option<u64>,
}

/// A flush, and a scan of the whole archive.
struct Scan {
    task: Task<Result<Vec<ArchivedRow>>>,
    view: Arc<MapView>,
    begun_us: u64,
}

impl Archive {
    /// The sizes are tiny, so that pages are full and files are compacted all the time.
    pub(super) fn new(mut dice: Dice) -> Self {
        let sizes = Sizes {
            round_bytes: dice.one_of(&[8 << 10, 16 << 10, 64 << 10]),
            file_bytes: dice.one_of(&[1 << 10, 64 << 10]),
            run_bytes: dice.one_of(&[32 << 10, 1 << 20]),
        };
        Archive {
            lake: Arc::new(Mutex::new(Lake::new(dice))),
            sizes,
            archivers: Vec::new(),
            scan: None,
            needs_last_scan: false,
            ledger: Ledger::default(),
        }
    }
}

impl World {
    fn archived_map(&self) -> Arc<MapView> {
        self.view.maps[&grid::map_id(&self.view, visits::MAP)].clone()
    }

    /// The archivers and the scan take a turn.
    pub(super) fn run_archive(&mut self) -> Verdict {
        let pause_us = self.dice.between(500, 6_000);
        self.after(pause_us, Event::Archive);

        if self.dice.percent(1) {
            self.start_backfill();
        }

        self.show_nodes();
        self.place_archivers();
        for mut archiver in std::mem::take(&mut self.archive.archivers) {
            if self.poll_task(&mut archiver.task) == Some(Poll::Pending) {
                self.archive.archivers.push(archiver);
            }
        }
        self.poll_scan()?;
        self.send_archive_mail();
        Ok(())
    }

    /// Brings what the tasks see up to date.
    pub(super) fn show_nodes(&mut self) {
        let lake = self.archive.lake.clone();
        let mut lake = lake.lock();
        lake.now_us = self.now_us;
        lake.is_calm = self.is_calm;

        lake.nodes.clear();
        for machine in &self.machines {
            let Some(process) = &machine.process else { continue };
            let catalog = self.control.state(machine.applied).clone();
            let state = NodeState {
                incarnation: process.setup.incarnation,
                now: process.now(&machine.clock, self.now_us),
                applied: machine.applied,
                view: self.control.view(&catalog),
                catalog,
            };
            lake.nodes.insert(machine.node, state);
        }

        lake.primaries.clear();
        lake.row_bytes = 0;
        for partition in (0..PARTITIONS).map(PartitionId) {
            lake.row_bytes += ENTRY_BYTES * self.oracles.of(partition).timeline().entries.len() as u64;
            if let Some(node) = self.primary_node(partition)
                && let Some((reader, _)) = self.primary_reader(partition)
            {
                lake.primaries.insert(partition, (node, reader));
            }
        }
    }

    /// Each node runs an archiver while its own catalog says so. One that stands still is replaced.
    fn place_archivers(&mut self) {
        let now_us = self.now_us;
        let map = self.archived_map();
        let is_placed =
            |(node, state): &(&NodeId, &NodeState)| state.catalog.archive_node(&map.map) == Some(**node);
        let process = |(node, state): (&NodeId, &NodeState)| (*node, state.incarnation);
        let mut vacant: Vec<_> =
            self.archive.lake.lock().nodes.iter().filter(is_placed).map(process).collect();

        self.archive.archivers.retain_mut(|archiver| {
            let stalled_until_us = archiver.access.stalled_until_us();
            if stalled_until_us > now_us {
                archiver.outlives_until_us.get_or_insert(stalled_until_us + 300_000);
            }
            match archiver.outlives_until_us {
                Some(until_us) => now_us < until_us,
                None => vacant.extract_if(.., |process| *process == archiver.task.process).count() > 0,
            }
        });

        for process in vacant {
            let access = Access::new(&self.archive.lake, process.0);
            let shared = Arc::new(access.clone());
            let archiver = Archiver::new(shared.clone(), shared, map.map.id, self.archive.sizes);
            let task = Task { process, future: Box::pin(archiver.run()) };
            self.archive.archivers.push(RunningArchiver { task, access, outlives_until_us: None });
            self.seen.archivers += 1;
        }
    }

    /// `None` if the task has ended with its process.
    fn poll_task<T>(&mut self, task: &mut Task<T>) -> Option<Poll<T>> {
        let (node, incarnation) = task.process;
        let now_us = self.now_us;
        let machine = self.machine(node);
        if machine.incarnation() != Some(incarnation) {
            return None;
        }
        if !machine.is_running(now_us) {
            return Some(Poll::Pending);
        }
        Some(task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())))
    }

    fn send_archive_mail(&mut self) {
        let submitted = std::mem::take(&mut self.archive.lake.lock().submitted);
        for Submitted { process: (node, incarnation), partition, tag, map, work } in submitted {
            if let Some(process) = &mut self.machine(node).process
                && process.setup.incarnation == incarnation
            {
                let reply_to = ReplyTo { connection: ARCHIVERS, tag };
                process.post(Input::Job(partition, JobBatch { reply_to, map, work }));
                self.wake(node);
            }
        }

        let proposed = std::mem::take(&mut self.archive.lake.lock().proposed);
        for (node, tag, command) in proposed {
            self.propose(Asked { by: Asker::Archive(node, tag), command });
        }
    }

    fn begin_scan(&mut self, node: NodeId) -> Option<String> {
        let process = (node, self.machine(node).incarnation()?);
        let access = Access::new(&self.archive.lake, node);
        let view = self.archived_map();

        let map = view.clone();
        let future = Box::pin(async move {
            let mut reader = access.read_archive(&map, Selection::default()).await?;
            let mut rows = Vec::new();
            let mut failures = 0;
            loop {
                match reader.next().await {
                    Ok(Some(batch)) => rows.extend(batch),
                    Ok(None) => return Ok(rows),
                    Err(error) if error.is_transient() && failures < 10 => failures += 1,
                    Err(error) => return Err(error),
                }
            }
        });
        self.archive.scan = Some(Scan { task: Task { process, future }, view, begun_us: self.now_us });
        Some(format!("node {node} scans the archive"))
    }

    fn poll_scan(&mut self) -> Verdict {
        let Some(mut scan) = self.archive.scan.take() else { return Ok(()) };
        match self.poll_task(&mut scan.task) {
            Some(Poll::Pending) => self.archive.scan = Some(scan),
            Some(Poll::Ready(Ok(rows))) => {
                self.archive.ledger.check_scan(&self.oracles, &scan.view, scan.begun_us, &rows)?;
                self.archive.needs_last_scan = false;
                self.seen.archive_scans += 1;
            }
            Some(Poll::Ready(Err(error))) if !error.is_transient() => {
                return Err(format!("the archive cannot be read: {error}"));
            }
            Some(Poll::Ready(Err(_))) | None => {}
        }
        Ok(())
    }

    /// What happens to the archive, together with other trouble.
    pub(in crate::cluster) fn disturb_archive(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..6 => {
                let for_us = dice.between(20_000, 700_000);
                self.archive.lake.lock().outage_until_us = self.now_us + for_us;
                Some(format!("the store of the archive is down for {for_us} us"))
            }
            6..14 => self.archive.archivers.pop().map(|_| "an archiver is killed".into()),
            14..22 => {
                let for_us = dice.between(100_000, 1_000_000);
                self.archive.archivers.last_mut()?.outlives_until_us = Some(self.now_us + for_us);
                Some(format!("two archivers run for {for_us} us"))
            }
            22..27 if !visits::has_grown(&self.archived_map().map) => {
                self.order(visits::define_archived(true));
                Some("the visits get a column, and copies of their counts".into())
            }
            27..31 if !self.is_rebuilding() => {
                self.start_rebuild();
                Some("the windows of the visits are rebuilt".into())
            }
            31..64 if self.archive.scan.is_none() => {
                let node = self.any_node(dice);
                self.begin_scan(node)
            }
            _ => None,
        }
    }

    /// An entry is committed for the first time.
    pub(super) fn note_archived(&mut self, partition: PartitionId, entry: &Entry) -> Verdict {
        if !self.plan.archive {
            return Ok(());
        }
        let map = self.archived_map();
        let files = self.archive.lake.lock().files.clone();
        self.archive.ledger.follow(&self.oracles, &map, partition, self.now_us)?;
        self.archive.ledger.check_expiries(&self.oracles, &map, &files, entry)
    }

    /// The listed files have none of the erased addresses.
    pub(super) fn check_erased_files(&mut self) -> Verdict {
        let erased = self.oracles.erasures.erased(&self.control.latest().generations());
        let files = self.archive.lake.lock().files.clone();
        self.archive.ledger.check_erased(&self.archived_map(), &files, &erased)
    }

    /// What the archiver and the recalls have yet to do after the storm.
    pub(super) fn lagging_archive(&self) -> Option<String> {
        if !self.plan.archive {
            return None;
        }
        let map = self.archived_map().map.id;
        let mut timelines = (0..PARTITIONS).map(|at| self.oracles.of(PartitionId(at)).timeline());
        let left = timelines.find_map(|timeline| Ledger::unfinished(timeline, map))?;
        Some(format!("{left}; the archive is {:?}", self.control.latest().archive_state(map)))
    }

    /// At the end, a new archiver sweeps the files, which then have all that was committed.
    pub(super) fn check_archive(&mut self) -> Verdict {
        if !self.plan.archive {
            return Ok(());
        }
        self.archive.archivers.clear();
        self.archive.scan = None;
        self.archive.needs_last_scan = true;

        let files = self.archive.lake.lock().files.clone();
        let until_us = self.now_us + PATIENCE_US;
        while self.archive.needs_last_scan || Ledger::unlisted(&files).is_some() {
            if self.now_us > until_us {
                return Err(format!("the last scan does not end, or {:?} stays", Ledger::unlisted(&files)));
            }
            if self.archive.needs_last_scan && self.archive.scan.is_none() {
                let node = self.any_node(&mut Dice::new(self.now_us));
                self.begin_scan(node);
            }

            let next_look_us = self.now_us + 50_000;
            while self.now_us < next_look_us {
                self.step()?;
            }
        }

        // A recovered generation may have had no entry of its own.
        let map = self.archived_map();
        for partition in (0..PARTITIONS).map(PartitionId) {
            self.archive.ledger.follow(&self.oracles, &map, partition, self.now_us)?;
        }
        self.check_erased_files()?;
        self.archive.ledger.check_files(&self.oracles, &map, &files)?;

        self.seen.add(&self.archive.ledger.seen);
        self.seen.add(&self.archive.lake.lock().seen);
        Ok(())
    }

    /// The live windows count the archived events, with a backfill or a rebuild of the storm or without. A
    /// last rebuild makes them equal to the archive, whatever was lost or repeated.
    pub(super) fn check_archived_windows(&mut self) -> Verdict {
        if !self.plan.archive {
            return Ok(());
        }
        self.check_counts(&self.archive.ledger.logged_counts(&self.oracles))?;

        self.rebuild_at_rest()?;
        let map = self.archived_map();
        let files = self.archive.lake.lock().files.clone();
        let bounds = self.archive.ledger.archived_counts(&map, &files)?;
        self.check_counts(&bounds).map_err(|broken| format!("after the last rebuild, {broken}"))
    }

    fn check_counts(&self, bounds: &Bounds) -> Verdict {
        let primaries: Option<Vec<_>> =
            (0..PARTITIONS).map(|at| self.primary_core(PartitionId(at))).collect();
        let primaries = primaries.ok_or("a primary is missing")?;
        Ledger::check_counts(&self.archived_map(), &primaries, bounds, clock::elapsed(self.now_us))
    }
}
