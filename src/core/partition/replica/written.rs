//! The wire format of entries.
//!
//! The rows in an answer are mostly rows that the entry changes anyway. Such a row is sent once, and the
//! receiver keeps one copy of it.

use std::{fmt, sync::Arc};

use embergrid_base::types::{
    CatalogVersion, Error, Fingerprint, MapId, Position, RequestId, RowVersion, Timestamp,
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, SeqAccess, Visitor},
};
use smallvec::SmallVec;

use crate::{
    partition::{Answered, Change, Entry, Outcome},
    store::Record,
};

/// An entry, with changes `C`, rows `R` and errors `E`, which the sender borrows and the receiver owns.
#[derive(Serialize, Deserialize)]
struct Written<C, R, E> {
    position: Position,
    time: Timestamp,
    view: CatalogVersion,
    changes: C,
    answered: Option<WrittenAnswer<R, E>>,
}

#[derive(Serialize, Deserialize)]
struct WrittenAnswer<R, E> {
    id: RequestId,
    acknowledged_below: u64,
    fingerprint: Fingerprint,
    map: Option<MapId>,
    result: Result<WrittenOutcome<R>, E>,
}

#[derive(Serialize, Deserialize)]
struct WrittenOutcome<R> {
    applied: bool,
    version: Option<RowVersion>,
    old: Shown<R>,
    record: Shown<R>,
    too_late: bool,
    overwrote: bool,
    uncounted: Option<Arc<Vec<String>>>,
    value: Option<Arc<String>>,
}

/// An optional row in an answer.
#[derive(Serialize, Deserialize)]
enum Shown<R> {
    None,
    /// The row before or after the first change.
    Changed,
    Other(R),
}

/// The rows before and after the first change.
fn rows(changes: &[Change]) -> [Option<&Record>; 2] {
    let row = changes.first().and_then(Change::row);
    row.map_or([None, None], |(_, old, new)| [old, new])
}

impl<'a> Shown<&'a Record> {
    fn of(shown: Option<&'a Record>, changed: Option<&Record>) -> Self {
        match shown {
            None => Shown::None,
            Some(_) if shown == changed => Shown::Changed,
            Some(shown) => Shown::Other(shown),
        }
    }
}

impl Shown<Record> {
    /// None if the entry does not have the row that is referred to.
    fn resolve(self, changed: Option<&Record>) -> Option<Option<Record>> {
        match self {
            Shown::None => Some(None),
            Shown::Changed => changed.cloned().map(Some),
            Shown::Other(shown) => Some(Some(shown)),
        }
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let [old, new] = rows(&self.changes);
        let answered = self.answered.as_ref().map(|answered| WrittenAnswer {
            id: answered.id,
            acknowledged_below: answered.acknowledged_below,
            fingerprint: answered.fingerprint,
            map: answered.map,
            result: answered.answer.as_ref().map(|outcome| WrittenOutcome {
                applied: outcome.applied,
                version: outcome.version,
                old: Shown::of(outcome.old.as_ref(), old),
                record: Shown::of(outcome.record.as_ref(), new),
                too_late: outcome.too_late,
                overwrote: outcome.overwrote,
                uncounted: outcome.uncounted.clone(),
                value: outcome.value.clone(),
            }),
        });
        let Entry { position, time, view, .. } = *self;
        Written { position, time, view, changes: self.changes.as_slice(), answered }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Written { position, time, view, changes: Changes(changes), answered } =
            Written::deserialize(deserializer)?;
        let answered = match answered {
            Some(answer) => {
                let answered = read(answer, &changes);
                Some(
                    answered
                        .ok_or_else(|| D::Error::custom("an answer refers to a row that its entry lacks"))?,
                )
            }
            None => None,
        };
        Ok(Entry { position, time, view, answered, changes })
    }
}

fn read(answer: WrittenAnswer<Record, Box<Error>>, changes: &[Change]) -> Option<Answered> {
    let [old, new] = rows(changes);
    let WrittenAnswer { id, acknowledged_below, fingerprint, map, result } = answer;
    let answer = match result {
        Ok(WrittenOutcome {
            applied,
            version,
            old: shown,
            record,
            too_late,
            overwrote,
            uncounted,
            value,
        }) => {
            let (old, record) = (shown.resolve(old)?, record.resolve(new)?);
            Ok(Outcome {
                applied,
                version,
                old,
                record,
                too_late,
                overwrote,
                uncounted,
                old_omitted: false,
                value,
            })
        }
        Err(error) => Err(error),
    };
    Some(Answered { id, acknowledged_below, fingerprint, map, answer })
}

/// Changes, read one by one, so that a wrong length allocates nothing.
struct Changes(SmallVec<[Change; 1]>);

impl<'de> Deserialize<'de> for Changes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(OneByOne)
    }
}

struct OneByOne;

impl<'de> Visitor<'de> for OneByOne {
    type Value = Changes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the changes of an entry")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Changes, A::Error> {
        let mut changes = SmallVec::new();
        while let Some(change) = seq.next_element()? {
            changes.push(change);
        }
        Ok(Changes(changes))
    }
}

#[cfg(test)]
mod tests {
    use smallvec::smallvec;

    use super::*;
    use crate::store::Parts;
    use embergrid_base::types::{Key, MapId, SessionId};

    fn record(version: u64) -> Record {
        Record::new(&Parts {
            key: Key::from(1).packed(),
            value: &[7; 100],
            row_version: RowVersion(version),
            expires_at: None,
            unscored: false,
            lineage: smallvec![],
        })
    }

    fn entry(old: Option<Record>, shown: Option<Record>, record: Record) -> Entry {
        let outcome = Outcome {
            applied: true,
            old: shown,
            record: Some(record.clone()),
            version: None,
            too_late: true,
            overwrote: true,
            uncounted: Some(Arc::new(vec!["tip".to_owned()])),
            old_omitted: false,
            value: Some(Arc::new("[1]".to_owned())),
        };
        let id = RequestId { session: SessionId(1), number: 2 };
        Entry {
            position: Position::default(),
            time: Timestamp(3),
            view: CatalogVersion(4),
            answered: Some(Answered {
                id,
                acknowledged_below: 1,
                fingerprint: Fingerprint(5),
                map: Some(MapId(3)),
                answer: Ok(outcome),
            }),
            changes: smallvec![Change::Put { map: MapId(1), old, new: record }],
        }
    }

    #[test]
    fn a_row_that_is_changed_and_shown_is_written_once_and_read_as_one() {
        let written = entry(Some(record(1)), Some(record(1)), record(2));
        let text = serde_json::to_string(&written).unwrap();
        let row = serde_json::to_string(&record(1)).unwrap();
        assert_eq!(text.matches(&row).count(), 1);
        let entry: Entry = serde_json::from_str(&text).unwrap();
        assert_eq!(entry, written);
        let (_, old, new) = entry.changes[0].row().unwrap();
        let outcome = entry.answered.as_ref().unwrap().answer.as_ref().unwrap();
        assert!(old.unwrap().same(outcome.old.as_ref().unwrap()));
        assert!(new.unwrap().same(outcome.record.as_ref().unwrap()));
    }

    #[test]
    fn another_row_is_shown_as_it_is() {
        for old in [None, Some(record(3))] {
            let written = entry(old, Some(record(1)), record(2));
            let text = serde_json::to_string(&written).unwrap();
            assert_eq!(serde_json::from_str::<Entry>(&text).unwrap(), written);
        }
    }

    #[test]
    fn a_row_that_is_not_there_is_refused() {
        let mut written = entry(Some(record(1)), Some(record(1)), record(2));
        let text = serde_json::to_string(&written).unwrap();
        written.changes = smallvec![Change::EndSession(SessionId(1))];
        let changes = |entry: &Entry| serde_json::to_string(entry.changes.as_slice()).unwrap();
        let changed: Entry = serde_json::from_str(&text).unwrap();
        let text = text.replace(&changes(&changed), &changes(&written));
        let error = serde_json::from_str::<Entry>(&text).unwrap_err().to_string();
        assert!(error.contains("refers to a row that its entry lacks"), "{error}");
    }
}
