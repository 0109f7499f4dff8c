//! The demo's progress display, on stderr.

use std::{fmt::Display, time::Duration};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::stream::Stream;
use crate::{figures::whole, output::Output};

/// Prints the demo's steps above a status line with the current payment rate.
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

    /// Reports the payment rate until dropped: in the status line on a terminal, otherwise as one line per second.
    pub(super) async fn follow(&self, stream: &Stream) -> ! {
        let every =
            if self.output.is_watched() { Duration::from_millis(250) } else { Duration::from_secs(1) };
        let mut ticks = tokio::time::interval(every);
        ticks.tick().await;
        let mut before = 0;
        loop {
            ticks.tick().await;
            let written = stream.acknowledged.count();
            let per_s = (written - before) as f64 / every.as_secs_f64();
            before = written;
            let text = format!("{} payments/s", whole(per_s));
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
