use std::sync::Arc;

use embergrid_types::{
    CatalogVersion, Epoch, Error, Generation, Key, RequestId, RowVersion, Seq, SessionId, Timestamp, codec,
};
use proptest::{collection::vec, option, prelude::*, sample::Index};

use super::*;
use crate::partition::{
    replica::{
        entry::{Answered, Change},
        window_states::WindowChange,
    },
    request::Outcome,
};

/// Few enough to be equal often, on both sides of the inline limit.
fn row() -> impl Strategy<Value = Record> {
    prop_oneof![Just(0), Just(100), Just(MAX_INLINE_BYTES)]
        .prop_map(|bytes| Record::of(Key::from(1).packed(), &vec![7; bytes]))
}

fn change() -> impl Strategy<Value = Change> {
    (0..14, any::<u32>().prop_map(MapId), row(), row()).prop_map(|(kind, map, old, new)| match kind {
        0 => Change::Scored { map, old, new },
        1 => Change::Metadata { map, old, new },
        2 => Change::Remove { map, old },
        3 => Change::Expire { map, old },
        4 => Change::Window { map, change: WindowChange::Event(new) },
        5 => Change::Window { map, change: WindowChange::Events(new) },
        6 => Change::Window { map, change: WindowChange::Drop(new) },
        7 => Change::EndSession(SessionId(3)),
        8 => Change::Put { map, old: None, new },
        9 => Change::Evict { map, old },
        _ => Change::Put { map, old: Some(old), new },
    })
}

fn answered() -> impl Strategy<Value = Answered> {
    let shown = || option::weighted(0.3, row());
    (any::<([u64; 3], [bool; 2])>(), option::of(1..3_u64), shown(), shown(), 0..14).prop_map(
        |(([session, number, acknowledged_below], [applied, overwrote]), version, old, record, detail)| {
            let outcome = Outcome {
                applied,
                version: version.map(RowVersion),
                old,
                record,
                overwrote,
                too_late: detail == 0,
                unordered: detail == 13,
                queued: detail == 12,
                old_omitted: detail == 1,
                uncounted: (detail == 2).then(|| Arc::new(vec!["tip".to_owned()])),
                ignored: (detail == 7).then(|| Arc::new(vec!["loss".to_owned()])),
                value: (detail == 3).then(|| Arc::new("[1]".to_owned())),
            };
            Answered {
                id: RequestId { session: SessionId(session), number },
                acknowledged_below,
                fingerprint: Fingerprint((detail == 4).into()),
                map: (detail == 5).then_some(MapId(3)),
                answer: if detail == 6 {
                    Err(Box::new(Error::conflict("no").hint("retry")))
                } else {
                    Ok(outcome)
                },
            }
        },
    )
}

fn entry() -> impl Strategy<Value = Entry> {
    (any::<(u32, u64, i64, u64)>(), option::of(answered()), vec(change(), 0..3)).prop_map(
        |((generation, epoch, time, view), answered, changes)| Entry {
            position: Position { generation: Generation(generation), epoch: Epoch(epoch), seq: Seq(1) },
            time: Timestamp(time),
            view: CatalogVersion(view),
            answered,
            changes: changes.into(),
        },
    )
}

proptest! {
    #[test]
    fn an_entry_survives_in_every_form(entry in entry()) {
        let whole = PackedEntry::from(&entry);
        let mut retained = vec![];
        let mut handles = vec![];
        let mut short = vec![];
        Packer::with_handles(&mut retained, &mut handles).entry(&entry);
        Packer::new(&mut short).entry_without_replaced(&entry);
        let stored = |_, _: &[u8]| entry.first_rows().0.cloned();
        assert_eq!(EntryRef::new(&whole.bytes, &[]).unpack().unwrap(), entry);
        assert_eq!(EntryRef::new(&retained, &handles).unpack().unwrap(), entry);
        assert_eq!(EntryRef::new(&short, &[]).unpack_over(stored).unwrap(), entry);
        let decoded = codec::decode::<Entry>(&codec::encode(&short).unwrap());
        assert_eq!(decoded.is_ok(), short == whole.bytes, "disks and frames need the replaced row");
        if let Some(put) = EntryRef::new(&whole.bytes, &[]).as_put() {
            assert_eq!((put.bytes, put.time, put.answered), (&short[..], entry.time, entry.answered));
        }
    }

    #[test]
    fn a_row_that_is_changed_and_shown_is_unpacked_once(entry in entry()) {
        let entry = EntryRef::new(&PackedEntry::from(&entry).bytes, &[]).unpack().unwrap();
        if let Some(Answered { answer: Ok(outcome), .. }) = &entry.answered {
            let (old, new) = entry.first_rows();
            let pairs = [old.zip(outcome.old.as_ref()), new.zip(outcome.record.as_ref())];
            assert!(pairs.into_iter().flatten().all(|(changed, shown)| changed != shown || changed.same(shown)));
        }
    }

    #[test]
    fn damaged_bytes_are_rejected_or_are_another_entry(entry in entry(), at: Index, byte: u8) {
        let mut bytes = vec![];
        Packer::new(&mut bytes).entry_without_replaced(&entry);
        assert_eq!(EntryRef::new(&bytes[..at.index(bytes.len())], &[]).unpack(), None);
        *at.get_mut(&mut bytes) = byte;
        let damaged = EntryRef::new(&bytes, &[]);
        damaged.visit_keys(3, |_, key| assert!(key.len() < bytes.len()));
        assert!(damaged.as_put().is_none_or(|put| EntryRef::new(put.bytes, &[]).unpack().is_some()));
        if let Some(other) = damaged.unpack() {
            assert_eq!(EntryRef::new(&PackedEntry::from(&other).bytes, &[]).unpack(), Some(other));
        }
    }
}
