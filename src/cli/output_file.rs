//! Atomic replacement of a file: it is written under a temporary name, and renamed when it is complete.
//!
//! A file that cannot be renamed over (a mount point, a hard link, a file in a read-only directory) is
//! overwritten from the complete temporary file. Pipes, devices and open descriptors are written directly.

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

/// The maximum length of a chain of symbolic links, as in Linux.
const MAX_LINKS: usize = 40;

/// A file that a command writes. Dropping it without [`commit`](Self::commit) leaves the earlier file as it
/// was.
#[derive(Debug)]
pub(super) enum OutputFile {
    /// A pipe, device or descriptor, which is written directly.
    Stream(File),
    /// A temporary file that will replace `target`, which is not a symbolic link.
    Staged { temporary: NamedTempFile, target: PathBuf },
}

impl OutputFile {
    /// Opens `path` for writing. Fails in the same cases as `File::create`.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let is_special = fs::metadata(path).is_ok_and(|file| !file.is_file());
        let target = match follow_links(path) {
            Some(target) if !is_special => target,
            _ => return File::options().append(true).open(path).map(OutputFile::Stream),
        };

        // A rename would also replace a file that may not be written, so check by opening it.
        let exists = match File::options().write(true).open(&target) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            opened => opened.is_ok(),
        };

        let mut builder = tempfile::Builder::new();
        builder.prefix(".embergrid-").suffix(".partial");
        #[cfg(unix)]
        if !exists {
            // A new file gets the usual permissions, less the umask. The replacement of an existing file
            // stays private until it gets that file's permissions.
            builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
        }

        // A rename works only within one file system, so the temporary file lies beside the target. If that
        // directory is read-only, it goes to the system's temporary directory, and is copied at the commit.
        let temporary = builder.tempfile_in(parent_of(&target)).or_else(|error| match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem if exists => builder.tempfile(),
            _ => Err(error),
        })?;
        Ok(OutputFile::Staged { temporary, target })
    }

    /// The file to write to.
    pub(super) fn file(&self) -> &File {
        match self {
            OutputFile::Stream(file) => file,
            OutputFile::Staged { temporary, .. } => temporary.as_file(),
        }
    }

    /// Replaces the earlier file with the new contents.
    pub(super) fn commit(self) -> io::Result<()> {
        let OutputFile::Staged { temporary, target } = self else { return Ok(()) };
        temporary.as_file().sync_all()?;

        let Ok(earlier) = fs::metadata(&target) else { return Ok(temporary.persist(&target).map(drop)?) };
        if !inherit(temporary.as_file(), &earlier) {
            return overwrite(&target, temporary.as_file());
        }
        temporary.persist(&target).map(drop).or_else(|failed| overwrite(&target, failed.file.as_file()))
    }
}

/// Whether a path is a name of stdout.
pub(super) fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| path == Path::new(name))
}

/// Resolves a chain of symbolic links; the target need not exist. Returns `None` for a cycle, or for a chain
/// through an open descriptor.
fn follow_links(path: &Path) -> Option<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let directory = parent_of(&path);
        if fs::canonicalize(directory)
            .is_ok_and(|real| real.starts_with("/proc") || real.starts_with("/dev/fd"))
        {
            return None;
        }
        let Ok(next) = fs::read_link(&path) else { return Some(path) };
        path = directory.join(next);
    }
    None
}

/// The directory of a file; `.` for a bare name.
pub(super) fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Copies the owner and permissions of the earlier file to the new one. Returns false if a rename cannot
/// replace the earlier file.
fn inherit(new: &File, earlier: &Metadata) -> bool {
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        if earlier.nlink() > 1 || fchown(new, Some(earlier.uid()), Some(earlier.gid())).is_err() {
            return false;
        }
    }
    new.set_permissions(earlier.permissions()).is_ok()
}

/// Copies `source` over `target`. The part that extends the file is written first, so that a full disk leaves
/// the old contents intact.
fn overwrite(target: &Path, mut source: &File) -> io::Result<()> {
    let mut target = File::options().write(true).open(target)?;
    let old_len = target.seek(SeekFrom::End(0))?;
    let new_len = source.metadata()?.len();

    source.seek(SeekFrom::Start(old_len))?;
    if let Err(error) = io::copy(&mut source, &mut target) {
        target.set_len(old_len)?;
        return Err(error);
    }

    source.rewind()?;
    target.rewind()?;
    io::copy(&mut source.take(old_len), &mut target)?;
    target.set_len(new_len)?;
    target.sync_all()
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::{
        io::Write,
        os::{
            fd::AsRawFd,
            unix::fs::{PermissionsExt, symlink},
        },
    };

    use super::*;

    fn staged(path: &Path, text: &str) -> OutputFile {
        let output = OutputFile::create(path).unwrap();
        output.file().write_all(text.as_bytes()).unwrap();
        output
    }

    #[test]
    fn a_file_changes_only_at_the_commit_and_keeps_its_links_and_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let [file, soft, hard] = ["file", "soft", "hard"].map(|name| directory.path().join(name));
        symlink("file", &soft).unwrap();
        staged(&soft, "first").commit().unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        drop(staged(&soft, "given up"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "first");
        staged(&soft, "second").commit().unwrap();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
        fs::hard_link(&file, &hard).unwrap();
        for text in ["longer than before", "short"] {
            staged(&soft, text).commit().unwrap();
            assert_eq!(fs::read_to_string(&hard).unwrap(), text);
        }
        assert!(soft.is_symlink());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }

    #[test]
    fn an_open_descriptor_is_appended_to() {
        let mut log = NamedTempFile::new().unwrap();
        log.write_all(b"before, ").unwrap();
        staged(format!("/dev/fd/{}", log.as_raw_fd()).as_ref(), "after").commit().unwrap();
        assert_eq!(fs::read_to_string(log.path()).unwrap(), "before, after");
    }
}
