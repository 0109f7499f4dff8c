//! The records of sources. Each check returns how many it has accepted, and these must be fit for their map.

use std::sync::LazyLock;

use embergrid_base::row::{RowRef, Writer, check, require_affinity};
use embergrid_connectors::Probe;
use embergrid_core::partition::RecordOp;
use embergrid_types::{Key, Result};

/// A column of every kind.
const MAP: &str = "
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [
  { name = 'card', type = 'str' }, { name = 'amount', type = 'f64' },
  { name = 'flag', type = 'bool', nullable = true }, { name = 'small', type = 'i32', nullable = true },
  { name = 'big', type = 'i64', nullable = true }, { name = 'single', type = 'f32', nullable = true },
  { name = 'at', type = 'timestamp', nullable = true }, { name = 'note', type = 'str', nullable = true },
  { name = 'blob', type = 'bytes', nullable = true }, { name = 'v', type = 'vector<f32,2>', nullable = true },
]
";
const NESTED: &str = "columns = { big = 'total.value' }";
const COMPUTED: &str = r#"
where = "amount > 0 OR small < big"
columns.note = "coalesce(note.items[1].sku, card || total)"
columns.single = "v[2] / amount"
columns.at = "coalesce(try_strptime(note, '%d/%b/%Y:%T %z'), to_timestamp(big), at)"
"#;
const PATTERN: &str =
    "^(?<id>[^ ]+) (?<card>[^ ]*) (?<amount>[^ ]+)(?: (?<at>[^ ]*) (?<v>[^ ]*) (?<note>.*))?$";

/// A source that puts, and one that updates.
pub(super) static SOURCES: LazyLock<[Probe; 2]> = LazyLock::new(|| sources(NESTED));
pub(super) static DEBEZIUM: LazyLock<[Probe; 2]> =
    LazyLock::new(|| sources(&format!("envelope = 'debezium'\n{NESTED}")));
static EXPRESSIONS: LazyLock<[Probe; 2]> = LazyLock::new(|| sources(COMPUTED));
static CSV: LazyLock<[Probe; 2]> = LazyLock::new(|| sources("encoding = 'csv'"));
static TEXT: LazyLock<[Probe; 2]> =
    LazyLock::new(|| sources(&format!("encoding = 'text'\npattern = '{PATTERN}'")));

fn sources(spec: &str) -> [Probe; 2] {
    ["put", "update"].map(|write| Probe::new(MAP, &format!("write = '{write}'\n{spec}")))
}

/// Checks the records that each source accepts, and counts them.
pub(super) fn accepted<I>(sources: &[Probe], decode: impl Fn(&Probe) -> I) -> usize
where
    I: IntoIterator<Item = Result<(Key, RecordOp)>>,
{
    let mut count = 0;
    for source in sources {
        let schema = source.schema().expect("a map with columns");
        for (key, op) in decode(source).into_iter().flatten() {
            let checked = match op {
                RecordOp::Put(row) => {
                    RowRef::new(schema, &row).and_then(|row| check(schema, row, Writer::Client))
                }
                RecordOp::Update(patch) => patch.check(schema),
                RecordOp::Replace(replacement) => RowRef::new(schema, &replacement.row).map(drop),
                RecordOp::Remove | RecordOp::Keep | RecordOp::Sweep => Ok(()),
            };
            assert_eq!(checked.and(require_affinity(schema, &key)), Ok(()));
            count += 1;
        }
    }
    count
}

/// Splits off a part that follows its length in two bytes, big-endian.
pub(super) fn split_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (part, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
    *bytes = rest;
    Some(part)
}

/// Reads the bytes as a JSON record, as a change from Debezium, and as the key of a tombstone.
pub fn json(bytes: &[u8]) -> usize {
    accepted(&*EXPRESSIONS, |source| [source.record(bytes), source.tombstone(bytes)]);
    accepted(&*SOURCES, |source| [source.record(bytes), source.tombstone(bytes)])
        + accepted(&*DEBEZIUM, |source| [source.record(bytes)])
}

/// Reads the bytes as a CSV file with a header.
pub fn csv(bytes: &[u8]) -> usize {
    accepted(&*CSV, |source| file(source, bytes))
}

/// Reads the bytes as a log file.
pub fn text(bytes: &[u8]) -> usize {
    accepted(&*TEXT, |source| file(source, bytes))
}

/// The records of a file do not depend on how its bytes arrive.
fn file(source: &Probe, bytes: &[u8]) -> Vec<Result<(Key, RecordOp)>> {
    let [whole, chunked] = [usize::MAX, 1 + bytes.len() % 7].map(|chunk| source.file(bytes, chunk));
    assert_eq!(whole, chunked);
    whole.expect("a valid source")
}

/// Reads the bytes as a [part](split_part) with a descriptor set, and a `shop.Payment`.
pub fn protobuf(mut bytes: &[u8]) -> usize {
    let Some(descriptor_set) = split_part(&mut bytes) else { return 0 };
    accepted(&*EXPRESSIONS, |source| [source.protobuf(descriptor_set, "shop.Payment", bytes)]);
    accepted(&*SOURCES, |source| [source.protobuf(descriptor_set, "shop.Payment", bytes)])
}
