//! Filling Redis, by its own protocol.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    ops::Range,
};

use super::Server;

/// Commands written together.
const BATCH: usize = 1024;

/// A key as `redis-benchmark` makes it: 16 bytes.
pub(crate) fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// Appends the command that sets the key of this number.
pub(crate) fn push_set(request: &mut Vec<u8>, number: u64, value: &[u8]) {
    write!(request, "*3\r\n$3\r\nSET\r\n$16\r\nkey:{number:012}\r\n${}\r\n", value.len()).expect("memory");
    request.extend_from_slice(value);
    request.extend_from_slice(b"\r\n");
}

impl Server {
    /// Sets the keys of these numbers.
    pub(crate) fn fill(&self, mut numbers: Range<u64>, value: &[u8]) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("redis-server listens");
        let mut answers = BufReader::new(stream.try_clone().expect("a handle"));
        while !numbers.is_empty() {
            let batch: Vec<u64> = numbers.by_ref().take(BATCH).collect();
            let mut request = Vec::new();
            batch.iter().for_each(|number| push_set(&mut request, *number, value));
            stream.write_all(&request).expect("redis-server reads");
            for _ in &batch {
                let mut line = String::new();
                answers.read_line(&mut line).expect("redis-server answers");
                assert_eq!(line, "+OK\r\n");
            }
        }
    }
}
