//! Idempotency keys: a client's name for a write, under which its retries get the first answer (protocol rule
//! 85). This file parses the headers of a request, and derives a request id for each of its writes.
//!
//! Partitions deduplicate writes by request id, which is a session and a number, so keys are mapped to those.
//! A key without numbers becomes a separate session for each row, with a single request. A numbered key
//! becomes one session for all rows, whose client counts its writes and acknowledges their answers. A
//! fingerprint of the write tells a retry from another request with the same key.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{self, RowRef, Scalar};
use embergrid_catalog::UserId;
use embergrid_client::wire::v1::{self, op::Verb};
use embergrid_core::partition::MapView;
use embergrid_types::{Digest, Error, Fingerprint, Key, KeyUser, RequestId, Result, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::access::Caller;

const MAX_KEY_BYTES: usize = 255;
/// The highest number of a first write. It is half the range, so that adding the index of a row cannot
/// overflow.
const MAX_NUMBER: u64 = i64::MAX as u64;

/// The idempotency key of a request, bound to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The digest of the user's id and the key.
    scope: Digest,
    user: KeyUser,
    numbers: Option<Numbers>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Numbers {
    /// The number of the request's first write.
    first: u64,
    acknowledged_below: u64,
}

/// Idempotent write: the id and the fingerprint by which the primary recognises its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyedWrite {
    pub(crate) id: RequestId,
    pub(crate) acknowledged_below: u64,
    pub(crate) fingerprint: Fingerprint,
}

impl IdempotencyKey {
    /// The HTTP headers, or the gRPC metadata, that [`parse`](Self::parse) reads.
    pub const HEADERS: [&str; 3] =
        ["idempotency-key", "idempotency-number", "idempotency-acknowledged-below"];

    /// Reads the key of a request, if it has one. `values` gives all values of a header.
    ///
    /// # Errors
    /// `invalid` if a header is malformed or repeated, or lacks another that it needs.
    pub fn parse<'a, I>(caller: &Caller, values: impl Fn(&'static str) -> I) -> Result<Option<Self>>
    where
        I: Iterator<Item = &'a [u8]>,
    {
        Self::of_user(caller.id().unwrap_or_default(), values)
    }

    fn of_user<'a, I>(user: UserId, values: impl Fn(&'static str) -> I) -> Result<Option<Self>>
    where
        I: Iterator<Item = &'a [u8]>,
    {
        let [key, number, acknowledged] = Self::HEADERS.map(|name| single(name, values(name)));
        let (key, numbers) = match (key?, number?, acknowledged?) {
            (None, None, None) => return Ok(None),
            (Some(key), None, None) => (key, None),
            (Some(key), Some(first), Some(below)) => (key, Some(Numbers::parse(first, below)?)),
            _ => {
                let [key, number, acknowledged] = Self::HEADERS;
                return Err(Error::invalid(format!(
                    "`{key}`, `{number}` and `{acknowledged}` must be sent together"
                ))
                .hint(format!("send all three, or only `{key}`")));
            }
        };
        Ok(Some(IdempotencyKey { numbers, ..Self::new(user, key)? }))
    }

    /// A key without numbers.
    pub(crate) fn new(user: UserId, key: &[u8]) -> Result<Self> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) || !key.iter().all(u8::is_ascii_graphic) {
            return Err(Error::invalid(format!(
                "an idempotency key has 1 to {MAX_KEY_BYTES} visible ASCII characters, and no space"
            ))
            .hint("use a UUID, or the id of the event"));
        }

        let scope = Digest::of(&[&user.0.to_le_bytes(), key].concat());
        Ok(IdempotencyKey { scope, user: KeyUser(user.0 as u16), numbers: None })
    }

    /// The error for a key on a request that changes something, and cannot use it.
    pub fn unsupported() -> Error {
        Error::invalid("only the writes of rows take an idempotency key, so nothing was done")
            .hint("send this request without one; before you retry it, check whether it has taken effect")
    }

    /// Identifies one write of the request; none for a read.
    ///
    /// A numbered key identifies the write by its `index` in the request. Any other key does so by its row
    /// and its `occurrence`: the number of earlier writes of the request to the row with the given whole key.
    pub(crate) fn identify(
        &self,
        map: &MapView,
        key: &Key,
        verb: &Verb,
        index: u64,
        occurrence: impl FnOnce(&Key) -> u64,
    ) -> Option<KeyedWrite> {
        if verb.is_read() {
            return None;
        }

        let completed = completed_key(map, key, verb);
        let key = completed.as_ref().unwrap_or(key);
        let row = [&map.map.id.0.to_le_bytes(), key.packed()].concat();
        let (scope, number, acknowledged_below) = match self.numbers {
            Some(numbers) => (self.scope, numbers.first + index, numbers.acknowledged_below),
            None => (Digest::of(&[&self.scope.0[..], &occurrence(key).to_le_bytes(), &row].concat()), 1, 0),
        };

        // The session id is made from the first eight bytes of the digest.
        let session =
            SessionId::of_key(scope.0.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)));

        // The fingerprint covers the whole scope, so two scopes with the same session reject each other
        // instead of sharing an answer.
        let fingerprint =
            Fingerprinter(Xxh3::new()).bytes(scope.0).bytes(row).verb(map, verb).finish(self.user);
        Some(KeyedWrite { id: RequestId { session, number }, acknowledged_below, fingerprint })
    }
}

impl Numbers {
    fn parse(first: &[u8], acknowledged_below: &[u8]) -> Result<Self> {
        let number = |text| str::from_utf8(text).ok()?.parse::<u64>().ok();
        match (number(first), number(acknowledged_below)) {
            (Some(first @ ..=MAX_NUMBER), Some(below @ 1..)) if below <= first => {
                Ok(Numbers { first, acknowledged_below: below })
            }
            _ => {
                let [_, number, acknowledged] = IdempotencyKey::HEADERS;
                Err(Error::invalid(format!(
                    "`{number}` and `{acknowledged}` are integers from 1 to {MAX_NUMBER}"
                ))
                .hint("the second is the lowest number without an answer, so it is at most the first"))
            }
        }
    }
}

fn single<'a>(name: &str, mut values: impl Iterator<Item = &'a [u8]>) -> Result<Option<&'a [u8]>> {
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(Error::invalid(format!("`{name}` is given twice"))),
    }
}

/// The key of a put, completed with the affinity in its row. The affinity is the value that decides the
/// partition, and is part of the row's identity. `None` if there is nothing to complete.
fn completed_key(map: &MapView, key: &Key, verb: &Verb) -> Option<Key> {
    let (Verb::Put(put), Some(schema)) = (verb, map.map.schema()) else { return None };
    schema.affinity()?;
    row::with_affinity(key.clone(), RowRef::new(schema, &put.value).ok()?).ok()
}

/// Computes a fingerprint. It does not use `std::hash`, whose encoding may differ between the builds of two
/// nodes.
struct Fingerprinter(Xxh3);

impl Fingerprinter {
    fn bytes(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.update(&(bytes.as_ref().len() as u64).to_le_bytes());
        self.0.update(bytes.as_ref());
        self
    }

    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) -> &mut Self {
        self.bytes(numbers.map(u64::to_le_bytes).as_flattened())
    }

    /// Adds what the client has asked for, and nothing that nodes add.
    fn verb(&mut self, map: &MapView, verb: &Verb) -> &mut Self {
        match verb {
            Verb::Put(put) => {
                let options = [put.mode as u64, put.expected_version, put.want_old.into(), put.ttl_ms];
                self.bytes("put").numbers(options).row(map, &put.value)
            }
            Verb::Patch(v1::PatchOp { assigned, values, corrects }) => {
                // `assigned` is a bitmap of columns. Its trailing zero bytes depend on the number of columns,
                // and are left out.
                let used = assigned.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                self.bytes(if *corrects { "correction" } else { "patch" })
                    .bytes(&assigned[..used])
                    .row(map, values)
            }
            Verb::Remove(v1::RemoveOp { expected_version: version, want_old, .. }) => self
                .bytes("remove")
                .numbers([version.is_some().into(), version.unwrap_or_default(), (*want_old).into()]),
            Verb::SetTtl(op) => self.bytes("ttl").numbers([op.ttl_ms]),
            Verb::Execute(op) => self.bytes("execute").bytes(&op.update),
            Verb::Invoke(op) => self.bytes("invoke").bytes(&op.processor).bytes(&op.argument),
            Verb::Get(_) | Verb::Features(_) | Verb::Locate(_) => self,
        }
    }

    /// Adds values instead of packed bytes, which change when the map gains a column between two attempts.
    fn row(&mut self, map: &MapView, packed: &[u8]) -> &mut Self {
        let Some(row) = map.map.schema().and_then(|schema| RowRef::new(schema, packed).ok()) else {
            return self.bytes(packed);
        };
        for (name, value) in row.named_values() {
            match value {
                Scalar::Null => continue,
                Scalar::Bool(value) => self.bytes([value.into()]),
                // The column may be widened between two attempts.
                Scalar::I32(value) => self.bytes(i64::from(value).to_le_bytes()),
                Scalar::I64(value) | Scalar::Timestamp(Timestamp(value)) => self.bytes(value.to_le_bytes()),
                Scalar::F32(value) => self.bytes(value.to_le_bytes()),
                Scalar::F64(value) => self.bytes(value.to_le_bytes()),
                Scalar::Str(text) => self.bytes(text),
                Scalar::Bytes(bytes) => self.bytes(bytes),
                Scalar::Vector(vector) => self.bytes(vector.as_le_bytes()),
                Scalar::List(list) => self.bytes(list.as_bytes()),
            }
            .bytes(name);
        }
        self
    }

    fn finish(&self, user: KeyUser) -> Fingerprint {
        Fingerprint::new(user, self.0.digest())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(user: u32, headers: &[(usize, &'static str)]) -> Result<Option<IdempotencyKey>> {
        IdempotencyKey::of_user(UserId(user), |name| {
            let given = headers.iter().filter(move |(at, _)| IdempotencyKey::HEADERS[*at] == name);
            given.map(|(_, value)| value.as_bytes())
        })
    }

    #[test]
    fn a_key_belongs_to_its_user() {
        assert_eq!(parse(1, &[]), Ok(None));
        assert_eq!(parse(1, &[(0, "k")]), parse(1, &[(0, "k")]));
        assert_ne!(parse(1, &[(0, "k")]), parse(2, &[(0, "k")]));
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let long = "k".repeat(MAX_KEY_BYTES + 1).leak();
        let cases: [(&[(usize, &str)], &str); 9] = [
            (&[(0, "")], "1 to 255 visible ASCII"),
            (&[(0, long)], "1 to 255 visible ASCII"),
            (&[(0, "a, b")], "1 to 255 visible ASCII"),
            (&[(0, "a"), (0, "b")], "given twice"),
            (&[(0, "a"), (1, "1")], "must be sent together"),
            (&[(1, "1"), (2, "1")], "must be sent together"),
            (&[(0, "a"), (1, "1"), (2, "0")], "integers from 1"),
            (&[(0, "a"), (1, "1"), (2, "2")], "integers from 1"),
            (&[(0, "a"), (1, "18446744073709551615"), (2, "1")], "integers from 1"),
        ];
        for (headers, expected) in cases {
            let error = parse(1, headers).unwrap_err();
            assert!(error.message.contains(expected), "{headers:?}: {error}");
        }
    }
}
