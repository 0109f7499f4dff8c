//! Tracing to stderr.

use std::io::{self, IsTerminal, Write};

use tracing_subscriber::EnvFilter;

use crate::config::{LogFormat, TelemetrySection};
use embergrid_base::types::{Error, Result, escape, is_deceptive};

/// A writer to stderr that escapes characters that reorder text. `tracing_subscriber` already escapes control
/// characters in fields, and its own ones must pass to colour the lines.
struct Visible(io::Stderr);

impl Write for Visible {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = escape(&text, |character| !character.is_control() && is_deceptive(character));
        self.0.write_all(text.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Starts logging to stderr for the whole process; a second call changes nothing.
pub(super) fn start_logging(options: &TelemetrySection) -> Result<()> {
    let filter = EnvFilter::try_new(&options.filter).map_err(|error| {
        Error::invalid(format!("log filter `{}`: {error}", options.filter))
            .hint("for example `info` or `warn,embergrid=debug`")
    })?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Visible(io::stderr()));
    // The first caller wins: tests start several nodes in one process.
    let _ = match options.format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).with_target(false).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_does_not_parse_is_refused() {
        let options = TelemetrySection { filter: "info,=x=y".to_owned(), ..TelemetrySection::default() };
        let error = start_logging(&options).expect_err("not a filter");
        assert!(error.message.starts_with("log filter `info,=x=y`: "), "{}", error.message);
    }
}
