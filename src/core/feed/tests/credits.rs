//! Flow control: a subscriber is sent only what its credits pay for, and loses nothing by that.

use super::*;

#[test]
fn without_credit_nothing_is_sent_and_nothing_is_lost() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 1);
    assert_eq!(stream.put("a", "1"), ["(1, 2] added a=1@2 at 2"]);
    assert_eq!(stream.put("a", "2"), NOTHING);
    assert_eq!(stream.put("b", "3"), NOTHING);
    assert_eq!(stream.bookmark(), NOTHING);
    assert_eq!(stream.credit(1), ["(2, 3] updated a=1@2 -> a=2@3 at 3"]);
    assert_eq!(stream.credit(5), ["(3, 4] added b=3@4 at 4"]);
    assert_eq!(stream.put("b", "4"), ["(4, 5] updated b=3@4 -> b=4@5 at 5"]);
}

#[test]
fn credits_are_asked_back_when_a_quarter_is_used_and_one_request_at_a_time() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 16);
    for (number, requests) in [0, 0, 0, 1, 1, 1, 1, 1].into_iter().enumerate() {
        assert_eq!(stream.put(&number.to_string(), "x").len(), 1);
        assert_eq!(stream.credit_requests, requests);
    }

    // Another quarter was used while the first was on its way back.
    stream.credit(4);
    assert_eq!(stream.credit_requests, 2);
    stream.credit(4);
    assert_eq!(stream.credit_requests, 2);
}

#[test]
fn a_subscriber_with_a_backlog_is_asked_for_its_credits_after_they_are_spent() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 16);
    for number in 0..40 {
        stream.put(&number.to_string(), "x");
    }

    let mut effects = Vec::new();
    stream.feed_does(|feed, source, _| {
        feed.handle(Input::Credit { id: ME, credits: 4 }, source, &mut effects);
        feed.advance(source, &mut effects);
    });

    // In the other order, the window would stay split into two parts that take a round trip each.
    let lines: Vec<String> = effects.iter().map(line).collect();
    let [changes, request] = &lines[..] else { panic!("{lines:?}") };
    assert!(changes.starts_with("(17, 21]"), "{changes}");
    assert_eq!(request, "wants credits");
}

#[test]
fn a_row_that_needs_the_whole_window_asks_for_the_few_credits_that_are_used() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 16);
    stream.put("a", "x");
    assert_eq!(stream.put("b", &"v".repeat(256 * 16 - 50)), NOTHING);
    assert_eq!(stream.credit_requests, 1);
    assert_eq!(stream.credit(1).len(), 1);
}

#[test]
fn long_rows_take_more_credit_and_wait_for_what_is_missing() {
    let mut stream = Stream::new();
    let long = |count: usize| "v".repeat(256 * count - 50);
    stream.subscribe("plain", None, Start::Now, 4);
    assert_eq!(stream.put("a", &long(3)).len(), 1);
    assert_eq!(stream.put("b", &long(2)), NOTHING, "it fits when the first is read");
    assert_eq!(stream.credit(3).len(), 1);
    assert_eq!(stream.put("c", &long(9)), NOTHING);
    assert_eq!(stream.credit(2), ["lacks 5"]);
    assert_eq!(stream.put("d", "x"), NOTHING, "it is told once");
    assert!(stream.credit(5)[0].starts_with("(3, 4] added c="));
    assert_eq!(stream.credit(4), ["(4, 5] added d=x@5 at 5"]);

    let mut told = stream.subscribe("plain", None, Start::Snapshot, 1);
    while told.last().unwrap() != "snapshot end 5" {
        let lacking =
            told.last().unwrap().strip_prefix("lacks ").map_or(1, |missing| missing.parse().unwrap());
        told.extend(stream.credit(lacking));
    }
    let rows = told.iter().filter(|line| line.starts_with("snapshot ")).flat_map(|line| line.split(", "));
    assert_eq!(rows.count(), 4 + 1);
}

#[test]
fn a_snapshot_is_sent_as_credit_allows() {
    let (mut stream, mut told) = slow_snapshot();
    assert_eq!(state(&told).len(), 7);
    for _ in 0..6 {
        told.extend(stream.credit(10));
    }
    assert_eq!(told.last().unwrap(), "snapshot end 101");
    assert_eq!(state(&told).len(), 60);
    assert_eq!(state(&told)["99"], "99=99/-/-@101");
}

#[test]
fn a_snapshot_with_a_narrow_window_is_followed_by_changes_with_the_whole() {
    let mut stream = Stream::new();
    stream.put("a", "x");
    stream.put("b", "x");

    let filter = RowFilter::compile(stream.bench.catalog.map("plain").unwrap(), None).unwrap();
    let first = stream.input(Input::Subscribe {
        id: ME,
        attempt: 1,
        filter,
        kinds: EventKinds::ALL,
        start: Start::Snapshot,
        credits: 10,
        snapshot_credits: 1,
    });
    assert!(matches!(&first[..], [row] if !row.contains(',')), "{first:?}");
    assert_eq!(stream.credit(1).len(), 1);
    assert_eq!(stream.credit(1), ["snapshot end 3"]);

    let delivered = (0..12).flat_map(|key| stream.put(&key.to_string(), "x")).count();
    assert_eq!(delivered, 10);
}

#[test]
fn no_entry_from_disk_is_kept_or_read_for_a_subscriber_without_credits() {
    let mut stream =
        Stream { feed: Feed::new(true), ..Stream::of(Limits { log_entries: 1, ..Limits::default() }) };
    stream.put("a", &"x".repeat(1_100));
    let entry = stream.bench.core.log().get(at(2).seq).unwrap();
    stream.put("b", "y");
    stream.subscribe("plain", None, Start::After(at(1)), 1);
    assert!(stream.feed.take_read().is_some());

    let holders = Arc::strong_count(&entry);
    assert_eq!(stream.input(Input::LogRead { after: at(1), entries: vec![entry.clone()] }), ["lacks 4"]);
    assert_eq!(Arc::strong_count(&entry), holders);
    stream.advance();
    assert_eq!(stream.feed.take_read(), None);
    stream.credit(4);
    assert!(stream.feed.take_read().is_some());
}

#[test]
fn the_credits_that_were_borrowed_for_a_lost_entry_are_returned() {
    let after_overrun = |value: &str| {
        let mut stream = Stream::of(Limits { log_entries: 1, ..Limits::default() });
        stream.subscribe("plain", None, Start::Now, 1);
        assert_eq!(stream.put("a", &"x".repeat(1_100)), ["lacks 4"]);
        stream.put("a", value);
        stream.credit(4)
    };
    assert_eq!(after_overrun("y"), ["overrun", "snapshot a=y@3", "snapshot end 3", "returns 3"]);
    assert_eq!(after_overrun(&"x".repeat(1_400)), ["overrun", "returns 4", "lacks 5"]);
}
