//! `embergrid export`: writes the definitions of a cluster and the files of its models into a directory.

use std::path::PathBuf;

use clap::Args;

use crate::{command_env::CommandEnv, failure::Result};

/// Write the resources and the files of their models into a directory, which `embergrid apply -f` takes.
///
/// Versions are named by their content, so the directory means the same in every cluster. It has no rows,
/// users, identity providers, backup schedules or values of secrets. It needs the grant `read` on the maps
/// that you see, and `deploy` on the models.
///
/// An earlier export in the directory is replaced, and all other files are kept. For the rows of a map, see
/// `embergrid map export`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid export production")]
pub(super) struct Export {
    /// The directory. It is created if necessary.
    directory: PathBuf,
}

impl Export {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let exported = env.connect().await?.export(&self.directory).await?;

        let written = exported.files.iter().map(|file| format!("wrote {}", file.display()));
        let removed = exported.removed.iter().map(|file| format!("removed {}", file.display()));
        env.output.answer(&exported, written.chain(removed).collect::<Vec<_>>().join("\n"))?;
        for note in &exported.notes {
            env.output.note(note);
        }
        Ok(())
    }
}
