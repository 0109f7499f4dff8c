//! Answers the call [`GetAudit`] with the newest lines of the audit logs of all nodes.
//!
//! Each node has its own file. The node that the client asks collects the last lines from every node, and
//! merges them by time.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use embergrid_api::{
    admin::GetAudit,
    report::activity::{AuditLine, AuditLog, NodeAuditLine},
};
use embergrid_net::{Call, Lane, Net};
use embergrid_types::{Error, Result, Timestamp};
use serde::{Deserialize, Serialize};

use super::file;
use crate::{
    access::{Context, Handle},
    flow_control::offload::always_offload,
    peers::REPORT_TIMEOUT,
    service::Service,
};

/// The most lines of one request.
const MAX_LINES: usize = 1_000;
const DEFAULT_LINES: usize = 100;
/// The most bytes that a node reads for one request. No line is longer.
const MAX_BYTES: u64 = 1 << 20;

/// Asks a node for this many of its newest lines.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct GetLines(usize);

impl Call for GetLines {
    const NAME: &'static str = "server.audit";
    const LANE: Lane = Lane::Bulk;
    type Answer = Vec<AuditLine>;
}

impl Handle<GetAudit> for Service {
    async fn handle(&self, _: &mut Context, GetAudit { lines }: GetAudit) -> Result<AuditLog> {
        let limit = lines.unwrap_or(DEFAULT_LINES);
        if limit > MAX_LINES {
            return Err(Error::invalid(format!("a request gets at most {MAX_LINES} lines, not {limit}"))
                .hint("older lines are in the audit file of each node"));
        }

        let own = read(self.audit_file.clone(), limit);
        let (parts, warnings) = self.grid.gather(&GetLines(limit), REPORT_TIMEOUT, own).await;

        let mut lines = Vec::new();
        for (node, part) in parts {
            lines.extend(part.into_iter().map(|line| NodeAuditLine { node: node.name.clone(), line }));
        }
        lines.sort_by_cached_key(|one| std::cmp::Reverse(one.line.at.parse::<Timestamp>().ok()));
        lines.truncate(limit);
        Ok(AuditLog { lines, warnings })
    }
}

async fn read(path: Option<PathBuf>, limit: usize) -> Result<Vec<AuditLine>> {
    let path = path
        .ok_or_else(|| Error::not_found("it has no audit log; give it `--data-dir` or `node.audit_file`"))?;
    always_offload(move || newest_lines(&path, limit)).await
}

/// The last lines of the file and its predecessor, newest first. Lines that are cut off are skipped.
fn newest_lines(path: &Path, limit: usize) -> Result<Vec<AuditLine>> {
    let mut lines = Vec::new();
    let mut bytes_left = MAX_BYTES;
    for path in [path.to_owned(), file::rotated(path, 1)] {
        let missing = limit - lines.len();
        let tail = match file::tail(&path, bytes_left) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            tail => {
                tail.map_err(|error| Error::unavailable(format!("its audit log cannot be read: {error}")))?
            }
        };

        bytes_left -= tail.len() as u64;
        let parsed = tail.rsplit(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        lines.extend(parsed.take(missing).collect::<Vec<AuditLine>>());
    }
    Ok(lines)
}

/// Registers the handler that sends this node's newest lines to other nodes.
pub(crate) fn serve(path: Option<PathBuf>, net: &Net) {
    net.answer(move |_, GetLines(limit)| read(path.clone(), limit.min(MAX_LINES)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::audit::Record;

    #[test]
    fn the_newest_lines_continue_in_the_rotated_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let longest = Record::new(Some(&"u".repeat(64)), None, "Admin/Apply", Some("\"".repeat(999)), None);
        let lines = |counts: std::ops::Range<u64>| {
            String::from_iter(counts.map(|count| longest.line(Timestamp(0), count)))
        };
        std::fs::write(file::rotated(&path, 1), lines(0..50)).unwrap();
        std::fs::write(&path, lines(50..53) + r#"{"at": "cut o"#).unwrap();
        let counts =
            |limit| Vec::from_iter(newest_lines(&path, limit).unwrap().iter().map(|line| line.count));
        assert_eq!(counts(5), [52, 51, 50, 49, 48]);
        assert_eq!((counts(0).len(), counts(40).len(), counts(MAX_LINES).len()), (0, 40, 53));
        assert!(newest_lines(directory.path(), 1).is_err(), "no regular file");
    }
}
