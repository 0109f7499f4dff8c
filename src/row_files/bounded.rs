//! A reader that limits the length of a line, so that an unterminated one cannot exhaust memory.

use std::io::{self, Read};

/// The longest line, in bytes; it holds the longest row that a write may have, as base64.
const MAX_LINE_BYTES: usize = 16 << 20;

/// Fails after reading `MAX_LINE_BYTES` since the last [`renew`](Self::renew).
#[derive(Debug)]
pub(super) struct Bounded<R> {
    source: R,
    left: usize,
}

impl<R> Bounded<R> {
    pub(super) fn new(source: R) -> Self {
        Bounded { source, left: MAX_LINE_BYTES }
    }

    /// Resets the limit at the start of a line.
    pub(super) fn renew(&mut self) {
        self.left = MAX_LINE_BYTES;
    }
}

impl<R: Read> Read for Bounded<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 {
            let message = format!("a line has more than {MAX_LINE_BYTES} bytes (is a quote left open?)");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }

        let limit = into.len().min(self.left);
        let read = self.source.read(into.get_mut(..limit).unwrap_or_default())?;
        self.left -= read;
        Ok(read)
    }
}
