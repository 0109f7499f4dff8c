//! A dry run and a read of features count the events that were committed at some moment of the call (rule
//! 29).

use embergrid_core::partition::{Op, Outcome};
use embergrid_types::{Key, Seq};

use super::{
    Card, Ledger, Verdict, card_in, created, ensure,
    windows::{Values, stored},
};
use crate::payments::{Payment, STAGES};

impl Ledger {
    /// The answer to a call that was made when the entries up to `asked` were committed.
    pub(crate) fn check_read(&self, key: &Key, op: &Op, asked: Seq, outcome: &Outcome) -> Verdict {
        let row = self.row(outcome.record.as_ref().ok_or("an answer without features")?.value());
        let card = card_in(key.affinity().unwrap());
        let values = stored(0, row);
        let versions = self.versions(card);
        let after =
            |changes: usize| versions[..changes].last().map_or_else(Card::default, |last| last.card.clone());
        let fits = match versions.iter().position(|version| version.seq == created(row)) {
            // A dry run over a row shows the features of its first write.
            Some(at) => versions[at]
                .event
                .is_some_and(|first| shows_first_write(&after(at), &first, Payment::of(row).tip, values)),
            None => {
                let tip = self.stated(op).and_then(|payment| payment.tip);
                let payment = Payment { amount: 0, card, time: row.i64(2).unwrap(), tip, answer: None };
                let known = versions.partition_point(|version| version.seq <= asked);
                (known..=versions.len()).any(|changes| after(changes).allows(0, &payment, &values, None))
            }
        };
        ensure(fits, || format!("features that card {card} has not had since entry {asked}: {row:?}"))
    }
}

/// Whether a dry run with this tip may show these values over the row of `first`. Another tip reads `unseen`
/// again, at a moment that the oracle does not know.
fn shows_first_write(card: &Card, first: &Payment, tip: Option<i64>, mut values: Values) -> bool {
    if tip == first.tip {
        return card.allows(0, first, &values, None);
    }

    let unseen = STAGES[0].iter().position(|feature| feature.aggregate == Some("unseen")).unwrap();
    [None, Some(0.0), Some(1.0)].into_iter().any(|value| {
        values[unseen] = value;
        card.allows(0, first, &values, None)
    })
}
