//! `embergrid completions`: prints a shell's completion script, generated from clap's command tree.

use clap::{Args, CommandFactory};
use clap_complete::Shell;
use serde_json::json;

use super::{Cli, command_env::CommandEnv, failure::Result};

/// Print a script that completes commands and options in a shell.
///
/// Load it in the shell's startup file: with `eval "$(embergrid completions bash)"` in bash, likewise in zsh
/// after `compinit`, and with `embergrid completions fish | source` in fish.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid completions zsh")]
pub(super) struct Completions {
    /// The shell that the script is for.
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(super) fn run(self, env: &CommandEnv) -> Result {
        // Buffered, because the generator panics if it cannot write, as into a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "embergrid", &mut script);
        let script = String::from_utf8_lossy(&script);
        let object = json!({ "shell": self.shell.to_string(), "script": script });
        Ok(env.output.answer(&object, script.trim_end())?)
    }
}
