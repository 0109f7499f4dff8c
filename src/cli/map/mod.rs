//! `embergrid map`: commands for maps and their rows.

use clap::{Args, Subcommand};
use embergrid_api::resource::{Typed, map::MapSpec};
use embergrid_base::row::Kind;

use super::{command_env::CommandEnv, failure::Result};

mod archive;
mod correct;
mod create;
mod drop;
mod erase;
mod explain;
mod export;
mod features;
mod forget;
mod get;
mod history;
mod input;
mod label;
mod list;
mod load;
mod put;
mod query;
mod recall;
mod remove;
mod retrieval;
mod send;
mod size;
mod update;

/// Create maps (key-value tables), and read and write their rows.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map create screening --schema cluster/screening.schema.toml")]
pub(super) struct Map {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Create(create::Create),
    List(list::List),
    Drop(drop::Drop),
    Size(size::Size),
    Put(put::Put),
    Get(get::Get),
    Explain(explain::Explain),
    Features(features::Features),
    Forget(forget::Forget),
    Remove(remove::Remove),
    Erase(erase::Erase),
    Load(load::Load),
    Update(update::Update),
    Correct(correct::Correct),
    Label(label::Label),
    Recall(recall::Recall),
    Export(export::Export),
    Archive(archive::Archive),
    Query(query::Query),
}

impl Map {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        match self.command {
            Command::Create(command) => command.run(env).await,
            Command::List(command) => command.run(env).await,
            Command::Drop(command) => command.run(env).await,
            Command::Size(command) => command.run(env).await,
            Command::Put(command) => command.run(env).await,
            Command::Features(command) => command.run(env).await,
            Command::Forget(command) => command.run(env).await,
            Command::Get(command) => command.run(env).await,
            Command::Explain(command) => command.run(env).await,
            Command::Remove(command) => command.run(env).await,
            Command::Erase(command) => command.run(env).await,
            Command::Load(command) => command.run(env).await,
            Command::Update(command) => command.run(env).await,
            Command::Correct(command) => command.run(env).await,
            Command::Label(command) => command.run(env).await,
            Command::Recall(command) => command.run(env).await,
            Command::Export(command) => command.run(env).await,
            Command::Archive(command) => command.run(env).await,
            Command::Query(command) => command.run(env).await,
        }
    }
}

/// The number of columns of a map, with its scores, the times of its labels, and all that the grid derives.
fn column_count(map: &Typed<MapSpec>) -> usize {
    // Each label of the type `bool` adds two columns: `NAME_at` and `NAME_changes`.
    let bool_labels =
        map.spec.columns.iter().filter(|column| column.label && column.kind == Kind::Bool).count();
    map.spec.columns.len() + 2 * bool_labels + map.spec.scores.len() + map.status.rolling_columns.len()
}
