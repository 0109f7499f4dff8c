//! Glob patterns over relative paths.

use glob::MatchOptions;

use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::MAX_FINISHED_FILES;

/// The most directory levels that `**` descends.
const MAX_DEPTH: usize = 32;

/// A glob pattern in which only `**` crosses directories.
#[derive(Clone)]
pub(super) struct Pattern {
    glob: glob::Pattern,
    /// The leading directories that have no wildcard, each with its `/`.
    pub(super) prefix: String,
    /// The most directory levels between the prefix and a file.
    pub(super) depth: usize,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Result<Self> {
        check_relative(text)?;
        let glob = glob::Pattern::new(text)
            .map_err(|error| Error::invalid(format!("`{text}` is not a glob pattern: {}", error.msg)))?;
        let literal = &text[..text.find(['*', '?', '[']).unwrap_or(text.len())];
        let (prefix, rest) = text.split_at(literal.rfind('/').map_or(0, |slash| slash + 1));
        let depth = if rest.contains("**") { MAX_DEPTH } else { rest.matches('/').count() };
        Ok(Pattern { glob, prefix: prefix.to_owned(), depth })
    }

    /// The pattern of all files in the directories that this one looks into.
    pub(super) fn siblings(&self) -> Result<Self> {
        match self.glob.as_str().rsplit_once('/') {
            _ if self.glob.as_str().ends_with("**") => Ok(self.clone()),
            Some((directories, _)) => Pattern::new(&format!("{directories}/*")),
            None => Pattern::new("*"),
        }
    }

    pub(super) fn matches(&self, path: &str) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        path.strip_prefix(&self.prefix).is_some_and(|rest| !rest.split('/').any(is_hidden))
            && self.glob.matches_with(path, options)
    }

    /// Bounds a listing by the number of files that a source can remember.
    pub(super) fn check_count(&self, files: usize) -> Result<()> {
        if files <= MAX_FINISHED_FILES {
            return Ok(());
        }
        Err(Error::invalid(format!("more than {MAX_FINISHED_FILES} files match `{}`", self.glob))
            .hint("move old files away, or narrow `path`"))
    }
}

/// Writers give such names to files that are incomplete, or are not data.
pub(super) fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '_'])
}

/// Refuses a path that could leave the directory of its connection.
pub(super) fn check_relative(path: &str) -> Result<()> {
    if path.starts_with('/') || path.split('/').any(|name| name == ".." || name == ".") {
        return Err(Error::invalid(format!("expected a relative path without `.` or `..`, got `{path}`"))
            .hint("write it relative to the directory or the bucket of the connection"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_neither_slashes_nor_hidden_names() {
        let flat = Pattern::new("_in/*.json").unwrap();
        assert!(flat.matches("_in/a.json") && !flat.matches("_in/x/a.json") && !flat.matches("_in/.a.json"));
        assert!(flat.siblings().unwrap().matches("_in/a.json.1"));
        let deep = Pattern::new("in/**/*.json").unwrap();
        assert!(
            deep.matches("in/a.json") && deep.matches("in/x/y/a.json") && !deep.matches("in/_tmp/a.json")
        );
        assert!(Pattern::new("../*").is_err() && Pattern::new("/etc/*").is_err());
    }
}
