//! `embergrid apply`: creates or updates resources (maps, bindings, users and so on) from files.
//!
//! The command only collects the texts. It sends them in one request, so that the cluster can check and apply
//! them together, and prints the outcome for each resource. The SDK deploys the models of an export.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use embergrid_api::{
    admin,
    resource::{Applied, Outcome, ResourceFile},
};
use embergrid_client::holds_exported_versions;
use embergrid_row_files::unreadable;
use embergrid_types::{Error, MAX_DOCUMENT_BYTES};

use crate::{command_env::CommandEnv, failure::Result, output::Output};

/// Create or update maps, users and other resources from files.
///
/// Each resource is a table such as `[map.payments]`. Either all changes are applied or none is, and
/// resources that are not in the files stay as they are. The access token of a new user is printed only once.
///
/// Preview the changes with `--dry-run`. For example, an outdated file can move a model alias back or
/// recreate a deleted user, and a shorter `max_idle` makes stored rows expire.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid apply -f grid.toml --dry-run")]
pub(super) struct Apply {
    /// A TOML or JSON file, a directory of such files, or `-` for stdin. For a directory from
    /// `embergrid export`, missing models and processors are deployed first. Can be repeated.
    #[arg(short, long = "file", value_name = "FILE_OR_DIRECTORY", required = true)]
    files: Vec<PathBuf>,
    /// Check the files and print the changes without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Allow risky changes, such as redefining a feature, which recomputes its stored values. Run the command
    /// without this option first: the error explains the risk.
    #[arg(long)]
    force: bool,
    /// Delete a column and its stored values. The files must define the map without this column, or with a
    /// new definition of it. Can be repeated.
    #[arg(long, value_name = "MAP.COLUMN")]
    drop: Vec<String>,
}

impl Apply {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut sources = Vec::new();
        for path in &self.files {
            for file in files_at(path, env.output)? {
                sources.push(read(&file).map_err(|error| unreadable(&file, &error))?);
            }
        }

        let request = admin::Apply {
            documents: sources,
            dry_run: self.dry_run,
            force: self.force,
            drop: self.drop.clone(),
            ..Default::default()
        };
        let applied = env.connect().await?.apply_with_versions(request, &self.files).await?;

        let mut lines: Vec<String> = applied.iter().flat_map(|applied| self.lines(applied)).collect();
        if self.dry_run {
            lines.push("dry run: nothing was changed".to_owned());
        }
        Ok(env.output.answer(&BTreeMap::from([("applied", &applied)]), lines.join("\n"))?)
    }

    /// Formats the outcome for one resource: a headline, and its details indented below.
    fn lines(&self, Applied { resource, outcome, diff, changes, token }: &Applied) -> Vec<String> {
        let mood = if self.dry_run && *outcome != Outcome::Unchanged { "would be " } else { "" };
        let mut lines = vec![format!("{} {}: {mood}{}", resource.kind, resource.name, outcome.name())];

        // The diff of a new resource only repeats its file, so it is left out except in a dry run.
        let shows_diff = self.dry_run || *outcome != Outcome::Created;
        let diff = if shows_diff { diff.as_slice() } else { &[] };
        let token = token.as_ref().map(|token| format!("access token, shown only now: {}", token.reveal()));
        lines.extend(diff.iter().chain(changes).chain(&token).map(|line| format!("  {line}")));
        lines
    }
}

/// The TOML and JSON files in a directory, sorted; else the path itself. Subdirectories are skipped with a
/// note.
fn files_at(path: &Path, output: Output) -> embergrid_types::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let list = || fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
    let mut entries = list().map_err(|error| unreadable(path, &error))?;
    entries.retain(|entry| !is_hidden(entry));
    entries.sort();

    for directory in entries.iter().filter(|entry| entry.is_dir() && !holds_exported_versions(entry)) {
        output
            .note(format_args!("skipped the subdirectory `{}`: it needs its own `-f`", directory.display()));
    }

    for file in entries.iter().filter(|entry| is_yaml(entry)) {
        output.note(format_args!("skipped `{}`: resource files are TOML or JSON, not YAML", file.display()));
    }

    entries.retain(|entry| is_document(entry) && !entry.is_dir());
    if entries.is_empty() {
        return Err(Error::invalid(format!(
            "the directory `{}` has no file `*.toml` or `*.json`",
            path.display()
        )));
    }
    Ok(entries)
}

/// Whether the name begins with a dot. Editors and file managers leave such files beside the real ones.
fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn is_document(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        extension.eq_ignore_ascii_case("toml") || extension.eq_ignore_ascii_case("json")
    })
}

fn is_yaml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        extension.eq_ignore_ascii_case("yaml") || extension.eq_ignore_ascii_case("yml")
    })
}

/// Reads a document from a file, or from stdin if the path is `-`.
fn read(path: &Path) -> io::Result<ResourceFile> {
    let (place, input): (String, Box<dyn Read>) = match path == Path::new("-") {
        true => ("stdin".to_owned(), Box::new(io::stdin())),
        false => (path.display().to_string(), Box::new(File::open(path)?)),
    };

    let mut bytes = Vec::new();
    if input.take(MAX_DOCUMENT_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_DOCUMENT_BYTES {
        return Err(io::Error::other(format!("it has more than the limit of {MAX_DOCUMENT_BYTES} bytes")));
    }
    Ok(ResourceFile { place, text: String::from_utf8(bytes).map_err(io::Error::other)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_yields_its_visible_documents() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("nested.toml")).unwrap();
        for name in [".old.toml", ".#a.toml", "._a.toml", "notes.txt", "nested.toml/c.toml"] {
            fs::write(path(name), "").unwrap();
        }
        assert!(files_at(directory.path(), Output::new(false)).is_err());
        let documents = ["a.toml", "b.json", "c.TOML"].map(path);
        for document in &documents {
            fs::write(document, "").unwrap();
        }
        assert_eq!(files_at(directory.path(), Output::new(false)).unwrap(), documents);
    }
}
