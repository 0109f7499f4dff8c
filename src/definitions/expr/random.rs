//! `random()`: a number in [0, 1) that differs for each query, each row and each call in the text.
//!
//! A query may evaluate a row more than once: in a batch and then in the interpreter, at another primary
//! after a failover, or in both phases of a statement with a subquery. Each time must give the same number.
//! So there is no generator with a state. The number is a hash of the query's seed, the position of the call
//! and the row's key (a counter-based generator: Salmon et al., "Parallel Random Numbers", SC 2011).

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{eval::Fault, scope::RowInput, value::Value};

/// The seed of the call at `position` in the text of a query.
pub(super) fn seed_of_call(query_seed: u64, position: &str) -> u64 {
    xxh3_64_with_seed(position.as_bytes(), query_seed)
}

/// The number that the call with this seed gives for a row. `identity` is the row's key and its affinity.
pub(super) fn draw(seed: u64, identity: &[Value<'_>], row_input: &RowInput<'_>) -> Result<f64, Fault> {
    let mut hash = seed;
    for value in identity {
        hash = match value {
            Value::Int(number) => xxh3_64_with_seed(&number.to_le_bytes(), hash),
            text => {
                let bytes = text.as_bytes().unwrap_or_default();
                row_input.spend_scan(bytes.len())?;
                xxh3_64_with_seed(bytes, hash)
            }
        };
    }

    // Only as many bits as a float holds exactly. With more, the quotient could be rounded up to 1.
    let bits = hash >> (u64::BITS - f64::MANTISSA_DIGITS);
    Ok(bits as f64 / (1_u64 << f64::MANTISSA_DIGITS) as f64)
}
