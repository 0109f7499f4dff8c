//! Rules 60 and 63 for a primary whose messages to other partitions are never answered.

use super::{replay::with_peers, *};

impl Payments {
    /// A write that has an event for another entity, and reads nothing. Its reply waits for a second.
    fn send_event(&mut self, row: &str, ms: i64) -> Vec<String> {
        self.request(with_mode(PutMode::History, self.payment(row, ms, 1.0)))
    }
}

#[test]
fn the_reply_to_another_request_waits_for_a_commit_but_not_for_its_delivery() {
    let mut map = Payments::of(2, &with_peers());
    assert_eq!(map.send_event("a1", 0), NOTHING);
    assert_eq!(map.request(remove("b1")), NOTHING);
    assert_eq!(map.acknowledge(), ["not applied"]);
}
