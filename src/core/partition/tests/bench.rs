//! A core on the bench: a clock to turn, inputs in, effects out as lines.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_api::resource::binding::BindingFile;
use embergrid_base::row::{Builder, Column, Kind, RowRef, Scalar, Schema, schema_file::MapFile};
use embergrid_catalog::{
    Catalog, Command, Configuration, ElementKind, Founding, InputSignature, ModelKind, ModelVersion, Node,
    NullPolicy, OutputRole, OutputSignature, Replica,
};
use embergrid_types::{
    Digest, Epoch, Error, Generation, JobId, JoinId, Key, KeyKind, KeyRef, MapId, NodeId, Now, PartitionId,
    Position, RequestId, RowVersion, SchemaId, SessionId, Timestamp,
};

use crate::{
    binding::{Score, ScoreValue},
    job::score::Scoring,
    partition::{
        Body, Change, Core, Decided, Effect, Entry, Exchange, Frame, Input, JobBatch, JobWork, Limits,
        MapView, Op, Outcome, Part, PutMode, ReplyTo, Request, Setup, Ticket, Timeline, Timing, Ttl, View,
        WorkReply,
    },
    store::Record,
};

pub(crate) const PLAIN: MapId = MapId(1);
pub(crate) const SCORED: MapId = MapId(2);
/// The wall-clock time at which the bench's monotonic clock is zero.
pub(crate) const WALL: i64 = 1_000_000;

pub(crate) struct Bench {
    pub(crate) core: Core,
    pub(crate) now_us: u64,
    /// Whether the node knows cluster time.
    pub(crate) knows_time: bool,
    pub(crate) catalog: Catalog,
    /// The timeline of each reply so far.
    pub(crate) timelines: Vec<Timeline>,
    effects: Vec<Effect>,
    tickets: Vec<Ticket>,
}

/// The primary among so many replicas.
pub(crate) fn setup(replicas: u64, limits: Limits) -> Setup {
    let replica = |join| Replica { join: JoinId(join), node: NodeId(join) };
    let configuration = Configuration {
        in_sync: (1..=replicas).map(replica).collect(),
        ..Configuration::sole(Generation(1), Epoch(1), replica(1))
    };
    Setup {
        partitions: 1,
        partition: PartitionId(0),
        configuration: Arc::new(configuration),
        me: JoinId(1),
        limits,
        timing: Timing::default(),
        seed: 7,
    }
}

impl Bench {
    /// A sole replica with a plain map and a feature map `cards(amount f64, risk f32, other f32)`, not bound
    /// yet.
    pub(crate) fn new() -> Self {
        Bench::of(1, Limits::default())
    }

    /// As many replicas in sync; this one is the primary.
    pub(crate) fn of(replicas: u64, limits: Limits) -> Self {
        let mut bench = Bench {
            core: Core::new(setup(replicas, limits)),
            now_us: 0,
            knows_time: true,
            catalog: Catalog::default(),
            timelines: Vec::new(),
            effects: Vec::new(),
            tickets: Vec::new(),
        };
        bench.input(Input::Lease { until_us: u64::MAX });
        (2..=replicas).for_each(|join| drop(bench.hear(join, Body::Lease { sent_us: 0 })));
        let columns = vec![
            Column::new("amount", Kind::F64),
            Column::score("risk", Kind::F32),
            Column::score("other", Kind::F32),
        ];
        let cards =
            MapFile { schema: Some(Schema::new(SchemaId(0), columns).unwrap()), ..MapFile::plain("cards") };
        bench.apply(Command::Found(Founding::alone(9, 1, node())));
        let plain =
            MapFile { key_name: Some("id".into()), key_kind: Some(KeyKind::Str), ..MapFile::plain("plain") };
        bench.apply(Command::apply_map(&plain));
        bench.apply(Command::apply_map(&cards));
        bench.deploy(1);
        bench.cut_over();
        bench
    }

    /// With the binding `risk`.
    pub(crate) fn bound(options: &str) -> Self {
        let mut bench = Bench::new();
        bench.bind("risk", options);
        bench.cut_over();
        bench
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.catalog.apply(&command).unwrap();
    }

    /// The next version of the model `fraud`, which `champion` names from now on.
    pub(crate) fn deploy(&mut self, version: u32) {
        self.deploy_reading(version, "amount");
    }

    /// The same with another feature.
    pub(crate) fn deploy_reading(&mut self, version: u32, feature: &str) {
        self.apply(Command::AddModel {
            version: model(version, feature),
            alias: Some("champion".into()),
            at: Default::default(),
            by: None,
            force: false,
        });
    }

    /// A binding of this name, which fills the score column of this name.
    pub(crate) fn bind(&mut self, column: &str, options: &str) {
        self.bind_as(column, column, options);
    }

    /// The same for a binding whose name is not that of its column.
    pub(crate) fn bind_as(&mut self, name: &str, column: &str, options: &str) {
        let text = format!(
            "format = 1\nname = \"{name}\"\nmap = \"cards\"\nmodel = \"fraud@champion\"\n{options}\n[outputs]\n{column} = \"p[0]\"\n"
        );
        self.apply(Command::apply_binding(&BindingFile::parse("test", &text).unwrap()));
    }

    /// Hands the catalog to the core.
    pub(crate) fn cut_over(&mut self) -> Vec<String> {
        let view = View::compile(&self.catalog).unwrap();
        self.input(Input::View(Arc::new(view)))
    }

    pub(crate) fn now(&self) -> Now {
        let wall = Timestamp(WALL + self.now_us as i64 / 1_000);
        Now { mono_us: self.now_us, wall: if self.knows_time { wall } else { Timestamp::UNKNOWN } }
    }

    pub(crate) fn input(&mut self, input: Input) -> Vec<String> {
        let now = self.now();
        self.core.handle(now, input, &mut self.effects);
        self.tickets.extend(self.effects.iter().filter_map(|effect| match effect {
            Effect::Score(task) => Some(task.ticket),
            _ => None,
        }));
        self.timelines.extend(self.effects.iter().filter_map(|effect| match effect {
            Effect::Reply { timeline, .. } => Some(*timeline),
            _ => None,
        }));
        self.effects.drain(..).map(|effect| line(&effect)).collect()
    }

    /// Another replica says something in the present epoch.
    pub(crate) fn hear(&mut self, from: u64, body: Body) -> Vec<String> {
        self.frame(self.frame_from(from, body))
    }

    pub(crate) fn frame_from(&self, from: u64, body: Body) -> Frame {
        let Configuration { generation, epoch, .. } = **self.core.configuration();
        Frame { partition: PartitionId(0), generation, epoch, from: JoinId(from), to: JoinId(1), body }
    }

    pub(crate) fn frame(&mut self, frame: Frame) -> Vec<String> {
        self.input(Input::Frame(frame))
    }

    pub(crate) fn request(&mut self, request: Request) -> Vec<String> {
        self.input(Input::Request(Box::new(request)))
    }

    pub(crate) fn tick(&mut self, now_us: u64) -> Vec<String> {
        self.now_us = now_us;
        self.input(Input::Tick)
    }

    /// The `nonce`-th score asked for is this.
    pub(crate) fn scored(&mut self, nonce: u64, value: f32) -> Vec<String> {
        let column = if self.is_other(nonce) { 2 } else { 1 };
        let ticket = Ticket { epoch: Epoch(1), nonce };
        let scores = [Score { column, value: ScoreValue::F32(value) }].into_iter().collect();
        self.input(Input::Scored { ticket, result: Ok(scores) })
    }

    pub(crate) fn failed(&mut self, nonce: u64, error: Error) -> Vec<String> {
        self.input(Input::Scored { ticket: Ticket { epoch: Epoch(1), nonce }, result: Err(error) })
    }

    /// Whether a request is for the column `other`. With two bindings, every second one is.
    fn is_other(&self, nonce: u64) -> bool {
        match self.catalog.bindings().len() {
            2 => nonce.is_multiple_of(2),
            _ => self.catalog.bindings().any(|binding| binding.spec.outputs.contains_key("other")),
        }
    }

    /// Rows of the feature map as a job finds them, with these scores under the binding of that name.
    pub(crate) fn scored_by_job(&self, job: u32, binding: &str, scores: &[(&str, f32)]) -> JobBatch {
        let view = View::compile(&self.catalog).unwrap();
        let map = view.maps[&SCORED].clone();
        let rows = scores.iter().map(|(key, score)| (self.read(SCORED, key).unwrap(), *score));
        job_batch(job, &map, binding, rows)
    }

    pub(crate) fn read(&self, map: MapId, key: &str) -> Option<Record> {
        self.core.reader().read(map, self::key(key).packed(), || 0).unwrap()
    }

    /// The committed row as a line.
    pub(crate) fn row(&self, map: MapId, key: &str) -> String {
        self.read(map, key).map_or("none".into(), |record| shown(map, &record))
    }
}

/// Rows with these scores under the binding of that name.
pub(crate) fn job_batch(
    job: u32,
    map: &Arc<MapView>,
    binding: &str,
    rows: impl IntoIterator<Item = (Record, f32)>,
) -> JobBatch {
    let binding = map.bindings.iter().find(|bound| &*bound.name == binding).unwrap();
    let column = binding.outputs[0].column;
    let scoring = Scoring { job: JobId(job), binding: binding.clone(), includes_decided: false };
    let scored =
        |(record, score)| scoring.scored(map, &record, [(column, Scalar::F32(score))].into_iter()).unwrap();
    let amendments = rows.into_iter().map(scored).collect();
    JobBatch {
        reply_to: ReplyTo { connection: 0, tag: 100 },
        map: map.clone(),
        work: JobWork::Amend(Arc::new(scoring), amendments),
    }
}

fn node() -> Node {
    Node {
        id: NodeId(1),
        name: "one".into(),
        address: "a:1".into(),
        peer_address: "a:2".into(),
        ..Node::default()
    }
}

pub(crate) fn key(text: &str) -> Key {
    Key::new(KeyRef::Str(text), None).unwrap()
}

pub(crate) fn put(tag: u64, key: &str, value: &str) -> Request {
    op(
        tag,
        PLAIN,
        key,
        Op::Put { value: value.to_owned().into(), mode: PutMode::Always, want_old: true, ttl: None },
    )
}

pub(crate) fn put_if(tag: u64, key: &str, value: &str, mode: PutMode) -> Request {
    op(tag, PLAIN, key, Op::Put { value: value.to_owned().into(), mode, want_old: true, ttl: None })
}

pub(crate) fn put_ttl(tag: u64, key: &str, value: &str, ms: u64) -> Request {
    let ttl = Some(Ttl { ms });
    op(
        tag,
        PLAIN,
        key,
        Op::Put { value: value.to_owned().into(), mode: PutMode::Always, want_old: false, ttl },
    )
}

pub(crate) fn remove(tag: u64, key: &str, expected: Option<u64>) -> Request {
    op(tag, PLAIN, key, Op::Remove { expected: expected.map(RowVersion), want_old: true })
}

/// A put into the feature map.
pub(crate) fn card(tag: u64, key: &str, amount: f64) -> Request {
    let value = card_row(SchemaId(1), amount);
    op(tag, SCORED, key, Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None })
}

pub(crate) fn card_row(schema: SchemaId, amount: f64) -> Bytes {
    let schema = cards(schema);
    let mut builder = Builder::new(&schema);
    builder.set(0, Scalar::F64(amount)).unwrap();
    builder.finish().unwrap().into()
}

/// The schema of the feature map.
pub(crate) fn cards(id: SchemaId) -> Schema {
    let columns = vec![
        Column::new("amount", Kind::F64),
        Column::score("risk", Kind::F32),
        Column::score("other", Kind::F32),
    ];
    Schema::new(id, columns).unwrap()
}

pub(crate) fn op(tag: u64, map: MapId, key: &str, op: Op) -> Request {
    let reply_to = ReplyTo { connection: 0, tag };
    Request {
        reply_to,
        id: None,
        acknowledged_below: 0,
        fingerprint: Default::default(),
        map,
        key: self::key(key),
        op,
        deadline_us: None,
        precedence: Default::default(),
        ranks: Vec::new(),
        is_bulk: false,
    }
}

/// The same request as the `number`-th of session 1.
pub(crate) fn numbered(number: u64, request: Request) -> Request {
    Request { id: Some(RequestId { session: SessionId(1), number }), ..request }
}

/// One effect in one line.
pub(crate) fn line(effect: &Effect) -> String {
    match effect {
        Effect::Invoke(task) => format!("invoke {} {}", task.ticket.nonce, task.key),
        Effect::Explain(task) => format!("explain {}", task.ticket.nonce),
        Effect::Score(task) => {
            let key = Key::from_packed(task.key.packed()).unwrap();
            format!("score {} {}@{} {key}", task.ticket.nonce, task.binding.name, task.binding.model.version)
        }
        Effect::Reply { reply_to, answer, .. } => format!("reply {} {}", reply_to.tag, answer_line(answer)),
        Effect::WorkReply(reply_to, Ok(reply)) => format!("reply {} {}", reply_to.tag, work_line(reply)),
        Effect::WorkReply(reply_to, Err(error)) => {
            format!("reply {} {}", reply_to.tag, answer_line(&Err(error.clone())))
        }
        Effect::Forward { to, request } => format!("forward {} to {to}", request.reply_to.tag),
        Effect::Publish(entry) => format!("publish {}", entry_line(entry)),
        Effect::Send { to, frame } => format!("send {} {}", to.join, body_line(&frame.body)),
        Effect::Exchange { to, message, .. } => format!("tell {to} {}", exchange_line(message)),
        Effect::Incident(_, incident) => format!("{incident:?}"),
        Effect::Propose { epoch, change, .. } => format!("propose {change:?} at {epoch}"),
        Effect::Grown { added, .. } => format!("grown by {added}"),
        Effect::Fill(kind) => kind.name().to_owned(),
        Effect::Served(served) => match served.by {
            Some(by) => format!("served {by:?}"),
            None => "judged".to_owned(),
        },
        Effect::Decided(Decided { decider, index, .. }) => {
            format!("decided {}", decider.decisions[*index].rule)
        }
        Effect::Labelled(label) => format!("labelled {}", label.name),
        Effect::Untimely(_, how) => how.name().to_owned(),
        Effect::ReadLog { range, .. } => format!("read {range:?}"),
        Effect::Differ(difference) => format!("differ {difference:?}"),
    }
}

pub(crate) fn body_line(body: &Body) -> String {
    let at = |position: Position| format!("{}.{}", position.epoch, position.seq);
    match body {
        Body::Prepare { prev, entries, committed } => {
            let entries: Vec<_> = entries.iter().map(|entry| at(entry.position)).collect();
            format!("prepare {} [{}] committed {committed}", at(*prev), entries.join(" "))
        }
        Body::Prepared { upto } => format!("prepared {upto}"),
        Body::Behind { has } => format!("behind {has}"),
        Body::Beacon { committed, .. } => format!("beacon committed {committed}"),
        Body::Lease { sent_us } => format!("lease {sent_us}"),
        Body::Fill { fill, number, part } => format!("fill {fill}#{number} {}", part_line(part)),
        Body::Filled { fill, number, verdict } => format!("filled {fill}#{number} {verdict:?}"),
        Body::Compare { at: of } => format!("compare {}", at(*of)),
        Body::Checksum { at: of, .. } => format!("checksum {}", at(*of)),

        Body::Survey { .. } | Body::Surveyed { .. } | Body::Lacks { .. } => {
            unreachable!("there are no disks")
        }
    }
}

fn exchange_line(message: &Exchange) -> String {
    match message {
        Exchange::Read(read) => format!("read {}", read.id.section),
        Exchange::Values { id, .. } => format!("values {}", id.section),
        Exchange::Deliver(delivery) => format!("deliver {}", delivery.events.len()),
        Exchange::Delivered { upto, .. } => format!("delivered {}", upto.seq),
        other => format!("{other:?}"),
    }
}

fn part_line(part: &Part) -> String {
    match part {
        Part::Begin { at, .. } => format!("begin {}.{}", at.epoch, at.seq),
        Part::Rows { map, rows } => format!("{} rows of {map}", rows.len()),
        Part::Ended(sessions) => format!("{} ended", sessions.len()),
        Part::Sessions(copies) => format!("{} sessions", copies.len()),
        Part::Log { entries, .. } => format!("{} entries", entries.len()),
        Part::Shipped { entries, .. } => format!("{} shipped", entries.len()),
        Part::Resume { at } => format!("resume {at}"),
        Part::Check { at, .. } => format!("check {}.{}", at.epoch, at.seq),
    }
}

pub(crate) fn work_line(reply: &WorkReply) -> &'static str {
    match reply {
        WorkReply::Amended { locked: 1.., .. } => "locked",
        WorkReply::Amended { obsolete: 1.., .. } | WorkReply::Forgotten(0) => "not applied",
        _ => "applied",
    }
}

fn answer_line(answer: &Result<Outcome, Error>) -> String {
    match answer {
        Err(error) => format!("{}: {}", error.class.name(), error.message),
        Ok(outcome) => {
            let mut line = if outcome.applied { "applied" } else { "not applied" }.to_owned();
            if let Some(version) = outcome.version {
                line += &format!(" v{version}");
            }
            if let Some(old) = &outcome.old {
                line += &format!(" old {}", shown(PLAIN, old));
            }
            if let Some(record) = &outcome.record {
                line += &format!(" record {}", shown(SCORED, record));
            }
            line
        }
    }
}

fn entry_line(entry: &Entry) -> String {
    let changes: Vec<String> = entry.changes.iter().map(change_line).collect();
    format!("{} [{}]", entry.position.seq, changes.join(", "))
}

fn change_line(change: &Change) -> String {
    let name = match change {
        Change::Put { .. } => "put",
        Change::Scored { .. } => "scored",
        Change::Metadata { .. } => "ttl",
        Change::Recall { .. } => "recall",
        Change::Remove { .. } => "remove",
        Change::Expire { .. } => "expire",
        Change::Evict { .. } => "evict",
        Change::Catalog(view) => return format!("catalog {}", view.version),
        Change::EvictSessions(evicted) => {
            let evicted: Vec<_> =
                evicted.iter().map(|one| format!("{} below {}", one.id, one.below)).collect();
            return format!("evict {}", evicted.join(", "));
        }
        Change::Define { map, definition } => return format!("define {map}, {} ready", definition.ready),
        Change::Window { .. } => return "window".to_owned(),
        Change::Trim { upto, .. } => return format!("trim up to {upto}"),
        Change::ExpireKeys(before) => return format!("expire keys before +{}", before.0 - WALL),
        Change::EndSession(session) => return format!("end session {session}"),
    };
    let (map, old, new) = change.row().unwrap();
    let show = |record: Option<&Record>| record.map_or("none".into(), |record| shown(map, record));
    format!("{name} {} -> {}", show(old), show(new))
}

/// `key=value@version`; for a card `key=amount/risk/other@version`, then lineage and marks.
pub(crate) fn shown(map: MapId, record: &Record) -> String {
    let key = Key::from_packed(record.key()).unwrap();
    let value = if map == PLAIN { text(record) } else { card_text(record) };
    let mut shown = format!("{key}={value}@{}", record.row_version());
    for lineage in record.lineage() {
        shown += &format!(" by {}:{}", lineage.binding, lineage.model_version);
        shown += &lineage.job.map_or(String::new(), |job| format!(" in job {job}"));
        shown += &lineage.kept_from.map_or(String::new(), |version| format!(" from @{version}"));
    }
    if record.unscored() {
        shown += " unscored";
    }
    if let Some(at) = record.expires_at() {
        shown += &format!(" until +{}", at.0 - WALL);
    }
    shown
}

fn text(record: &Record) -> String {
    String::from_utf8(record.value().to_vec()).unwrap()
}

fn card_text(record: &Record) -> String {
    let schema = cards(SchemaId(1));
    let Ok(row) = RowRef::new(&schema, record.value()) else { return "a later schema".into() };
    let score = |column| row.f32(column).map_or("-".into(), |score| score.to_string());
    format!("{}/{}/{}", row.f64(0).unwrap(), score(1), score(2))
}

/// A version of the model `fraud`, which has one feature and the output `p`.
pub(crate) fn model(version: u32, feature: &str) -> ModelVersion {
    ModelVersion {
        name: "fraud".into(),
        version,
        digest: Digest::of(&version.to_le_bytes()),
        kind: ModelKind::Xgboost,
        backend: None,
        bytes: 4,
        reference: None,
        has_tree_shap: true,
        rewrite: Default::default(),
        inputs: vec![InputSignature {
            name: "X".into(),
            kind: ElementKind::F32,
            shape: Vec::new(),
            width: 1,
            features: vec![feature.into()],
            null: NullPolicy::Reject,
            missing: None,
            categories: Vec::new(),
        }],
        outputs: vec![OutputSignature::new("p", ElementKind::F32, OutputRole::Prediction, vec!["0".into()])],
        training: Default::default(),
    }
}
