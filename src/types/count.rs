//! Formats counts for messages.

/// A count with thousands separators: `1,234,567`.
pub fn count(number: impl Into<u64>) -> String {
    let mut digits = number.into().to_string();
    // Insert from the right, so that the positions to the left stay valid.
    for position in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(position, ',');
    }
    digits
}

/// A count with its noun, which has a regular plural: `1 row`, `1,200 rows`.
pub fn counted(number: impl Into<u64>, noun: &str) -> String {
    match number.into() {
        1 => format!("1 {noun}"),
        number => format!("{} {noun}s", count(number)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let shown = [0_u32, 1, 1_000, 100_000].map(|rows| counted(rows, "row"));
        assert_eq!(shown, ["0 rows", "1 row", "1,000 rows", "100,000 rows"]);
    }
}
