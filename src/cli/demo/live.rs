//! The demo's progress display, on stderr.

use std::{fmt::Display, pin::pin, time::Duration};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::stream::Stream;
use crate::{
    figures::{count, whole},
    output::Output,
};

/// The figure in the status line.
#[derive(Clone, Copy, Debug)]
pub(super) enum Progress {
    /// The current payments per second.
    Rate,
    /// The payments that are written so far, out of a total.
    Count { total: u64 },
}

/// Prints the demo's steps above a status line.
#[derive(Clone, Debug)]
pub(super) struct Live {
    output: Output,
    line: ProgressBar,
}

impl Live {
    pub(super) fn new(output: Output) -> Self {
        let line = ProgressBar::new_spinner();
        if !output.is_watched() {
            line.set_draw_target(ProgressDrawTarget::hidden());
        }
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
            line.set_style(style);
        }
        Live { output, line }
    }

    /// Prints a message above the status line. Prints nothing with `--json`.
    pub(super) fn say(&self, what: &str, text: impl Display) {
        if !self.output.json() {
            self.line.suspend(|| self.output.note(format_args!("{what:12}  {text}")));
        }
    }

    /// Reports the progress of `stream` until `work` completes: in the status line on a terminal, otherwise
    /// in lines of their own.
    pub(super) async fn follow<T>(
        &self,
        stream: &Stream,
        progress: Progress,
        work: impl Future<Output = T>,
    ) -> T {
        let every = match progress {
            _ if self.output.is_watched() => Duration::from_millis(250),
            Progress::Rate => Duration::from_secs(1),
            Progress::Count { .. } => Duration::from_secs(5),
        };
        let mut ticks = tokio::time::interval(every);
        // The first tick is immediate.
        ticks.tick().await;

        let mut work = pin!(work);
        let mut before = 0;
        loop {
            tokio::select! {
                result = &mut work => return result,
                _ = ticks.tick() => {}
            }

            let written = stream.acknowledged.count();
            let text = match progress {
                Progress::Rate => {
                    format!("{} payments/s", whole((written - before) as f64 / every.as_secs_f64()))
                }
                Progress::Count { total } => format!("{} of {} payments", count(written), count(total)),
            };
            before = written;

            if self.output.is_watched() {
                self.line.set_message(text);
                self.line.tick();
            } else {
                self.say("", text);
            }
        }
    }

    /// Clears the status line.
    pub(super) fn finish(&self) {
        self.line.finish_and_clear();
    }
}
