//! Tracing to stderr.

use std::io::{self, IsTerminal, Write};

use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;

use embergrid_base::types::{Error, Result, escape, is_deceptive};

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// The logging options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// Layout of log lines: `text`, or `json` with one object a line.
    pub format: Format,
    /// Levels, as `RUST_LOG` takes them: `info`, `warn,embergrid_node=debug`.
    pub filter: String,
}

impl Default for Options {
    fn default() -> Self {
        // At `info`, openraft logs only internals.
        Options { format: Format::Text, filter: "info,openraft=off".to_owned() }
    }
}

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
pub fn start_logging(options: &Options) -> Result<()> {
    let filter = EnvFilter::try_new(&options.filter).map_err(|error| {
        Error::invalid(format!("log filter `{}`: {error}", options.filter))
            .hint("for example `info` or `warn,embergrid_node=debug`")
    })?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Visible(io::stderr()));
    // The first caller wins: tests start several nodes in one process.
    let _ = match options.format {
        Format::Text => lines.with_ansi(io::stderr().is_terminal()).with_target(false).try_init(),
        Format::Json => lines.json().flatten_event(true).try_init(),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_does_not_parse_is_refused() {
        let options = Options { filter: "info,=x=y".to_owned(), ..Options::default() };
        let error = start_logging(&options).expect_err("not a filter");
        assert!(error.message.starts_with("log filter `info,=x=y`: "), "{}", error.message);
    }
}
