//! A log file that rotates by size: the disk cannot be filled by those who are refused.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The size past which a file is set aside.
const MAX_BYTES: u64 = 16 << 20;
/// The files that are kept beside the present one: `.1` is the latest.
const KEPT: u32 = 9;

/// A file that is appended to.
#[derive(Debug)]
pub(super) struct RotatingFile {
    path: PathBuf,
    file: File,
    max_bytes: u64,
}

impl RotatingFile {
    /// Opens the file, or creates it for this process's user alone.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(RotatingFile { path: path.to_owned(), file: append_to(path)?, max_bytes: MAX_BYTES })
    }

    /// Appends whole lines, or none, to the file that has the name now: others may move, remove or empty it.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        // The old handle is closed after the new one is open, so the reader of a pipe sees no end.
        self.file = append_to(&self.path)?;
        let mut bytes = self.file.metadata()?.len();
        if bytes > 0 && bytes + lines.len() as u64 > self.max_bytes {
            self.rotate()?;
            bytes = 0;
        }
        // A full disk may take a part of a line.
        self.file.write_all(lines).inspect_err(|_| drop(self.file.set_len(bytes)))
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (1..KEPT).rev() {
            rename(&self.aside(number), &self.aside(number + 1))?;
        }
        rename(&self.path, &self.aside(1))?;
        self.file = append_to(&self.path)?;
        Ok(())
    }

    fn aside(&self, number: u32) -> PathBuf {
        let mut path = OsString::from(&self.path);
        path.push(format!(".{number}"));
        path.into()
    }
}

/// Renames a file, if it is there: others may move it away.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.append(true).create(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_set_aside_and_the_oldest_goes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let mut log = RotatingFile { max_bytes: 10, ..RotatingFile::open(&path).unwrap() };
        for number in 0..30 {
            log.append(format!("{number:03}\n").as_bytes()).unwrap();
        }
        let read = |path: PathBuf| fs::read_to_string(path).unwrap();
        assert_eq!(read(path.clone()), "028\n029\n");
        assert_eq!(read(log.aside(1)), "026\n027\n");
        assert_eq!(read(log.aside(KEPT)), "010\n011\n");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 10);
        // Somebody has moved the file away.
        fs::remove_file(&path).unwrap();
        log.append(b"028\n029\n").unwrap();
        assert_eq!(read(path.clone()), "028\n029\n");
        assert_eq!(read(log.aside(1)), "026\n027\n");
        // It goes on where it was.
        drop(log);
        let mut log = RotatingFile { max_bytes: 10, ..RotatingFile::open(&path).unwrap() };
        log.append(b"030\n").unwrap();
        assert_eq!((read(path), read(log.aside(1))), ("030\n".to_owned(), "028\n029\n".to_owned()));
    }
}
