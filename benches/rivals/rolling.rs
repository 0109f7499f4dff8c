//! Rolling features from Redis and ONNX Runtime, in one Rust process that pipelines across its callers.
//!
//! A call, of one payment or a batch, takes two round trips and one run of the model. A row is stored as one packed string,
//! with its features and its score: the least that Redis can be asked to keep.

use std::cell::RefCell;
use std::rc::Rc;

use redis::aio::MultiplexedConnection;

use crate::cards::{Payment, Samples};
use crate::harness::{Load, Server, onnx_runtime::OnnxRuntime, pipelining};
use crate::windows::{self, Event, Features, WEEK_MS};
use crate::{System, Written};

/// Who computes the windows.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Build {
    /// One call of `rolling.lua` for a whole batch. It makes no provision for late or repeated events.
    Script,
    /// The client, from a sorted set for each card. Payments of a card that are under way together miss each other.
    Usual,
}

/// A server and its application.
pub(crate) struct Redis {
    server: Server,
    application: Rc<Application>,
}

struct Application {
    build: Build,
    /// The digest by which the server knows the script.
    script: String,
    model: RefCell<OnnxRuntime>,
    /// For each input of the model, its place among the [`inputs`].
    order: Vec<usize>,
    scores: RefCell<Vec<f32>>,
}

impl Redis {
    pub(crate) fn start(Samples { payments, others, .. }: &Samples, build: Build) -> Self {
        let server = Server::redis();
        let script = pipelining::on_one_thread(async {
            let mut connection = pipelining::connect(server.port).await;
            let mut load = redis::cmd("SCRIPT");
            load.arg("LOAD").arg(include_str!("rolling.lua")).query_async(&mut connection).await.expect("Lua")
        });
        let names = windows::NAMES.iter().map(|(_, input)| *input).chain(["amount"]);
        let names = names.chain(others.iter().map(String::as_str));
        let place = |input: &String| names.clone().position(|name| name == input).expect("an input");
        let order: Vec<usize> = payments.features.iter().map(place).collect();
        let model = RefCell::new(OnnxRuntime::load(&payments.model, &[order.len()], &payments.output));
        Self {
            server,
            application: Rc::new(Application { build, script, model, order, scores: RefCell::default() }),
        }
    }
}

impl System for Redis {
    fn write(&self, payments: Vec<Payment>, load: Load) -> Written {
        let application = self.application.clone();
        let outcome = pipelining::run(self.server.port, load, async move |connection, first| {
            application.write(connection, &payments[first as usize..][..load.batch]).await;
        });
        Written { rows_per_s: outcome.ops_per_s, scores: self.application.scores.take() }
    }
}

impl Application {
    async fn write(&self, connection: &mut MultiplexedConnection, payments: &[Payment]) {
        let features = match self.build {
            Build::Script => self.call_script(connection, payments).await,
            Build::Usual => read_windows(connection, payments).await,
        };
        let scores = self.score(payments, &features);
        let mut pipeline = redis::pipe();
        pipeline.cmd("MSET");
        for ((payment, features), score) in payments.iter().zip(&features).zip(&scores) {
            pipeline.arg(payment.id).arg(row(payment, features, *score));
        }
        for Payment { card, event, .. } in payments.iter().filter(|_| self.build == Build::Usual) {
            pipeline.cmd("ZADD").arg(card).arg(event.time).arg(pack(event).as_flattened());
            pipeline.cmd("ZREMRANGEBYSCORE").arg(card).arg(0).arg(event.time - WEEK_MS);
            pipeline.cmd("PEXPIRE").arg(card).arg(WEEK_MS);
        }
        pipeline.exec_async(connection).await.expect("redis-server answers");
        self.scores.borrow_mut().extend(scores);
    }

    async fn call_script(
        &self,
        connection: &mut MultiplexedConnection,
        payments: &[Payment],
    ) -> Vec<Features> {
        let mut call = redis::cmd("EVALSHA");
        call.arg(&self.script).arg(payments.len());
        for payment in payments {
            call.arg(&payment.card);
        }
        for payment in payments {
            call.arg(pack(&payment.event).as_flattened());
        }
        let answers: Vec<Vec<u8>> = call.query_async(connection).await.expect("the script runs");
        answers
            .iter()
            .map(|bytes| std::array::from_fn(|at| f64::from_le_bytes(bytes.as_chunks().0[at])))
            .collect()
    }

    fn score(&self, payments: &[Payment], features: &[Features]) -> Vec<f32> {
        let mut matrix = Vec::with_capacity(payments.len() * self.order.len());
        for (payment, features) in payments.iter().zip(features) {
            let inputs = inputs(payment, *features);
            matrix.extend(self.order.iter().map(|at| inputs[*at]));
        }
        self.model.borrow_mut().run(&matrix, |classes| classes.iter().skip(1).step_by(2).copied().collect())
    }
}

async fn read_windows(connection: &mut MultiplexedConnection, payments: &[Payment]) -> Vec<Features> {
    let mut pipeline = redis::pipe();
    for Payment { card, event, .. } in payments {
        pipeline.cmd("ZRANGEBYSCORE").arg(card).arg(event.time - WEEK_MS).arg(event.time);
    }
    let weeks: Vec<Vec<Vec<u8>>> = pipeline.query_async(connection).await.expect("redis-server answers");
    let features = |(week, payment): (&Vec<Vec<u8>>, &Payment)| {
        windows::features(&week.iter().map(|event| unpack(event)).collect::<Vec<_>>(), payment.event.time)
    };
    weeks.iter().zip(payments).map(features).collect()
}

/// What our binding makes of the features, then the amount and the others.
fn inputs(payment: &Payment, mut features: Features) -> Vec<f32> {
    let coalesce = |value: f64, instead| if value.is_nan() { instead } else { value };
    let ([.., max, mean, stddev], amount) = (&mut features, payment.event.amount);
    *max = coalesce(*max, 0.0);
    *stddev = coalesce((amount - *mean) / (*stddev + 1.0), 0.0);
    *mean = coalesce(amount / *mean, 1.0);
    [&features.map(|value| value as f32)[..], &[amount as f32], &payment.others].concat()
}

fn row(payment: &Payment, features: &Features, score: f32) -> Vec<u8> {
    [
        pack(&payment.event).as_flattened(),
        &payment.device.to_le_bytes(),
        payment.others.map(f32::to_le_bytes).as_flattened(),
        features.map(f64::to_le_bytes).as_flattened(),
        &score.to_le_bytes(),
        payment.card.as_bytes(),
    ]
    .concat()
}

/// As the script reads it.
fn pack(event: &Event) -> [[u8; 8]; 3] {
    let place = i64::from(event.country) << 32 | i64::from(event.merchant);
    [(event.time as f64).to_le_bytes(), event.amount.to_le_bytes(), place.to_le_bytes()]
}

fn unpack(bytes: &[u8]) -> Event {
    let words = bytes.as_chunks().0;
    let (time, amount) = (f64::from_le_bytes(words[0]) as i64, f64::from_le_bytes(words[1]));
    let place = i64::from_le_bytes(words[2]);
    Event { time, amount, merchant: place as i32, country: (place >> 32) as i32 }
}
