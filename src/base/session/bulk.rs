//! The schedule of a bulk write: which rows are sent together, and which are sent again.
//!
//! Rows with equal keys are never in flight together. The events of one entity are: each names the one before it, and the
//! primary refuses one that has overtaken it (protocol rule 58). Such a row is sent again.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroU64,
    vec,
};

use crate::types::{Class, Error, Key, Precedence, Result};

/// Keeps the events of each entity in order, over any number of [`BulkWrite`]s. Entities are known by the hash of their
/// affinity: two that collide share a partition and a chain.
#[derive(Debug)]
pub struct Sequencer {
    last_token: u64,
    /// The entities with an event that was given up after a transient error. Their later events must not overtake it.
    stopped: HashMap<u64, Class>,
}

/// One row of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The index of the row.
    pub row: usize,
    /// To be sent with it.
    pub precedence: Precedence,
}

/// A bulk write in progress. `T` is the result of a row.
#[derive(Debug)]
pub struct BulkWrite<'a, T> {
    keys: Vec<Key>,
    /// The rows that batches are taken from, in order.
    window: Vec<usize>,
    /// The rows after those.
    rest: vec::IntoIter<usize>,
    answers: Vec<Option<Result<T>>>,
    sequencer: Option<&'a mut Sequencer>,
}

impl Sequencer {
    /// `seed` must be random: it keeps the tokens of different writers apart.
    pub fn new(seed: u64) -> Self {
        Sequencer { last_token: seed >> 1, stopped: HashMap::new() }
    }

    /// Chains the attempts of each entity.
    fn chain(&mut self, batch: &mut [Attempt], keys: &[Key]) {
        let mut last = HashMap::with_capacity(batch.len());
        for at in 0..batch.len() {
            if let Some(before) = last.insert(keys[batch[at].row].placement_hash(), at) {
                self.last_token += 1;
                let token = NonZeroU64::new(self.last_token);
                (batch[before].precedence.token, batch[at].precedence.after) = (token, token);
            }
        }
    }

    /// The refusal of a row whose entity is stopped.
    fn refusal(&self, key: &Key) -> Option<Error> {
        let class = *self.stopped.get(&key.placement_hash())?;
        let error = Error::new(class, "not written, because an earlier event of its entity has failed");
        Some(error.hint("write both again"))
    }
}

impl<'a, T> BulkWrite<'a, T> {
    /// Writes the rows with these keys; `order` has each index once. With a sequencer, the keys must have their affinities.
    pub fn new(keys: Vec<Key>, order: Vec<usize>, sequencer: Option<&'a mut Sequencer>) -> Self {
        let answers = keys.iter().map(|_| None).collect();
        BulkWrite { keys, window: Vec::new(), rest: order.into_iter(), answers, sequencer }
    }

    /// The first rows without an answer, at most `most`; none at the end. The batch before must have ended.
    pub fn next_batch(&mut self, most: usize) -> Option<Vec<Attempt>> {
        let BulkWrite { keys, window, rest, answers, sequencer } = self;
        let mut is_open = |row: &usize| {
            let answer = &mut answers[*row];
            if answer.is_none() {
                *answer = sequencer.as_ref().and_then(|sequencer| sequencer.refusal(&keys[*row])).map(Err);
            }
            answer.is_none()
        };
        window.retain(&mut is_open);
        window.extend(rest.filter(is_open).take(most.saturating_sub(window.len())));
        let mut seen = HashSet::with_capacity(window.len());
        let rows = window.iter().take(most).filter(|row| seen.insert(&keys[**row]));
        let mut batch: Vec<_> =
            rows.map(|row| Attempt { row: *row, precedence: Precedence::default() }).collect();
        if let Some(sequencer) = sequencer {
            sequencer.chain(&mut batch, keys);
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// Takes the answer to an attempt, and returns whether it is that of its row. If it is not, or the attempt gets no answer,
    /// the row is in a later batch again.
    pub fn answer(&mut self, Attempt { row, precedence }: Attempt, answer: Result<T>) -> bool {
        match (&answer, &mut self.sequencer) {
            (Err(error), _) if error.class == Class::Conflict && precedence.after.is_some() => return false,
            (Err(error), Some(sequencer)) if error.is_transient() => {
                sequencer.stopped.insert(self.keys[row].placement_hash(), error.class);
            }
            _ => {}
        }
        self.answers[row] = Some(answer);
        true
    }

    /// Answers every row that is still open with this error.
    pub fn give_up(&mut self, error: &Error) {
        for row in 0..self.keys.len() {
            if self.answers[row].is_none() {
                self.answer(Attempt { row, precedence: Precedence::default() }, Err(error.clone()));
            }
        }
    }

    /// The answers, by the indices of their rows.
    pub fn finish(self) -> Vec<Result<T>> {
        let unanswered = || Err(Error::internal("a row was put and not answered"));
        self.answers.into_iter().map(|answer| answer.unwrap_or_else(unanswered)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::KeyRef;

    /// Rows such as `a1`: the entity `a` and the id 1.
    fn write<'a>(rows: &str, sequencer: Option<&'a mut Sequencer>) -> BulkWrite<'a, ()> {
        let key = |row: &str| Key::new(KeyRef::Str(&row[1..]), Some(&row.as_bytes()[..1])).unwrap();
        let keys: Vec<Key> = rows.split(' ').map(key).collect();
        let order = (0..keys.len()).collect();
        BulkWrite::new(keys, order, sequencer)
    }

    /// Each row, and the one that it names.
    fn shown(batch: &[Attempt]) -> Vec<(usize, Option<usize>)> {
        let named = |token| batch.iter().find(|other| other.precedence.token == Some(token)).unwrap().row;
        batch.iter().map(|attempt| (attempt.row, attempt.precedence.after.map(named))).collect()
    }

    #[test]
    fn rows_of_one_key_do_not_go_together() {
        let mut write = write("a1 a2 a1 a3", None);
        let batch = write.next_batch(9).unwrap();
        assert_eq!(shown(&batch), [(0, None), (1, None), (3, None)]);
        write.answer(batch[2], Ok(()));
        for rows in [[0], [1], [2]] {
            let batch = write.next_batch(1).unwrap();
            assert_eq!([batch[0].row], rows);
            write.answer(batch[0], Ok(()));
        }
        assert_eq!(write.next_batch(9), None);
    }

    #[test]
    fn an_event_that_has_overtaken_is_sent_again_behind_the_open_ones() {
        let mut sequencer = Sequencer::new(u64::MAX);
        let mut write = write("a1 b1 a2 a3 b2", Some(&mut sequencer));
        let batch = write.next_batch(9).unwrap();
        assert_eq!(shown(&batch), [(0, None), (1, None), (2, Some(0)), (3, Some(2)), (4, Some(1))]);
        assert!(write.answer(batch[0], Ok(())) && write.answer(batch[1], Err(Error::invalid("refused"))));
        assert!(!write.answer(batch[3], Err(Error::conflict("overtaken"))));
        assert_eq!(shown(&write.next_batch(9).unwrap()), [(2, None), (3, Some(2)), (4, None)]);
    }

    #[test]
    fn giving_up_answers_the_open_rows_and_stops_their_entities() {
        let mut sequencer = Sequencer::new(0);
        let mut first = write("a1 b1 c1", Some(&mut sequencer));
        let batch = first.next_batch(2).unwrap();
        first.answer(batch[0], Ok(()));
        first.give_up(&Error::overloaded("the node is full"));
        assert_eq!(first.next_batch(9), None);
        assert_eq!(first.finish().iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, false]);
        assert_eq!(shown(&write("a2 b2 c2", Some(&mut sequencer)).next_batch(9).unwrap()), [(0, None)]);
    }

    #[test]
    fn an_event_that_is_given_up_stops_its_entity_also_in_later_writes() {
        let mut sequencer = Sequencer::new(0);
        let mut first = write("a1 a2", Some(&mut sequencer));
        let batch = first.next_batch(1).unwrap();
        first.answer(batch[0], Err(Error::unavailable("no primary")));
        assert_eq!(first.next_batch(1), None);
        let mut second = write("a3 b1", Some(&mut sequencer));
        assert_eq!(shown(&second.next_batch(1).unwrap()), [(1, None)]);
        assert_eq!(second.finish()[0].as_ref().unwrap_err().class, Class::Unavailable);
    }
}
