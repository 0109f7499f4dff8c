//! Rule 26, on exact messages. A message is written as one line, see [`line`].

mod credits;
mod index;

use std::sync::Arc;

use embergrid_base::row::{Builder, Column, Kind, Scalar, Schema, schema_file::MapFile};
use embergrid_catalog::Command;
use embergrid_types::{Class, Epoch, Generation, Key, SchemaId, Seq};

use super::*;
use crate::{
    partition::{Limits, Op, PutMode, Ttl, tests::bench::*},
    store::Record,
};

const NOTHING: [&str; 0] = [];
const ME: SubscriberId = SubscriberId(1);

/// A partition and its feed.
struct Stream {
    bench: Bench,
    feed: Feed,
    /// The budget of each turn.
    steps: u64,
    /// The number of times that the feed has asked for credits. These messages are not among the returned
    /// lines.
    credit_requests: usize,
}

impl Stream {
    fn new() -> Self {
        Stream::of(Limits::default())
    }

    fn of(limits: Limits) -> Self {
        Stream { bench: Bench::of(1, limits), feed: Feed::default(), steps: u64::MAX, credit_requests: 0 }
    }

    fn subscribe(&mut self, map: &str, text: Option<&str>, start: Start, credits: u32) -> Vec<String> {
        let filter = RowFilter::compile(self.bench.catalog.map(map).unwrap(), text).unwrap();
        self.input(Input::Subscribe {
            id: ME,
            attempt: 1,
            filter,
            kinds: EventKinds::ALL,
            start,
            credits,
            snapshot_credits: credits,
        })
    }

    fn put(&mut self, key: &str, value: &str) -> Vec<String> {
        self.bench.request(put(0, key, value));
        self.advance()
    }

    fn card(&mut self, key: &str, amount: f64) -> Vec<String> {
        self.bench.request(card(0, key, amount));
        self.advance()
    }

    fn credit(&mut self, credits: u32) -> Vec<String> {
        self.input(Input::Credit { id: ME, credits })
    }

    fn bookmark(&mut self) -> Vec<String> {
        let mut effects = Vec::new();
        let progress = self.feed.heartbeat(&mut effects);

        let mut lines: Vec<String> = effects.iter().map(line).collect();
        // The shared bookmark does not hold for a subscriber that is behind.
        if let Some(at) = progress.bookmark
            && !progress.behind.contains(&ME)
        {
            lines.push(format!("at {}", at.seq));
        }
        lines
    }

    fn has_work(&self) -> bool {
        self.feed.has_work(self.bench.core.log(), self.bench.core.view())
    }

    fn input(&mut self, input: Input) -> Vec<String> {
        self.feed_does(|feed, source, effects| {
            feed.handle(input, source, effects);
            feed.advance(source, effects);
        })
    }

    fn advance(&mut self) -> Vec<String> {
        self.feed_does(|feed, source, effects| feed.advance(source, effects))
    }

    fn feed_does(&mut self, act: impl FnOnce(&mut Feed, &FeedInput<'_>, &mut Vec<Effect>)) -> Vec<String> {
        let mut effects = Vec::new();
        let reader = self.bench.core.reader();
        let log = self.bench.core.log();
        let view = self.bench.core.view();
        let steps = StepBudget::new(self.steps);
        act(&mut self.feed, &FeedInput { log, reader: &reader, view, steps: &steps }, &mut effects);

        let mut lines = Vec::new();
        for effect in &effects {
            match effect {
                Effect::Deliver { message: Message::Opened { .. }, .. } => {}
                Effect::Deliver { message: Message::CreditsWanted, .. } => self.credit_requests += 1,
                effect => lines.push(line(effect)),
            }
        }
        lines
    }
}

fn at(seq: u64) -> Position {
    Position { generation: Generation(1), epoch: Epoch(1), seq: Seq(seq) }
}

fn line(effect: &Effect) -> String {
    let events = |events: &[Event]| events.iter().map(event).collect::<Vec<_>>().join(", ");
    match effect {
        Effect::End { error, .. } => format!("end: {}", error.message),
        Effect::Deliver { message, .. } => match message {
            Message::Snapshot { events: shown } => format!("snapshot {}", events(shown)),
            Message::SnapshotEnd { at } => format!("snapshot end {}", at.seq),
            Message::Changes { after, upto, events: told } => {
                format!("({}, {}] {}", after.seq, upto.seq, events(told)).trim_end().into()
            }
            Message::Opened { attempt } => format!("opened {attempt}"),
            Message::Overrun => "overrun".into(),
            Message::CreditsWanted => "wants credits".into(),
            Message::Blocked { credits } => format!("lacks {credits}"),
            Message::Unused { credits } => format!("returns {credits}"),
        },
    }
}

fn event(event: &Event) -> String {
    if let Some(error) = &event.failure {
        return format!("failed {}", error.message);
    }
    let map = if event.row.value().len() < 9 { PLAIN } else { SCORED };
    let show = |record: &Record| shown(map, record);
    let at = event.at.map_or(String::new(), |at| format!(" at {}", at.seq));
    let event = match (event.kind, &event.old) {
        (EventKind::Snapshot, _) => show(&event.row),
        (EventKind::Added, _) => format!("added {}", show(&event.row)),
        (EventKind::Updated, Some(old)) => format!("updated {} -> {}", show(old), show(&event.row)),
        (EventKind::Updated, None) => panic!("nothing was updated"),
        (EventKind::Removed, _) => format!("removed {} v{}", show(&event.row), event.version),
    };
    event + &at
}

#[test]
fn every_change_once_in_order_with_its_range() {
    let mut stream = Stream::new();
    assert_eq!(stream.put("z", "before"), NOTHING);
    assert_eq!(stream.subscribe("plain", None, Start::Now, 100), ["(2, 2]"], "it can resume from the start");
    assert_eq!(stream.put("a", "x"), ["(2, 3] added a=x@3 at 3"]);
    assert_eq!(stream.put("a", "y"), ["(3, 4] updated a=x@3 -> a=y@4 at 4"]);
    stream.bench.request(remove(0, "a", None));
    stream.bench.request(put(0, "b", "z"));
    assert_eq!(stream.advance(), ["(4, 6] removed a=y@4 v5 at 5, added b=z@6 at 6"]);
    assert_eq!(stream.advance(), NOTHING);
}

#[test]
fn added_and_removed_mean_entering_and_leaving_the_predicate() {
    let mut stream = Stream::new();
    stream.subscribe("cards", Some("amount > 10"), Start::Now, 100);
    assert_eq!(stream.card("a", 1.0), NOTHING);
    assert_eq!(
        stream.card("a", 11.0),
        ["(1, 3] added a=11/-/-@3 at 3"],
        "the range covers what was left out"
    );
    assert_eq!(stream.card("a", 12.0), ["(3, 4] updated a=11/-/-@3 -> a=12/-/-@4 at 4"]);
    assert_eq!(stream.put("other map", "x"), NOTHING);
    assert_eq!(stream.card("a", 2.0), ["(4, 6] removed a=12/-/-@4 v6 at 6"]);
    assert_eq!(stream.card("a", 3.0), NOTHING);
}

#[test]
fn a_score_may_bring_a_row_in() {
    let mut stream = Stream::new();
    stream.bench.bind("risk", "mode = \"async\"");
    stream.bench.cut_over();
    stream.subscribe("cards", Some("risk > 0.9"), Start::Now, 100);
    assert_eq!(stream.card("a", 1.0), NOTHING);
    stream.bench.scored(1, 0.95);
    assert_eq!(stream.advance(), ["(2, 4] added a=1/0.95/-@3 by 1:1 at 4"]);
}

#[test]
fn a_change_of_expiry_is_no_change_of_the_row() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 100);
    stream.put("a", "x");
    stream.bench.request(op(0, PLAIN, "a", Op::SetTtl { ttl: Some(Ttl { ms: 5 }) }));
    assert_eq!(stream.advance(), NOTHING);
    stream.bench.tick(9_000);
    assert_eq!(stream.advance(), ["(2, 4] removed a=x@2 until +5 v4 at 4"]);
}

#[test]
fn idle_streams_say_how_far_they_are() {
    let mut stream = Stream::new();
    stream.subscribe("cards", None, Start::Now, 100);
    assert_eq!(stream.bookmark(), ["at 1"]);
    assert_eq!(stream.bookmark(), NOTHING);
    stream.put("a", "x");
    stream.put("a", "y");
    assert_eq!(stream.bookmark(), ["at 3"]);
    assert_eq!(stream.bookmark(), NOTHING);
    assert_eq!(stream.card("c", 1.0), ["(3, 4] added c=1/-/-@4 at 4"]);
}

#[test]
fn a_stream_resumes_where_it_was() {
    let mut stream = Stream::new();
    for value in ["x", "y", "z"] {
        stream.put("a", value);
    }
    assert_eq!(
        stream.subscribe("plain", None, Start::After(at(2)), 100),
        ["(2, 4] updated a=x@2 -> a=y@3 at 3, updated a=y@3 -> a=z@4 at 4"]
    );
    assert_eq!(stream.subscribe("plain", None, Start::After(at(4)), 100), NOTHING);
    let elsewhere = Position { epoch: Epoch(9), ..at(3) };
    assert_eq!(
        stream.subscribe("plain", None, Start::After(elsewhere), 100),
        ["overrun", "snapshot a=z@4", "snapshot end 4"]
    );
}

#[test]
fn a_stream_may_begin_at_a_time_that_the_log_reaches() {
    let mut stream = Stream::of(Limits { log_entries: 3, ..Limits::default() });
    for (second, key) in (1..).zip(["a", "b", "c", "d", "e", "f"]) {
        stream.bench.now_us = second * 1_000_000;
        stream.put(key, "x");
    }
    let mut since = |ms| stream.subscribe("plain", None, Start::Since(Timestamp(WALL + ms)), 100);
    assert_eq!(since(6_001), ["(7, 7]"]);
    assert_eq!(since(5_000), ["(5, 5]", "(5, 7] added e=x@6 at 6, added f=x@7 at 7"]);
    assert_eq!(since(1_000)[0], "overrun");
}

#[test]
fn a_slow_subscriber_is_told_and_starts_over() {
    let mut stream = Stream::of(Limits { log_entries: 2, ..Limits::default() });
    stream.subscribe("plain", None, Start::Now, 0);
    for (key, value) in [("a", "1"), ("b", "2"), ("b", "3"), ("b", "4")] {
        assert_eq!(stream.put(key, value), NOTHING);
    }
    let told = stream.credit(10);
    assert_eq!(told.first().unwrap(), "overrun");
    assert_eq!(told.last().unwrap(), "snapshot end 5");
    let rows: Vec<String> = state(&told[1..]).into_values().collect();
    assert_eq!(rows, ["a=1@2", "b=4@5"]);
    assert_eq!(stream.put("c", "5"), ["(5, 6] added c=5@6 at 6"]);
}

/// A hundred rows; a subscriber to the sixty from 40 on, with credit for the first seven.
fn slow_snapshot() -> (Stream, Vec<String>) {
    let mut stream = Stream::new();
    for number in 0..100 {
        stream.card(&format!("{number:02}"), f64::from(number));
    }
    let told = stream.subscribe("cards", Some("amount >= 40"), Start::Snapshot, 7);
    (stream, told)
}

/// The rows that a client holds after these messages, by key.
fn state(told: &[String]) -> std::collections::BTreeMap<String, String> {
    let mut rows = std::collections::BTreeMap::new();
    for line in told.iter().filter(|line| !line.starts_with("snapshot end")) {
        let line = line.strip_prefix("snapshot ").unwrap_or(line);
        let line = line.split_once("] ").map_or(line, |(_, events)| events);
        for event in line.split(", ") {
            let row = event.split(" -> ").last().unwrap().trim_start_matches("added ");
            match row.strip_prefix("removed ") {
                Some(row) => rows.remove(&row[..2]),
                None => rows.insert(row[..2].to_owned(), row.split(' ').next().unwrap().to_owned()),
            };
        }
    }
    rows
}

#[test]
fn changes_during_a_snapshot_are_neither_lost_nor_told_twice() {
    let (mut stream, mut told) = slow_snapshot();
    for round in 0..10 {
        for key in [41, 73, 98, 12, 99] {
            told.extend(stream.card(&format!("{key:02}"), f64::from(key + round)));
        }
        let remove = Op::Remove { expected: None, want_old: false };
        stream.bench.request(op(0, SCORED, &format!("{}", 50 + round), remove));
        told.extend(stream.advance());
        told.extend(stream.credit(9));
    }
    told.extend(stream.credit(1_000));
    assert_eq!(told.iter().filter(|line| line.starts_with("snapshot end ")).count(), 1);
    let rows = state(&told);
    for key in 40..100 {
        let row = stream.bench.row(SCORED, &key.to_string());
        assert_eq!(rows.get(&key.to_string()).map_or("none", |row| row), row, "{key}");
    }
    assert_eq!(rows.len(), 50);
    let told: Vec<&str> = told.iter().flat_map(|line| line.split(", ")).collect();
    let changes: Vec<_> = told.iter().filter(|event| event.contains(" at ")).collect();
    let distinct: std::collections::BTreeSet<_> = changes.iter().collect();
    assert_eq!(changes.len(), distinct.len(), "told twice");
}

#[test]
fn a_snapshot_that_the_log_outruns_is_restarted() {
    let mut stream = Stream::of(Limits { log_entries: 3, ..Limits::default() });
    for number in 0..50 {
        stream.put(&format!("{number:02}"), "x");
    }
    stream.subscribe("plain", None, Start::Snapshot, 1);
    for number in 0..9 {
        assert_eq!(stream.put(&format!("{number:02}"), "y"), NOTHING);
    }
    let told = stream.credit(1_000);
    let overrun = told.iter().position(|line| line == "overrun").unwrap();
    assert_eq!(state(&told[overrun + 1..]).len(), 50);
    assert_eq!(told.last().unwrap(), "snapshot end 60");
}

#[test]
fn a_dropped_map_ends_its_streams() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 100);
    stream.bench.request(put(0, "a", "x"));
    let filter = RowFilter::compile(stream.bench.catalog.map("plain").unwrap(), None).unwrap();
    stream.bench.apply(Command::delete("map", "plain"));
    stream.bench.cut_over();
    assert_eq!(stream.advance(), ["(1, 2] added a=x@2 at 2", "end: the map was dropped"]);
    assert!(stream.feed.is_idle());
    let again = Input::Subscribe {
        id: ME,
        attempt: 1,
        filter,
        kinds: EventKinds::ALL,
        start: Start::Now,
        credits: 1,
        snapshot_credits: 1,
    };
    assert_eq!(stream.input(again), ["end: the partition does not have this map at its catalog version"]);
}

#[test]
fn a_stream_follows_its_maps_schema() {
    let mut stream = Stream::new();
    stream.subscribe("cards", Some("amount > 10"), Start::Now, 100);
    let columns = vec![
        Column::new("amount", Kind::F64),
        Column::new("country", Kind::Str).nullable(),
        Column::score("risk", Kind::F32),
        Column::score("other", Kind::F32),
    ];
    let schema = Schema::new(SchemaId(0), columns).unwrap();
    stream.bench.apply(Command::apply_map(&MapFile { schema: Some(schema), ..MapFile::plain("cards") }));
    stream.bench.cut_over();
    let map = stream.bench.catalog.map("cards").unwrap().clone();
    let mut row = Builder::new(map.schema().unwrap());
    row.set(0, Scalar::F64(99.0)).unwrap();
    let value = row.finish().unwrap().into();
    let put = Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None };
    stream.bench.request(op(0, SCORED, "a", put));
    assert_eq!(stream.advance(), ["(1, 3] added a=a later schema@3 at 3"]);
}

#[test]
fn below_the_catalog_of_its_log_nothing_is_read() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 100);
    let early = stream.bench.core.view().clone();
    stream.bench.apply(Command::apply_map(&MapFile::plain("third")));
    stream.bench.cut_over();
    stream.bench.request(put(0, "a", "x"));
    let reader = stream.bench.core.reader();
    let log = stream.bench.core.log();
    let steps = StepBudget::new(u64::MAX);
    let source = FeedInput { log, reader: &reader, view: &early, steps: &steps };
    let mut effects = Vec::new();
    stream.feed.advance(&source, &mut effects);
    let filter = RowFilter::compile(stream.bench.catalog.map("plain").unwrap(), None).unwrap();
    let subscribe = Input::Subscribe {
        id: SubscriberId(2),
        attempt: 1,
        filter,
        kinds: EventKinds::ALL,
        start: Start::Now,
        credits: 1,
        snapshot_credits: 1,
    };
    stream.feed.handle(subscribe, &source, &mut effects);
    let lines: Vec<_> = effects.iter().map(line).collect();
    assert_eq!(
        lines,
        ["end: this node has not yet received the partition's catalog"],
        "nobody is told, and nobody begins"
    );
    assert_eq!(stream.advance(), ["(1, 3] added a=x@3 at 3"]);
}

#[test]
fn long_streams_come_in_messages_of_bounded_size() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 10_000);
    for number in 0..600 {
        stream.bench.request(put(0, &number.to_string(), "x"));
    }
    let lines = stream.advance();
    let ranges: Vec<_> = lines.iter().map(|line| line.split(" added").next().unwrap()).collect();
    assert_eq!(ranges, ["(1, 257]", "(257, 513]", "(513, 601]"]);
    let value = "v".repeat(100 << 10);
    for _ in 0..4 {
        stream.bench.request(put(0, "a", &value));
    }
    assert_eq!(stream.advance().len(), 2);
}

#[test]
fn what_was_committed_while_the_view_was_behind_is_told_once_it_has_caught_up() {
    let mut stream = Stream::new();
    stream.put("z", "before");
    stream.subscribe("plain", None, Start::Now, 100);
    stream.bench.request(put(0, "a", "one"));
    let behind = Arc::new(View::default());
    let told = stream.feed_does(|feed, source, effects| {
        feed.advance(&FeedInput { view: &behind, ..*source }, effects);
    });
    assert_eq!(told, NOTHING);
    assert!(stream.has_work(), "although nothing more is committed");
    assert_eq!(stream.advance(), ["(2, 3] added a=one@3 at 3"]);
}

/// A snapshot of sixty rows with changes in between, and the number of turns that it takes to tell of them.
fn told_in_slices(steps: u64) -> (Vec<String>, usize) {
    let mut stream = Stream::new();
    for number in 0..100 {
        stream.card(&format!("{number:02}"), f64::from(number));
    }
    stream.steps = steps;
    let mut told = stream.subscribe("cards", Some("amount >= 40"), Start::Snapshot, 1_000);
    let mut slices = 1;
    for number in 30..50 {
        told.extend(stream.card(&format!("{number:02}"), f64::from(90 - number)));
        slices += 1;
    }
    while stream.has_work() {
        told.extend(stream.advance());
        slices += 1;
    }
    stream.steps = u64::MAX;
    assert_eq!(stream.card("99", 1.0).len(), 1, "it follows");
    (told, slices)
}

#[test]
fn short_slices_tell_the_same_in_more_of_them() {
    let (whole, least) = told_in_slices(u64::MAX);
    for (steps, slices) in [(1, 100), (200, 30)] {
        let (told, taken) = told_in_slices(steps);
        assert!(taken > least.max(slices), "{taken} time slices");
        assert_eq!(told.iter().filter(|line| line.starts_with("snapshot end")).count(), 1);
        assert_eq!(state(&told), state(&whole));
    }
}

#[test]
fn who_has_much_to_hear_lets_others_have_their_slice() {
    let mut stream = Stream::new();
    stream.subscribe("plain", None, Start::Now, 1_000);
    let filter = RowFilter::compile(stream.bench.catalog.map("cards").unwrap(), None).unwrap();
    stream.input(Input::Subscribe {
        id: SubscriberId(2),
        attempt: 1,
        filter,
        kinds: EventKinds::ALL,
        start: Start::Now,
        credits: 1_000,
        snapshot_credits: 1_000,
    });
    stream.bench.request(card(0, "a", 1.0));
    (0..50).for_each(|number| drop(stream.bench.request(put(0, &number.to_string(), "x"))));
    // Enough for one entry.
    stream.steps = 1;
    assert_eq!(stream.advance(), NOTHING, "this slice only wakes the subscribers");
    assert_eq!(stream.advance(), ["(1, 2] added a=1/-/-@2 at 2"]);
    assert_eq!(stream.advance(), ["(1, 3] added 0=x@3 at 3"]);
    while stream.has_work() {
        stream.advance();
    }
    stream.steps = u64::MAX;
    assert_eq!(stream.put("last", "x"), ["(52, 53] added last=x@53 at 53"]);
}

#[test]
fn a_row_on_which_the_condition_fails_is_reported_and_not_selected() {
    const FAILED: &str = "failed in `1 / LENGTH(this) = 1` an integer is divided by zero";
    let mut stream = Stream::new();
    stream.put("a", "");
    let snapshot = stream.subscribe("plain", Some("1 / LENGTH(this) = 1"), Start::Snapshot, 100);
    assert_eq!(snapshot, [&format!("snapshot {FAILED}"), "snapshot end 2"]);
    assert_eq!(stream.put("a", "x"), ["(2, 3] added a=x@3 at 3"]);
    assert_eq!(stream.put("a", ""), [format!("(3, 4] removed a=x@3 v4 at 4, {FAILED}")]);
    assert_eq!(stream.put("a", "xx"), NOTHING);
}

#[test]
fn a_condition_that_takes_too_many_steps_fails_on_that_row_alone() {
    let mut stream = Stream::new();
    let condition = format!("CAST(this AS VARCHAR) LIKE '%{}b%'", "a_".repeat(1_000));
    stream.subscribe("plain", Some(&condition), Start::Now, 1_000);
    assert_eq!(stream.put("short", "aaa"), NOTHING);
    let told = stream.put("long", &"a".repeat(100_000));
    assert_eq!(told.len(), 1);
    assert!(told[0].contains("failed in `CAST") && told[0].contains("steps"), "{told:?}");
    assert!(!stream.feed.is_idle());
}

/// Cards that are bound, with a subscription to those that satisfy the condition; a job has scored all of
/// them in one entry.
fn scored_at_once(keys: &[&str], condition: &str) -> Stream {
    let mut stream = Stream::new();
    for key in keys {
        stream.card(key, 1.0);
    }
    stream.bench.bind("risk", "");
    stream.bench.cut_over();
    stream.subscribe("cards", Some(condition), Start::Now, 1_000);
    let scores: Vec<_> = keys.iter().map(|key| (*key, 0.9)).collect();
    let batch = stream.bench.scored_by_job(7, "risk", &scores);
    stream.bench.input(crate::partition::Input::Job(batch));
    stream
}

#[test]
fn a_slice_may_end_within_an_entry_which_is_told_whole() {
    let mut stream = scored_at_once(&["a", "b", "c"], "risk > 0.5 AND __key <> 'b'");
    // Enough for one row.
    stream.steps = 1;
    assert_eq!(stream.advance(), NOTHING, "this slice only wakes the subscriber");
    assert_eq!(stream.advance(), NOTHING);
    assert_eq!(stream.advance(), NOTHING);
    assert_eq!(
        stream.advance(),
        ["(5, 6] added a=1/0.9/-@2 by 1:1 in job 7 at 6, added c=1/0.9/-@4 by 1:1 in job 7 at 6"]
    );
}

#[test]
fn the_rows_of_an_entry_have_a_budget_each() {
    let keys: Vec<String> = (0..250).map(|number| number.to_string()).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let condition = format!("risk IN ({})", vec!["2"; 1_900].join(","));
    let mut stream = scored_at_once(&keys, &condition);
    assert_eq!(stream.advance(), NOTHING);
    assert!(!stream.feed.is_idle(), "it goes on");
}

#[test]
fn other_kinds_are_left_out_and_the_ranges_have_no_gap() {
    let mut stream = Stream::new();
    stream.put("z", "before");
    let filter = RowFilter::compile(stream.bench.catalog.map("plain").unwrap(), None).unwrap();
    let kinds = [EventKind::Added].into_iter().collect();
    let subscribe = Input::Subscribe {
        id: ME,
        attempt: 1,
        filter,
        kinds,
        start: Start::Snapshot,
        credits: 100,
        snapshot_credits: 100,
    };
    assert_eq!(stream.input(subscribe), ["snapshot end 2"]);
    assert_eq!(stream.put("z", "label"), NOTHING);
    assert_eq!(stream.put("a", "x"), ["(2, 4] added a=x@4 at 4"]);
    stream.bench.request(remove(0, "a", None));
    assert_eq!(stream.advance(), NOTHING);
    assert_eq!(stream.bookmark(), ["at 5"]);
}

#[test]
fn a_filter_fails_on_a_row_of_a_later_schema() {
    let later = Schema::new(SchemaId(999), vec![Column::new("n", Kind::I64).nullable()]).unwrap();
    let row = Record::of(Key::from(1).packed(), &Builder::new(&later).finish().unwrap());
    let filter = RowFilter::compile(Stream::new().bench.catalog.map("cards").unwrap(), Some("TRUE")).unwrap();
    assert_eq!(filter.matches(&row, &StepBudget::for_row()).unwrap_err().class, Class::Unavailable);
}
