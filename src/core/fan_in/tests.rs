//! The rules of [`FanIn`], on a subscription with two partitions.

use embergrid_types::{Epoch, Generation, Key, RowVersion, Seq};

use super::*;
use crate::store::Record;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const NOW: Timestamp = Timestamp(1_000);
const FIRST: PartitionId = PartitionId(0);
const SECOND: PartitionId = PartitionId(1);

fn at(seq: u64) -> Position {
    Position { generation: Generation(1), epoch: Epoch(1), seq: Seq(seq) }
}

fn row() -> Vec<Event> {
    let row = Record::of(Key::from(1).packed(), b"x");
    let version = RowVersion(1);
    vec![Event { kind: EventKind::Added, row, old: None, version, at: None, cause: None, failure: None }]
}

struct Bench {
    fan_in: FanIn,
    primaries: [Option<NodeId>; 2],
    now_us: u64,
}

impl Bench {
    /// A subscription whose first partition is open at `A`, and whose second is open at `B`.
    fn open(start: Start) -> Self {
        let mut bench = Bench {
            fan_in: FanIn::new([start; 2], EventKinds::ALL, NOW),
            primaries: [Some(A), Some(B)],
            now_us: 0,
        };
        let open = Request::Open { attempt: 1, start };
        assert_eq!(bench.requests(), [(A, FIRST, open), (B, SECOND, open)]);
        bench.message(A, FIRST, Message::Opened { attempt: 1 });
        bench.message(B, SECOND, Message::Opened { attempt: 1 });
        bench
    }

    /// The requests, once any pause is over.
    fn requests(&mut self) -> Vec<(NodeId, PartitionId, Request)> {
        let primaries = Primaries::at(self.primaries);
        if let Some(due_us) = self.fan_in.open_parts(&primaries, self.now_us, 0) {
            self.now_us = due_us;
            self.fan_in.open_parts(&primaries, due_us, 0);
        }
        self.fan_in.take_requests()
    }

    fn input(&mut self, input: Input) -> Vec<Notice> {
        self.fan_in.handle(input).unwrap();
        std::iter::from_fn(|| self.fan_in.next_notice()).collect()
    }

    fn message(&mut self, node: NodeId, partition: PartitionId, message: Message) -> Vec<Notice> {
        self.input(Input::Delivery(node, Delivery::Message(partition, message)))
    }

    /// A heartbeat that names one partition, and has a bookmark for both.
    fn heartbeat(&mut self, node: NodeId, partition: PartitionId, seq: u64, is_behind: bool) {
        let served = PartitionSet::from_iter([partition]);
        let behind = if is_behind { served.clone() } else { PartitionSet::default() };
        let heartbeat = Heartbeat { served, behind, bookmarks: [(FIRST, at(seq)), (SECOND, at(seq))].into() };
        assert_eq!(self.input(Input::Delivery(node, Delivery::Heartbeat(heartbeat))), []);
    }

    /// A check, before which only the first partition was heard.
    fn check_without_second(&mut self) -> Vec<Notice> {
        self.heartbeat(A, FIRST, 5, false);
        self.input(Input::Check)
    }

    fn seqs(&self) -> Vec<u64> {
        self.fan_in.positions().map(|position| position.unwrap().seq.0).collect()
    }
}

#[test]
fn a_silent_part_is_opened_again_at_its_primary_and_then_reported() {
    let mut bench = Bench::open(Start::After(at(5)));
    bench.primaries[1] = Some(A);
    for _ in 0..3 {
        assert_eq!(bench.check_without_second(), []);
        assert_eq!(bench.requests(), []);
    }

    assert_eq!(bench.check_without_second(), []);
    assert_eq!(bench.requests(), [(A, SECOND, Request::Open { attempt: 2, start: Start::After(at(5)) })]);

    assert_eq!(bench.check_without_second(), []);
    assert_eq!(bench.check_without_second(), [Notice::Unavailable { partition: SECOND }]);
    assert!(bench.fan_in.unavailable().eq([SECOND]));

    bench.message(A, SECOND, Message::Opened { attempt: 2 });
    assert_eq!(bench.fan_in.unavailable().count(), 0);
}

#[test]
fn a_partition_without_a_primary_is_reported_again_and_again_while_the_others_go_on() {
    let mut bench = Bench::open(Start::After(at(5)));
    bench.primaries[1] = None;
    bench.input(Input::Disconnected(B, Error::unavailable("down")));
    assert_eq!(bench.requests(), []);

    let notices: Vec<Notice> = (0..11).flat_map(|_| bench.check_without_second()).collect();
    assert_eq!(notices, vec![Notice::Unavailable { partition: SECOND }; 2]);
    let changes = Message::Changes { after: at(5), upto: at(6), events: row() };
    assert_eq!(bench.message(A, FIRST, changes).len(), 1);

    bench.primaries[1] = Some(B);
    assert!(bench.requests().contains(&(
        B,
        SECOND,
        Request::Open { attempt: 2, start: Start::After(at(5)) }
    )));
}

#[test]
fn a_bookmark_covers_only_what_is_being_read() {
    let mut bench = Bench::open(Start::After(at(5)));
    bench.heartbeat(A, FIRST, 6, false);
    assert_eq!(bench.seqs(), [6, 5], "the heartbeat does not name the second");

    bench.heartbeat(A, SECOND, 7, false);
    assert_eq!(bench.seqs(), [6, 5], "it is read at another node");

    bench.heartbeat(B, SECOND, 7, true);
    assert_eq!(bench.seqs(), [6, 5], "it is behind");

    bench.input(Input::Delivery(B, Delivery::End(SECOND, Error::unavailable("no lease"))));
    bench.requests();
    bench.heartbeat(B, SECOND, 7, false);
    assert_eq!(bench.seqs(), [6, 5], "the attempt is not confirmed");
}

#[test]
fn no_bookmark_repeats_what_the_subscriber_knows() {
    let mut bench = Bench::open(Start::After(at(5)));
    assert_eq!(bench.check_without_second(), []);

    bench.heartbeat(A, FIRST, 6, false);
    bench.heartbeat(B, SECOND, 6, false);
    assert_eq!(bench.input(Input::Check), [Notice::Bookmark]);
    assert_eq!(bench.input(Input::Check), []);

    bench.heartbeat(A, FIRST, 7, false);
    bench.fan_in.note_token();
    assert_eq!(bench.input(Input::Check), []);
}

#[test]
fn a_subscription_without_a_snapshot_gets_a_token_as_soon_as_it_has_begun_everywhere() {
    let mut bench = Bench::open(Start::Now);
    let begin = || Message::Changes { after: at(5), upto: at(5), events: Vec::new() };
    assert_eq!(bench.message(A, FIRST, begin()), []);
    assert!(!bench.fan_in.has_begun());
    assert_eq!(bench.message(B, SECOND, begin()), [Notice::Bookmark]);
    assert!(bench.fan_in.has_begun());
    assert_eq!(bench.check_without_second(), []);
}

#[test]
fn events_before_the_subscription_has_begun_earn_no_credits_and_have_no_token() {
    let mut bench = Bench::open(Start::Now);
    let mut deliver = |node, partition, message| {
        bench.fan_in.handle(Input::Delivery(node, Delivery::Message(partition, message))).unwrap();
        bench.fan_in.take_requests()
    };
    for seq in [6, 7] {
        deliver(A, FIRST, Message::Changes { after: at(seq - 1), upto: at(seq), events: row() });
    }
    assert_eq!(deliver(A, FIRST, Message::CreditsWanted), []);

    let begin = Message::Changes { after: at(9), upto: at(9), events: Vec::new() };
    assert_eq!(deliver(B, SECOND, begin), [(A, FIRST, Request::Credit(2))]);

    // A token with the first event would skip the second.
    assert!(matches!(bench.fan_in.next_notice(), Some(Notice::Events { .. })));
    assert!(!bench.fan_in.has_token());
    assert!(matches!(bench.fan_in.next_notice(), Some(Notice::Events { .. })));
    assert!(bench.fan_in.has_token());
    assert_eq!(bench.fan_in.next_notice(), Some(Notice::Bookmark));
}

#[test]
fn a_subscription_with_a_snapshot_or_a_token_has_begun_at_once() {
    for start in [Start::Snapshot, Start::After(at(5))] {
        assert!(FanIn::new([start; 2], EventKinds::ALL, NOW).has_begun());
    }
}

#[test]
fn a_part_without_snapshot_rows_that_opens_late_begins_at_the_time_of_the_subscription() {
    let added = EventKinds::from_iter([EventKind::Added]);
    for (start, kinds, first_token) in
        [(Start::Now, EventKinds::ALL, Notice::Bookmark), (Start::Snapshot, added, Notice::SnapshotEnd)]
    {
        // The first partition's primary has just failed, and the second has none.
        let mut bench =
            Bench { fan_in: FanIn::new([start; 2], kinds, NOW), primaries: [Some(A), None], now_us: 0 };
        assert_eq!(bench.requests(), [(A, FIRST, Request::Open { attempt: 1, start })]);
        bench.input(Input::Disconnected(A, Error::unavailable("down")));

        bench.primaries = [Some(B); 2];
        let open = |attempt| Request::Open { attempt, start: Start::Since(NOW) };
        assert_eq!(bench.requests(), [(B, FIRST, open(2)), (B, SECOND, open(1))]);

        let begin = || Message::Changes { after: at(5), upto: at(5), events: Vec::new() };
        bench.message(B, FIRST, Message::Opened { attempt: 2 });
        bench.message(B, FIRST, begin());
        bench.heartbeat(B, FIRST, 9, false);
        bench.message(B, SECOND, Message::Opened { attempt: 1 });
        assert_eq!(bench.message(B, SECOND, begin()), [first_token]);
        assert!(bench.fan_in.first_positions().eq([Some(at(5)); 2]));
    }
}

#[test]
fn the_messages_of_an_earlier_attempt_are_ignored() {
    let mut bench = Bench::open(Start::After(at(5)));
    bench.input(Input::Disconnected(A, Error::unavailable("down")));
    bench.requests();

    let changes = || Message::Changes { after: at(5), upto: at(6), events: row() };
    bench.message(A, FIRST, Message::Opened { attempt: 1 });
    assert_eq!(bench.message(A, FIRST, changes()), []);
    bench.message(A, FIRST, Message::CreditsWanted);
    assert_eq!(bench.requests(), [], "they earn no credits");

    bench.message(A, FIRST, Message::Opened { attempt: 2 });
    assert_eq!(bench.message(A, FIRST, changes()).len(), 1);
    bench.message(A, FIRST, Message::CreditsWanted);
    assert_eq!(bench.requests(), [(A, FIRST, Request::Credit(1))]);
}

#[test]
fn credits_go_back_when_the_feed_asks_and_only_to_the_attempt_that_spent_them() {
    let mut bench = Bench::open(Start::After(at(5)));
    let change = |seq| Message::Changes { after: at(seq - 1), upto: at(seq), events: row() };

    bench.message(A, FIRST, change(6));
    bench.message(A, FIRST, change(7));
    assert_eq!(bench.requests(), []);
    bench.message(A, FIRST, Message::CreditsWanted);
    assert_eq!(bench.requests(), [(A, FIRST, Request::Credit(2))]);

    // The next attempt begins with a whole window.
    bench.message(A, FIRST, change(8));
    bench.input(Input::Disconnected(A, Error::unavailable("down")));
    bench.requests();
    bench.message(A, FIRST, Message::Opened { attempt: 2 });
    bench.message(A, FIRST, change(9));
    bench.message(A, FIRST, Message::CreditsWanted);
    assert_eq!(bench.requests(), [(A, FIRST, Request::Credit(1))]);
}

#[test]
fn an_interrupted_snapshot_reports_one_restart() {
    let mut bench = Bench::open(Start::Snapshot);
    bench.message(A, FIRST, Message::Snapshot { events: row() });
    let down = || Input::Disconnected(A, Error::unavailable("down"));
    assert_eq!(bench.input(down()), [Notice::Overrun { partition: FIRST }]);
    assert!(bench.requests().contains(&(A, FIRST, Request::Open { attempt: 2, start: Start::Snapshot })));
    assert_eq!(bench.input(down()), [], "no row was delivered since");
    assert_eq!(bench.fan_in.overruns(), 0);
}

#[test]
fn a_gap_or_a_permanent_error_ends_the_subscription() {
    let mut bench = Bench::open(Start::After(at(5)));
    let gap = Message::Changes { after: at(7), upto: at(8), events: Vec::new() };
    let error = bench.fan_in.handle(Input::Delivery(A, Delivery::Message(FIRST, gap))).unwrap_err();
    assert_eq!(error.message, "expected the changes of partition 0 after 1.1.5, got those after 1.1.7");

    let dropped = Error::not_found("the map was dropped");
    assert_eq!(bench.fan_in.handle(Input::Delivery(B, Delivery::End(SECOND, dropped.clone()))), Err(dropped));
}
