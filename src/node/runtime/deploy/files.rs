//! Assembles the files of a model version from the chunks of an upload. They are held in memory, so their
//! number and their total size are limited.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use embergrid_types::{Error, Result};

/// The maximum number of files of one model.
const MAX_FILES: usize = 1_024;
/// The longest path of a file.
const MAX_PATH_BYTES: usize = 1_024;

/// The files of a model that have arrived so far.
#[derive(Debug)]
pub struct IncomingFiles {
    files: BTreeMap<String, BytesMut>,
    /// The total size of paths and contents.
    bytes: usize,
    most_bytes: usize,
}

impl IncomingFiles {
    /// An empty set of files, with a limit on their total size in bytes.
    pub fn new(most_bytes: usize) -> Self {
        IncomingFiles { files: BTreeMap::new(), bytes: 0, most_bytes }
    }

    /// The number of bytes received of a file.
    pub(super) fn length(&self, path: &str) -> usize {
        self.files.get(path).map_or(0, BytesMut::len)
    }

    /// Appends to a file.
    pub fn append(&mut self, path: String, content: &[u8]) -> Result<()> {
        if path.len() > MAX_PATH_BYTES {
            return Err(Error::invalid(format!("the path of a model's file has {} bytes", path.len()))
                .hint(format!("the limit is {MAX_PATH_BYTES} bytes")));
        }

        let is_new = !self.files.contains_key(&path);
        if is_new && self.files.len() == MAX_FILES {
            return Err(Error::invalid(format!("the model has more than {MAX_FILES} files"))
                .hint("upload the model, its manifest and golden samples, nothing else"));
        }

        let bytes = self.bytes + content.len() + if is_new { path.len() } else { 0 };
        if bytes > self.most_bytes {
            return Err(Error::invalid(format!(
                "the model's files have more than {} bytes",
                self.most_bytes
            ))
            .hint("the limit is the node's `server.model_bytes`"));
        }

        self.bytes = bytes;
        self.files.entry(path).or_default().extend_from_slice(content);
        Ok(())
    }

    /// Returns the contents of all files, by path.
    pub fn finish(self) -> BTreeMap<String, Bytes> {
        self.files.into_iter().map(|(path, content)| (path, content.freeze())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_count_and_are_short() {
        let mut files = IncomingFiles::new(10);
        files.append("ab".to_owned(), b"123").unwrap();
        files.append("ab".to_owned(), b"456").unwrap();
        assert_eq!(
            files.append("cde".to_owned(), b"").unwrap_err().message,
            "the model's files have more than 10 bytes"
        );
        files.append("cd".to_owned(), b"").unwrap();
        assert_eq!((files.length("ab"), files.length("cd"), files.length("x")), (6, 0, 0));
        assert_eq!(files.finish()["ab"], "123456");

        let mut files = IncomingFiles::new(usize::MAX);
        let error = files.append("a".repeat(MAX_PATH_BYTES + 1), b"").unwrap_err();
        assert_eq!(error.message, "the path of a model's file has 1025 bytes");
        (0..MAX_FILES).for_each(|number| files.append(number.to_string(), b"").unwrap());
        assert_eq!(
            files.append("one more".to_owned(), b"").unwrap_err().message,
            "the model has more than 1024 files"
        );
        files.append("0".to_owned(), b"more of it").unwrap();
    }
}
