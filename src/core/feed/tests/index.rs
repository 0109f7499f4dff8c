//! The index must save work, and must never change what a subscriber is told.

use proptest::prelude::*;

use super::*;

/// A partition with the map `orders(shop i32, state str, price f64)`.
struct Orders {
    stream: Stream,
    map: Arc<embergrid_catalog::Map>,
    effects: Vec<Effect>,
}

impl Orders {
    fn new() -> Self {
        Orders::on(Stream::new())
    }

    fn on(mut stream: Stream) -> Self {
        let columns = vec![
            Column::new("shop", Kind::I32).nullable(),
            Column::new("state", Kind::Str),
            Column::new("price", Kind::F64),
        ];
        let schema = Some(Schema::new(SchemaId(0), columns).unwrap());
        let key_kind = Some(embergrid_types::KeyKind::Str);
        let file = MapFile { schema, key_name: Some("id".into()), key_kind, ..MapFile::plain("orders") };

        stream.bench.apply(Command::apply_map(&file));
        stream.bench.cut_over();
        let map = stream.bench.catalog.map("orders").unwrap().clone();
        Orders { stream, map, effects: Vec::new() }
    }

    fn head(&self) -> Position {
        self.stream.bench.core.log().last()
    }

    fn write(&mut self, key: u32, shop: Option<i32>, state: &str) {
        let mut row = Builder::new(self.map.schema().unwrap());
        row.set(0, shop.map_or(Scalar::Null, Scalar::I32)).unwrap();
        row.set(1, Scalar::Str(state)).unwrap();
        row.set(2, Scalar::F64(f64::from(key))).unwrap();
        let value = row.finish().unwrap().into();
        let put = Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None };
        self.stream.bench.request(op(0, self.map.id, &key.to_string(), put));
    }

    fn subscribe(&mut self, id: u64, condition: &str, start: Start) {
        let filter = RowFilter::compile(&self.map, Some(condition)).unwrap();
        let id = SubscriberId(id);
        let input = Input::Subscribe {
            id,
            attempt: 1,
            filter,
            kinds: EventKinds::ALL,
            start,
            credits: 10_000,
            snapshot_credits: 10_000,
        };
        self.steps_of(|feed, source, effects| feed.handle(input, source, effects));
    }

    /// Serves all subscribers, and returns the steps that this takes.
    fn advance(&mut self) -> u64 {
        self.steps_of(Feed::advance)
    }

    fn steps_of(&mut self, act: impl FnOnce(&mut Feed, &FeedInput<'_>, &mut Vec<Effect>)) -> u64 {
        let core = &self.stream.bench.core;
        let steps = StepBudget::new(u64::MAX);
        let source = FeedInput { log: core.log(), reader: &core.reader(), view: core.view(), steps: &steps };
        act(&mut self.stream.feed, &source, &mut self.effects);
        steps.spent()
    }

    fn events_of(&self, id: u64) -> Vec<Event> {
        let mut all = Vec::new();
        for effect in &self.effects {
            if let Effect::Deliver { to, message: Message::Changes { events, .. } } = effect
                && to.0 == id
            {
                all.extend(events.iter().cloned());
            }
        }
        all
    }
}

/// The steps for one more subscriber and for one write, beside subscribers that each follow the open orders
/// of one shop.
fn steps_beside(subscribers: u64) -> [u64; 2] {
    let mut orders = Orders::new();
    for shop in 1..=subscribers {
        orders.subscribe(shop, &format!("state = 'open' AND shop = {shop}"), Start::Now);
    }
    orders.advance();

    orders.subscribe(0, "state = 'open' AND shop = 0", Start::Now);
    let opening = orders.advance();
    orders.write(1, Some(1), "open");
    let writing = orders.advance();
    assert_eq!(orders.events_of(1).len(), 1);
    [opening, writing]
}

#[test]
fn the_work_for_an_opening_and_for_a_write_does_not_grow_with_the_subscribers() {
    assert_eq!(steps_beside(200), steps_beside(2));
}

#[test]
fn subscribers_that_catch_up_together_do_not_each_evaluate_every_row() {
    let steps_to_catch_up = |condition: fn(u64) -> String| {
        let mut orders = Orders::new();
        let before = orders.head();
        for key in 0..500 {
            orders.write(key, Some(key as i32 % 100), "open");
        }
        for shop in 0..100 {
            orders.subscribe(shop, &condition(shop), Start::After(before));
        }
        let steps = orders.advance();
        assert_eq!(orders.events_of(7).len(), 5);
        steps
    };
    let indexed = steps_to_catch_up(|shop| format!("shop = {shop}"));
    let scanned = steps_to_catch_up(|shop| format!("shop + 0 = {shop}"));
    assert!(indexed * 10 < scanned, "{indexed} against {scanned}");
}

#[test]
fn subscribers_that_catch_up_from_disk_share_its_pages() {
    let mut orders = Orders::on(Stream::of(Limits { log_entries: 1, ..Limits::default() }));
    orders.stream.feed = Feed::new(true);
    let mut positions = vec![orders.head()];
    let mut disk = Vec::new();
    for key in 0..500 {
        orders.write(key, Some(key as i32 % 100), "open");
        positions.push(orders.head());
        disk.push(orders.stream.bench.core.log().get(orders.head().seq).unwrap());
    }

    // Each resumes just before the first order of its shop.
    for shop in 0..100 {
        orders.subscribe(shop, &format!("shop = {shop}"), Start::After(positions[shop as usize]));
    }
    orders.advance();

    let mut reads = 0;
    let mut steps = 0;
    while let Some(LogRange { after, upto, .. }) = orders.stream.feed.take_read() {
        let wanted = disk.iter().filter(|entry| (after.seq.0 + 1..=upto.0).contains(&entry.position.seq.0));
        let read = Input::LogRead { after, entries: wanted.take(50).cloned().collect() };
        orders.steps_of(|feed, source, effects| feed.handle(read, source, effects));
        steps += orders.advance();
        reads += 1;
    }

    assert!((0..100).all(|shop| orders.events_of(shop).len() == 5));
    assert!(reads <= 20, "{reads}");
    // Evaluating a row takes more than 20 steps.
    assert!(steps < 20 * 100 * 500, "{steps}");
}

#[test]
fn a_waiting_subscriber_notices_that_its_entries_have_left_the_log() {
    let mut stream = Stream::of(Limits { log_entries: 2, ..Limits::default() });
    stream.subscribe("plain", Some("__key = 'a'"), Start::Now, 100);
    for key in ["a", "b", "c", "d", "e"] {
        stream.bench.request(put(0, key, "x"));
    }
    assert_eq!(stream.advance(), ["overrun", "snapshot a=x@2", "snapshot end 6"]);
}

const CONDITIONS: [&str; 10] = [
    "shop = 1",
    "2 = shop AND price > 1",
    "shop IN (1, 2) AND state = 'open'",
    "shop = 1 OR shop = 2",
    "shop = 1 OR state = 'paid'",
    "shop = 1.0",
    "price = 2",
    "__key = '3' AND shop = 1",
    "shop IN (1, NULL)",
    "state = '' AND shop IS NULL",
];

/// A write of a key, with a shop and a state; or its removal, without a state. The flag says whether the feed
/// gets a turn then.
fn any_write() -> impl Strategy<Value = (u32, Option<i32>, Option<&'static str>, bool)> {
    let state = prop::option::weighted(0.8, prop::sample::select(&["open", "paid", ""][..]));
    (0..5_u32, prop::option::weighted(0.8, 0..4), state, any::<bool>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_index_changes_no_event(
        condition in prop::sample::select(&CONDITIONS[..]),
        writes in prop::collection::vec(any_write(), 0..40),
    ) {
        let mut orders = Orders::new();
        let before = orders.head();
        orders.subscribe(1, &format!("COALESCE({condition}, FALSE)"), Start::Now);
        orders.subscribe(2, condition, Start::Now);
        orders.advance();

        for (key, shop, state, may_proceed) in writes {
            match state {
                Some(state) => orders.write(key, shop, state),
                None => {
                    let remove = Op::Remove { expected: None, want_old: false };
                    orders.stream.bench.request(op(0, orders.map.id, &key.to_string(), remove));
                }
            }
            if may_proceed {
                orders.advance();
            }
        }
        orders.subscribe(3, condition, Start::After(before));
        orders.advance();

        prop_assert_eq!(orders.events_of(2), orders.events_of(1), "while it waits");
        prop_assert_eq!(orders.events_of(3), orders.events_of(1), "while it catches up");
    }
}
