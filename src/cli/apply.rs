//! `embergrid apply`

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;

use crate::{context::Context, failure::Result, rows::unreadable};
use embergrid_base::{
    resource::{Applied, ApplyOptions, Outcome, Source},
    types::{self, Error, MAX_DOCUMENT_BYTES},
};

/// Create or change the resources that files declare: all of them, or none.
///
/// A file holds any number of resources as `[KIND.NAME]`; schema files and binding files are accepted too. All are checked first, and
/// applied in the order of their dependencies. Resources that the files leave out stay as they are, and no data is dropped. The
/// access token of a new user is printed once.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid apply -f grid.toml --dry-run")]
pub(super) struct Apply {
    /// A TOML or JSON file, a directory whose `*.toml` files are read, or `-` for stdin. Repeat it for more.
    #[arg(short, long = "file", value_name = "FILE_OR_DIRECTORY", required = true)]
    files: Vec<PathBuf>,
    /// Check everything and print the differences, but change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Apply {
    pub(super) async fn run(self, context: &Context) -> Result {
        let mut sources = Vec::new();
        for path in &self.files {
            for file in files_at(path)? {
                sources.push(read(&file).map_err(|error| unreadable(&file, &error))?);
            }
        }
        let options = ApplyOptions { dry_run: self.dry_run, ..ApplyOptions::default() };
        let applied = context.connect().await?.apply(&sources, &options).await?;
        let mut lines: Vec<String> = applied.iter().flat_map(|applied| self.lines(applied)).collect();
        if applied.is_empty() {
            lines.push("the files declare no resource".to_owned());
        } else if self.dry_run {
            lines.push("dry run: nothing was changed".to_owned());
        }
        Ok(context.output.answer(&BTreeMap::from([("applied", &applied)]), lines.join("\n"))?)
    }

    fn lines(&self, Applied { resource, outcome, diff, changes, token }: &Applied) -> Vec<String> {
        // The diff of a new resource repeats its file.
        let diff = diff.iter().filter(|_| self.dry_run || *outcome != Outcome::Created);
        let token = token.as_ref().map(|token| format!("access token, shown only now: {}", token.reveal()));
        let details = diff.chain(changes).chain(&token).map(|line| format!("  {line}"));
        std::iter::once(format!("{} {}: {}", resource.kind, resource.name, outcome.name()))
            .chain(details)
            .collect()
    }
}

/// The TOML files in a directory, sorted and without those of subdirectories; else the path itself.
fn files_at(path: &Path) -> types::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let list = || fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
    let mut files = list().map_err(|error| unreadable(path, &error))?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "toml") && !file.is_dir());
    files.sort();
    if files.is_empty() {
        return Err(Error::invalid(format!("the directory `{}` has no file `*.toml`", path.display())));
    }
    Ok(files)
}

fn read(path: &Path) -> io::Result<Source> {
    let (place, input): (String, Box<dyn Read>) = match path == Path::new("-") {
        true => ("stdin".to_owned(), Box::new(io::stdin())),
        false => (path.display().to_string(), Box::new(File::open(path)?)),
    };
    let mut bytes = Vec::new();
    if input.take(MAX_DOCUMENT_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_DOCUMENT_BYTES {
        return Err(io::Error::other(format!("it has more than the limit of {MAX_DOCUMENT_BYTES} bytes")));
    }
    Ok(Source { place, text: String::from_utf8(bytes).map_err(io::Error::other)? })
}
