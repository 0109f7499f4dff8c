//! Streams a file to the cluster, for `map load`, `map update` and `map correct`.
//!
//! The client library's [`Loader`] batches and sends the rows. This module feeds it lines, and shows the
//! progress and the lines that fail. A regular file is read twice, first to validate all of it, so that a bad
//! line stops the command before anything is stored. Stdin and pipes can be read only once, and are sent as
//! they arrive.

use embergrid_base::load::{Fault, Load};
use embergrid_client::{
    Class, Description, Error, LoadAnswer, LoadInput, LoadOptions, LoadPlan, LoadReport, LoadValue, Loader,
    Map, Patch, Result, RowOutcome,
};
use embergrid_row_files::{Line, Lines, OrderCheck, Parsed};
use indicatif::ProgressBar;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::input::Input;
use crate::{
    figures::{count, counted},
    interrupt::Interrupt,
    output::Output,
    rows,
};

/// The maximum number of lines that are sent together.
const PART_LINES: usize = 2_048;
/// The maximum number of keys of each kind in the JSON output. Stderr lists all of them.
const LISTED_KEYS: usize = 1_000;
const RUN_AGAIN: &str = "acknowledged rows are stored; run the command again to write the rest";

/// A load in progress, and the details of its lines that the report lacks.
pub(super) struct Sending {
    loader: Loader,
    plan: LoadPlan,
    lines: ReadAhead,
    output: Output,
    progress: ProgressBar,
    pub(super) is_export: bool,
    pub(super) first_late_line: Option<u64>,
    pub(super) absent_keys: Vec<Value>,
    pub(super) ambiguous_keys: Vec<Value>,
}

impl Sending {
    /// Opens the input. A file is validated in full.
    pub(super) async fn open(
        map: &Map,
        input: &Input,
        options: LoadOptions,
        output: Output,
        interrupt: &Interrupt,
    ) -> Result<Self> {
        let description = map.description();
        let plan = description.plan_load(options)?;
        let (kind, (lines, total)) = match rows::is_stream(&input.file) {
            true => (LoadInput::Stream, (input.open(&description, &plan)?, None)),
            false => (LoadInput::File, validate(input, &description, &plan, interrupt).await?),
        };
        Ok(Sending {
            loader: Loader::new(map.clone(), plan.clone(), kind),
            plan,
            lines: ReadAhead::start(lines, interrupt),
            output,
            progress: output.progress(total, "rows"),
            is_export: false,
            first_late_line: None,
            absent_keys: Vec::new(),
            ambiguous_keys: Vec::new(),
        })
    }

    /// Sends all lines, and prints the warnings. Returns the report, and the error that has stopped the load.
    pub(super) async fn run(&mut self) -> (LoadReport, Result<()>) {
        let warning = self.loader.pace_warning();
        let progress = self.progress.clone();
        let output = self.output;
        tokio::spawn(async move {
            let Some(warning) = warning.await else { return };
            progress.suspend(|| output.note(format_args!("warning: {warning}")));
        });

        let ended = self.send_lines().await;
        self.progress.finish_and_clear();
        let report = self.loader.report().await;
        for warning in &report.warnings {
            self.output.note(format_args!("warning: {warning}"));
        }
        (report, ended)
    }

    async fn send_lines(&mut self) -> Result<()> {
        let mut pushed = Ok(());
        // The rows before an invalid line are still sent.
        while pushed.is_ok()
            && let Some(lines) = self.lines.next().await?
        {
            pushed = lines.into_iter().try_for_each(|line| self.push(line));
            self.send_pushed().await?;
        }

        self.loader.close();
        self.send_pushed().await.and(pushed)
    }

    /// Queues a line in the loader. An invalid line is an error, unless the load skips such lines.
    fn push(&mut self, line: Parsed) -> Result<()> {
        let pushed = line.and_then(|Line { number, key, row, assigned, is_export }| {
            self.is_export |= is_export;
            let value = match assigned {
                Some(assigned) => LoadValue::Patch(Patch { assigned, values: row, corrects: false }),
                None => LoadValue::Row(row.into()),
            };
            self.loader.push(number, key, value).map_err(|fault| fault.at_line(number))
        });
        pushed.or_else(|fault| self.loader.reject(fault).map(|error| self.note("skipped", &error.message)))
    }

    /// Sends the rows that are ready, part by part, until one fails or the user interrupts.
    async fn send_pushed(&mut self) -> Result<()> {
        while let Some(answers) = self.loader.send().await? {
            self.progress.inc(answers.len() as u64);
            let failures = Vec::from_iter(answers.into_iter().filter_map(|answer| self.show(answer).err()));
            for error in failures.iter().skip(1).filter(|error| error.concerns_row()) {
                self.note("failed", &error.message);
            }
            match failures.into_iter().next() {
                Some(error) if error.class == Class::Outdated => return Err(error.hint(RUN_AGAIN)),
                Some(error) => return Err(error),
                None if self.lines.interrupt.is_requested() => return Err(interrupted()),
                None => {}
            }
        }
        Ok(())
    }

    /// Handles the answer for one line: remembers the first late row, and reports a line that has changed no
    /// row. Returns the line's error if that stops the load.
    fn show(&mut self, LoadAnswer { position: line, key, result }: LoadAnswer) -> Result<()> {
        let (keys, what) = match result.map_err(|error| error.within(format_args!("line {line}"))) {
            Ok(RowOutcome::Applied(put)) => {
                if put.too_late && self.first_late_line.is_none() {
                    self.first_late_line = Some(line);
                }
                return Ok(());
            }
            Ok(RowOutcome::Queued) => return Ok(()),
            Ok(RowOutcome::Absent) => (&mut self.absent_keys, "absent: no row has"),
            Ok(RowOutcome::Ambiguous) => (&mut self.ambiguous_keys, "ambiguous: several rows have"),
            Err(error) if self.plan.skips(&error) => {
                self.note("skipped", &error.message);
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        if keys.len() < LISTED_KEYS {
            keys.push(json!(key.payload()));
        }
        self.note("line", &format!("{line}: {what} the key {key}"));
        Ok(())
    }

    fn note(&self, word: &str, text: &str) {
        self.progress.suspend(|| self.output.note(format_args!("{word} {text}")));
    }
}

/// A report as text: the `counts` of the command, the other counts that are not zero, `end`, and a line for
/// each note.
pub(super) fn summary(report: &LoadReport, counts: &[(u64, &str)], end: &str) -> String {
    let rare = [
        (report.queued, "queued"),
        (report.failed, "failed"),
        (report.unsent, "not sent"),
        (report.late, "too late for features"),
    ];
    let counts = counts.iter().chain(rare.iter().filter(|(rows, _)| *rows > 0));
    let counts = String::from_iter(counts.map(|(rows, what)| format!(", {} {what}", count(*rows))));
    let mut lines = vec![format!("{} read{counts}{end}", counted(report.read, "row"))];
    lines.extend_from_slice(&report.notes);
    if let Some(reason) = &report.unscored_reason {
        lines.push(format!("{} got a null score, the first at {reason}", counted(report.unscored, "row")));
    }
    lines.join("\n")
}

/// Dry run: checks a whole file before anything is sent. Returns its lines in the planned order, and the
/// number of valid ones.
async fn validate(
    input: &Input,
    map: &Description,
    plan: &LoadPlan,
    interrupt: &Interrupt,
) -> Result<(Lines, Option<u64>)> {
    let mut lines = ReadAhead::start(input.open(map, plan)?, interrupt);
    // This load only checks the lines, and sends none.
    let mut load = Load::<()>::new(plan.clone(), LoadInput::File, 0);
    let check = |order| OrderCheck::new(order, map.has_context && plan.has_live_events());
    let mut order = plan.order().cloned().map(check);
    let mut total = 0;

    while let Some(part) = lines.next().await? {
        for line in part {
            let admitted = line.and_then(|line| {
                if let Some(order) = &mut order {
                    order.push(&line);
                }
                total += 1;
                load.admit(&line.key, &line.row).map_err(|fault| fault.at_line(line.number))
            });
            let Err(mut fault) = admitted else { continue };
            if let Fault::Row(error) = &mut fault {
                error.hint.get_or_insert("nothing was sent; `--skip-errors` skips invalid lines".into());
            }
            load.reject(fault).map_err(|error| error.within(input.file.display()))?;
        }
    }

    let lines = input.open(map, plan)?;
    Ok((if let Some(order) = order { order.sort(lines) } else { lines }, Some(total)))
}

/// The lines of a file, read on a separate thread, so that a blocking read from a terminal or pipe does not
/// delay Ctrl-C.
struct ReadAhead {
    lines: mpsc::Receiver<Parsed>,
    interrupt: Interrupt,
}

impl ReadAhead {
    fn start(mut lines: Lines, interrupt: &Interrupt) -> Self {
        let (sender, receiver) = mpsc::channel(2 * PART_LINES);
        // The thread is detached: if it blocks on input forever, it ends with the process.
        std::thread::spawn(move || lines.all(|line| sender.blocking_send(line).is_ok()));
        ReadAhead { lines: receiver, interrupt: interrupt.clone() }
    }

    /// The lines read so far, without waiting for a slow source to fill a part; none at the end of the input.
    async fn next(&mut self) -> Result<Option<Vec<Parsed>>> {
        let mut part = Vec::new();
        tokio::select! {
            biased;
            () = self.interrupt.wait() => Err(interrupted()),
            lines = self.lines.recv_many(&mut part, PART_LINES) => Ok((lines > 0).then_some(part)),
        }
    }
}

fn interrupted() -> Error {
    Error::unavailable("stopped before the end of the file").hint(RUN_AGAIN)
}
