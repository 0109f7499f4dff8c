//! Confines the file access of connectors to the directories in the setting `connectors.roots`, and to the
//! directories of one *connection*, the resource by which a user names a directory for sources, sinks or
//! backups.
//!
//! Users choose the paths, so neither `..` nor a symbolic link may lead them to other files of the node. A
//! path is first resolved and checked. The resolved path is then opened component by component, without
//! following links. So the check holds for the opened file, even if a link is swapped in meanwhile.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use embergrid_api::resource::connection::Serves;
use embergrid_core::archive::DataFile;
use embergrid_types::{Error, Result};
use rustix::fs::{Mode, OFlags, openat};

use crate::{Options, backup_names};

/// The flags for opening one component of a path. Without `NONBLOCK`, opening a FIFO would wait for a writer.
const READ: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK);

/// The resolved directories that connectors may and may not use.
pub(super) struct Confinement {
    roots: Vec<PathBuf>,
    /// The node's data and secrets directories, which are forbidden even under a root.
    private: Vec<PathBuf>,
    scope: Option<Scope>,
    serves: Serves,
}

/// The directory of a connection, and the places to which links in it may lead.
struct Scope {
    /// The directory as the connection names it.
    directory: PathBuf,
    /// The directory with its links resolved.
    resolved: PathBuf,
    /// The relative directories into which links may lead.
    targets: Vec<PathBuf>,
}

impl Scope {
    /// Whether `path` has no link below the directory, or leads into one of the targets.
    fn allows(&self, path: &Path, resolved: &Path) -> bool {
        let Ok(named) = path.strip_prefix(&self.directory) else { return false };
        let Ok(found) = resolved.strip_prefix(&self.resolved) else { return false };
        found == named || self.targets.iter().any(|target| found.starts_with(target))
    }
}

impl Confinement {
    pub(super) fn new(options: &Options) -> Self {
        let resolve = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
        Confinement {
            roots: options.roots.iter().map(resolve).collect(),
            private: options.data_dir.iter().chain(&options.secrets_dir).map(resolve).collect(),
            scope: None,
            serves: Serves::Both,
        }
    }

    /// Sets what the connection serves, which decides whether it may use the files of backups or of archives.
    pub(super) fn serving(self, serves: Serves) -> Self {
        Confinement { serves, ..self }
    }

    /// Narrows the confinement to `directory`, in which links may lead only into the relative directories
    /// `targets`.
    pub(super) fn within(self, directory: &Path, targets: &[PathBuf]) -> Result<Self> {
        let scope = Scope {
            directory: directory.to_owned(),
            resolved: self.resolve(directory)?,
            targets: targets.to_vec(),
        };
        Ok(Confinement { scope: Some(scope), ..self })
    }

    /// Whether a resolved path is in the data or the secrets directory.
    pub(super) fn is_private(&self, path: &Path) -> bool {
        self.private.iter().any(|private| path.starts_with(private))
    }

    /// Returns the root that contains `resolved`, or fails if that path is forbidden. Errors show the
    /// unresolved `path`, so that they do not reveal where its links lead.
    pub(super) fn root_of(&self, resolved: &Path, path: &Path) -> Result<&Path> {
        if self.is_private(resolved) {
            return Err(Error::invalid(format!(
                "{} is in the node's data or secrets directory",
                path.display()
            ))
            .hint("connectors never use those; choose another directory"));
        }

        match self.roots.iter().find(|root| resolved.starts_with(root)) {
            Some(root) => Ok(root),
            None => Err(Error::invalid(format!("{} is not under `connectors.roots`", path.display())).hint(
                "add its directory to `roots` in the `[connectors]` settings of the node, and restart \
                 the node",
            )),
        }
    }

    /// Resolves the links in `path`, and checks that the result may be used.
    ///
    /// Errors do not reveal whether a file outside the roots or the scope exists.
    pub(super) fn resolve(&self, path: &Path) -> Result<PathBuf> {
        // A missing path is judged by its nearest existing ancestor. So a forbidden path gives the same error
        // whether it exists or not.
        let resolved = path.canonicalize();
        let (named, existing) = match &resolved {
            Ok(resolved) => (path, resolved.clone()),
            Err(_) => path
                .ancestors()
                .find_map(|ancestor| Some((ancestor, ancestor.canonicalize().ok()?)))
                .unwrap_or((path, PathBuf::new())),
        };

        // The ancestors of a root are usually forbidden, but a missing root is reported as missing.
        let is_missing_root = resolved.is_err() && self.roots.iter().any(|root| root == path);
        if !is_missing_root {
            self.root_of(&existing, path)?;
        }

        if self.scope.as_ref().is_some_and(|scope| !scope.allows(named, &existing)) {
            let message = format!("{} leads through a symbolic link that is not allowed", path.display());
            return Err(Error::invalid(message).hint(
                "a source follows links only within the `directory` and the `paths` of its connection, \
                 and a sink follows none",
            ));
        }

        // The catalog keeps other connections away from the directories of backups and archives, but it sees
        // no links or mounts. So both are also recognized here, by the names of their directories.
        let names = || existing.iter().filter_map(|name| name.to_str());
        if self.serves != Serves::Archives && names().any(|name| name.starts_with(DataFile::DAY_PREFIX)) {
            return Err(Error::invalid(format!("{} is in the archive of a map", path.display()))
                .hint("only a connection with `serves = \"archives\"` may use it"));
        }
        if self.serves != Serves::Backups && names().any(backup_names::is_name) {
            return Err(Error::invalid(format!(
                "{} is in a directory with the name of a scheduled backup",
                path.display()
            ))
            .hint(
                "only a connection with `serves = \"backups\"` may use it; if it is not a backup, rename it",
            ));
        }

        resolved.map_err(|error| failed("open", path, error))
    }

    /// The target of a link, relative to the directory of the connection. The error does not reveal whether
    /// the target exists.
    pub(super) fn target(&self, link: &Path) -> Result<String> {
        let relative = |resolved: PathBuf| {
            let scope = self.scope.as_ref()?;
            let target = resolved.strip_prefix(&scope.resolved).ok()?;
            target.to_str().map(str::to_owned)
        };
        self.resolve(link).ok().and_then(relative).ok_or_else(|| {
            Error::invalid("it is a symbolic link whose target is missing or not allowed")
                .hint("the `directory` and the `paths` of the connection must include the target")
        })
    }

    /// Opens a file or a directory for reading.
    pub(super) fn open(&self, path: &Path) -> Result<OwnedFd> {
        let resolved = self.resolve(path)?;
        let root = self.root_of(&resolved, path)?;

        // The resolved path has no links. If a component has become one since the check, `NOFOLLOW` makes its
        // opening fail.
        let open_error = |error| failed("open", path, error);
        let mut opened = rustix::fs::open(root, READ, Mode::empty()).map_err(open_error)?;
        for name in resolved.components().skip(root.components().count()) {
            opened = openat(opened, name.as_os_str(), READ, Mode::empty()).map_err(open_error)?;
        }
        Ok(opened)
    }

    /// Opens a regular file for reading.
    pub(super) fn open_file(&self, path: &Path) -> Result<File> {
        let file = File::from(self.open(path)?);
        if !file.metadata().map_err(|error| failed("open", path, error))?.is_file() {
            return Err(Error::invalid(format!("{} is not a regular file", path.display())));
        }
        Ok(file)
    }
}

/// Translates the error of a file operation. A missing file gives `not_found`.
pub(super) fn failed(verb: &str, path: &Path, error: impl Into<io::Error>) -> Error {
    let error = error.into();
    let message = format!("failed to {verb} {}: {error}", path.display());
    match error.kind() {
        ErrorKind::NotFound => {
            Error::not_found(message).hint("check the path, and that it exists on this node")
        }
        ErrorKind::PermissionDenied => Error::invalid(message).hint("give the node's user access to it"),
        _ => Error::unavailable(message),
    }
}

impl Options {
    /// Reads the file at an absolute path under `roots`. Fails if it has more than `max_bytes`.
    pub(crate) fn read_file(&self, path: &str, max_bytes: u64) -> Result<Vec<u8>> {
        if !Path::new(path).is_absolute() {
            return Err(Error::invalid(format!("expected an absolute path, got `{path}`")));
        }
        let file = Confinement::new(self).open_file(path.as_ref())?;

        // One byte more than the limit is read, to detect a longer file.
        let mut content = Vec::new();
        let read = file.take(max_bytes.saturating_add(1)).read_to_end(&mut content);
        let length = read.map_err(|error| failed("read", path.as_ref(), error))?;
        if length as u64 > max_bytes {
            return Err(Error::invalid(format!("{path} is larger than the limit of {max_bytes} bytes")));
        }
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn only_regular_files_under_a_root_are_read() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().join(path);
        fs::create_dir_all(at("root/data")).unwrap();
        for file in ["outside", "root/inside", "root/data/log"] {
            fs::write(at(file), "abc").unwrap();
        }
        for (link, target) in
            [("root/out", "outside"), ("root/in", "root/inside"), ("root/log", "root/data/log")]
        {
            symlink(at(target), at(link)).unwrap();
        }
        let options =
            Options { roots: vec![at("root")], data_dir: Some(at("root/data")), ..Options::default() };
        let read = |path: &str, max_bytes| options.read_file(at(path).to_str().unwrap(), max_bytes);

        assert_eq!(read("root/in", 3).unwrap(), b"abc");
        assert!(read("root/inside", 2).is_err());
        for path in ["outside", "missing", "root/../outside", "root/out", "root/data/log", "root/log", "root"]
        {
            assert_eq!(read(path, 3).unwrap_err().class, embergrid_types::Class::Invalid, "{path}");
        }
    }
}
