//! A rate limiter: each key has a bucket of tokens, which refills at a constant rate. A call takes one token,
//! if there is one.

use embergrid_guest::{Entry, Result};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    capacity: u32,
    /// Without it, the bucket never refills.
    #[serde(default)]
    per_second: f64,
}

#[derive(Serialize, Deserialize)]
struct Bucket {
    tokens: f64,
    updated_at: i64,
}

#[derive(Serialize)]
struct Verdict {
    admitted: bool,
    remaining: u32,
}

fn take(entry: &mut Entry, limit: Limit) -> Result<Verdict> {
    if limit.per_second < 0.0 {
        return Err("`per_second` must not be negative".into());
    }
    let now = entry.now();
    let capacity = f64::from(limit.capacity);
    let refilled =
        |bucket: Bucket| bucket.tokens + (now - bucket.updated_at).max(0) as f64 / 1_000.0 * limit.per_second;
    let tokens = entry.get()?.map_or(capacity, refilled).min(capacity) - 1.0;
    if tokens < 0.0 {
        return Ok(Verdict { admitted: false, remaining: 0 });
    }
    entry.set(&Bucket { tokens, updated_at: now })?;
    Ok(Verdict { admitted: true, remaining: tokens as u32 })
}

embergrid_guest::export!(take);
