//! Adds its argument to the column `n`, and returns the sum.

use embergrid_guest::{Entry, Result};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    n: i64,
}

fn add(entry: &mut Entry, step: i64) -> Result<i64> {
    let mut counter: Counter = entry.get()?.unwrap_or_default();
    counter.n = counter.n.checked_add(step).ok_or("the counter would overflow")?;
    entry.set(&counter)?;
    Ok(counter.n)
}

embergrid_guest::export!(add);
