//! Walks the directory of a `files` connection. All calls block.

use std::{
    fs::{self, DirEntry, Metadata},
    path::Path,
};

use super::{
    confine::{Confinement, failed},
    directory::{Directory, optional},
    listing::Listing,
};
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::Pattern;

/// A regular file.
pub(super) struct Found {
    pub(super) path: String,
    /// The path to which it leads, if it is a link.
    pub(super) target: Option<String>,
    pub(super) metadata: Metadata,
}

/// The result of a walk.
#[derive(Default)]
pub(super) struct Walk {
    /// By path.
    pub(super) files: Vec<Found>,
    /// The files and directories that were passed over. The path of a directory ends with `/`.
    faults: Vec<(String, Error)>,
    is_partial: bool,
}

impl Walk {
    /// Adds the faults that concern a pattern to a listing, and returns the files.
    pub(super) fn report(self, pattern: &Pattern, listing: &mut Listing) -> Vec<Found> {
        listing.is_partial |= self.is_partial;
        self.faults.into_iter().for_each(|(path, error)| listing.pass_over(pattern, path, error));
        self.files
    }
}

impl Directory {
    /// The regular files that match. Wildcards follow links to files, but not to directories.
    pub(super) fn walk(&self, pattern: &Pattern) -> Result<Walk> {
        // A directory that is not mounted must not look like one whose files were deleted.
        self.check()?;
        let mut walker =
            Walker { directory: self, confinement: self.for_reading()?, pattern, walk: Walk::default() };
        if let Some(top) = optional(walker.confinement.resolve(&self.join(&pattern.prefix)?))? {
            walker.descend(&top, &pattern.prefix, pattern.depth)?;
        }
        walker.check_count()?;
        walker.walk.files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(walker.walk)
    }
}

struct Walker<'a> {
    directory: &'a Directory,
    confinement: Confinement,
    pattern: &'a Pattern,
    walk: Walk,
}

impl Walker<'_> {
    fn check_count(&self) -> Result<()> {
        self.pattern.check_count(self.walk.files.len() + self.walk.faults.len())
    }

    fn descend(&mut self, directory: &Path, prefix: &str, levels: usize) -> Result<()> {
        let unlisted = |error| failed("list", directory, error);
        for entry in optional(fs::read_dir(directory).map_err(unlisted))?.into_iter().flatten() {
            let entry = entry.map_err(unlisted)?;
            if let Some(name) = entry.file_name().to_str().filter(|name| !Pattern::is_hidden(name)) {
                self.visit(&entry, format!("{prefix}{name}"), levels);
                self.check_count()?;
            }
        }
        Ok(())
    }

    fn visit(&mut self, entry: &DirEntry, path: String, levels: usize) {
        let (Ok(kind), full) = (entry.file_type(), entry.path()) else { return };
        let may_descend =
            || levels > 0 && self.pattern.may_enter(&path) && !self.confinement.is_private(&full);
        if kind.is_dir() {
            if may_descend()
                && let Err(error) = self.descend(&full, &format!("{path}/"), levels - 1)
            {
                self.walk.is_partial = true;
                self.walk.faults.push((path + "/", error));
            }
        } else if kind.is_symlink() && may_descend() && full.is_dir() {
            let error = Error::invalid("wildcards follow no symbolic link to a directory");
            self.walk.faults.push((path + "/", error.hint("name it in `path`, before any wildcard")));
        } else if self.pattern.matches(&path) {
            match self.file(&full, &path, kind.is_symlink()) {
                Ok(found) => self.walk.files.extend(found),
                Err(error) => self.walk.faults.push((path, error)),
            }
        }
    }

    fn file(&self, full: &Path, path: &str, is_link: bool) -> Result<Option<Found>> {
        let target = is_link.then(|| self.confinement.target(&self.directory.join(path)?)).transpose()?;
        let metadata = optional(fs::metadata(full).map_err(|error| failed("open", full, error)))?;
        Ok(metadata.filter(Metadata::is_file).map(|metadata| Found {
            path: path.to_owned(),
            target,
            metadata,
        }))
    }
}
