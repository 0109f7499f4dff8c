//! A processor for tests: takes a list of steps, and returns the list of their results.
//! `models/processors/build` builds it.

use std::{collections::BTreeMap, hint::black_box};

use embergrid_guest::{Entry, Result};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Value {
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(String),
    List(Vec<Value>),
    Map(BTreeMap<String, Value>),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Key,
    Get,
    Set(Value),
    Remove,
    Now,
    Features,
    Score(String, String, Value),
    Spin(u32),
    Refuse,
    Panic,
}

fn run(entry: &mut Entry, step: Step) -> Result<Value> {
    match step {
        Step::Key => return entry.key(),
        Step::Get => return Ok(entry.get()?.unwrap_or(Value::Null)),
        Step::Set(columns) => entry.set(&columns)?,
        Step::Remove => entry.remove(),
        Step::Now => return Ok(Value::Integer(entry.now())),
        Step::Features => return entry.features(),
        Step::Score(model, output, features) => return entry.score(&model, &output, &features),
        Step::Spin(rounds) => (0..rounds).for_each(|round| _ = black_box(round)),
        Step::Refuse => return Err("as requested".into()),
        Step::Panic => panic!("as requested"),
    }
    Ok(Value::Null)
}

fn script(entry: &mut Entry, steps: Vec<Step>) -> Result<Vec<Value>> {
    steps.into_iter().map(|step| run(entry, step)).collect()
}

embergrid_guest::export!(script);
