//! Finds the files that match a glob pattern in the directory of a `files` connection.
//!
//! The walk starts at the pattern's prefix, the part before any wildcard. A subdirectory or a link that
//! cannot be read is noted as a fault, and the walk goes on without it. All calls block.

use std::{
    fs::{self, DirEntry, Metadata},
    path::Path,
};

use embergrid_catalog::Pattern;
use embergrid_types::{Error, Result};

use super::{
    confine::{Confinement, failed},
    directory::{Directory, optional},
    listing::Listing,
};

/// A regular file.
pub(super) struct Found {
    pub(super) path: String,
    /// The path to which it leads, if it is a link.
    pub(super) target: Option<String>,
    pub(super) metadata: Metadata,
}

impl Directory {
    /// Returns the regular files that match, sorted by path. Wildcards follow links to files, but not to
    /// directories. The paths that cannot be read are noted in `listing`.
    pub(super) fn walk(&self, pattern: &Pattern, listing: &mut Listing) -> Result<Vec<Found>> {
        // A directory that is not mounted must not look like one whose files were deleted.
        self.check()?;

        let mut walker =
            Walker { directory: self, confinement: self.for_reading()?, pattern, listing, files: Vec::new() };
        if let Some(top) = optional(walker.confinement.resolve(&self.join(&pattern.prefix)?))? {
            walker.descend(&top, &pattern.prefix, pattern.depth)?;
        }

        walker.check_count()?;
        walker.files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(walker.files)
    }
}

struct Walker<'a> {
    directory: &'a Directory,
    confinement: Confinement,
    pattern: &'a Pattern,
    listing: &'a mut Listing,
    files: Vec<Found>,
}

impl Walker<'_> {
    /// Fails if more files were found than a source can remember.
    fn check_count(&self) -> Result<()> {
        self.pattern.check_count(self.files.len() + self.listing.faults.len())
    }

    /// Visits the entries of `directory`, whose relative path is `prefix`, and up to `levels` levels of
    /// subdirectories.
    fn descend(&mut self, directory: &Path, prefix: &str, levels: usize) -> Result<()> {
        let list_error = |error| failed("list", directory, error);
        let Some(entries) = optional(fs::read_dir(directory).map_err(list_error))? else { return Ok(()) };
        for entry in entries {
            let entry = entry.map_err(list_error)?;
            if let Some(name) = entry.file_name().to_str().filter(|name| !Pattern::is_hidden(name)) {
                self.visit(&entry, format!("{prefix}{name}"), levels);
                self.check_count()?;
            }
        }
        Ok(())
    }

    fn visit(&mut self, entry: &DirEntry, path: String, levels: usize) {
        let Ok(kind) = entry.file_type() else { return };
        let full = entry.path();
        let may_descend =
            || levels > 0 && self.pattern.may_enter(&path) && !self.confinement.is_private(&full);

        if kind.is_dir() {
            if may_descend()
                && let Err(error) = self.descend(&full, &format!("{path}/"), levels - 1)
            {
                self.listing.is_partial = true;
                self.listing.faults.push((path + "/", error));
            }
        } else if kind.is_symlink() && may_descend() && full.is_dir() {
            let error = Error::invalid("wildcards follow no symbolic link to a directory");
            self.listing.faults.push((path + "/", error.hint("name it in `path`, before any wildcard")));
        } else if self.pattern.matches(&path) {
            match self.file(&full, &path, kind.is_symlink()) {
                Ok(Some(found)) => self.files.push(found),
                Ok(None) => {}
                Err(error) => self.listing.faults.push((path, error)),
            }
        }
    }

    /// Examines a matching entry. Returns `None` if it has gone, or is not a regular file.
    fn file(&self, full: &Path, path: &str, is_link: bool) -> Result<Option<Found>> {
        let target = if is_link { Some(self.confinement.target(&self.directory.join(path)?)?) } else { None };
        match optional(fs::metadata(full).map_err(|error| failed("open", full, error)))? {
            Some(metadata) if metadata.is_file() => {
                Ok(Some(Found { path: path.to_owned(), target, metadata }))
            }
            _ => Ok(None),
        }
    }
}
