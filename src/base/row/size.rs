//! Parses and formats sizes such as `512 MiB` or `1.5 GB`.

use embergrid_types::{Error, Result, shown_name};

/// The unit prefixes, in ascending order: the nth stands for 1000^n, or for 1024^n if `i` follows.
const PREFIXES: [char; 6] = ['K', 'M', 'G', 'T', 'P', 'E'];

/// Parses a decimal number with an optional unit, in any case. Returns bytes, rounded up; `None` if the text
/// is malformed or the size exceeds `u64`.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit = unit_bits(&unit.trim_start_matches(' ').to_ascii_uppercase())?;

    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.is_empty() {
        return None;
    }

    // Horner's method from the last digit. Rounding up at each step equals rounding up once at the end.
    let fraction = fraction.chars().rev().try_fold(0, |bits: u128, digit| {
        Some((bits + u128::from(digit.to_digit(10)?) * unit).div_ceil(10))
    })?;

    let bits = whole.parse::<u128>().ok()?.checked_mul(unit)?.checked_add(fraction)?;
    u64::try_from(bits.div_ceil(8)).ok()
}

/// Parses the `max_memory` of a map, and returns bytes.
pub fn parse_max_memory(text: &str) -> Result<u64> {
    match parse(text) {
        Some(0) => Err(Error::invalid("the map could hold no row")
            .hint("leave `max_memory` out for a map without a limit")),
        Some(bytes) => Ok(bytes),
        None => Err(Error::invalid(format!("`{}` is not a size", shown_name(text)))
            .hint("write for example `512 MiB` or `2 GB`")),
    }
}

/// The bits in an upper-case unit: an optional prefix, then `B`, `BIT`, `BITS`, or nothing for bytes.
fn unit_bits(unit: &str) -> Option<u128> {
    let prefixed = (1..).zip(PREFIXES).find_map(|(power, prefix)| {
        let rest = unit.strip_prefix(prefix)?;
        Some(match rest.strip_prefix('I') {
            Some(rest) => (1024_u128.pow(power), rest),
            None => (1000_u128.pow(power), rest),
        })
    });

    match prefixed.unwrap_or((1, unit)) {
        (scale, "" | "B") => Some(8 * scale),
        (scale, "BIT" | "BITS") => Some(scale),
        _ => None,
    }
}

/// Formats a size exactly, in the largest unit that divides it.
pub fn format(bytes: u64) -> String {
    let units = (1..)
        .zip(PREFIXES)
        .flat_map(|(power, prefix)| [(1000_u64.pow(power), prefix, ""), (1024_u64.pow(power), prefix, "i")]);
    match units.filter(|(scale, ..)| bytes > 0 && bytes.is_multiple_of(*scale)).max() {
        Some((scale, prefix, binary)) => format!("{} {prefix}{binary}B", bytes / scale),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_decimal_or_binary_and_fractions_round_up() {
        for (text, bytes) in [
            ("2k", 2_000),
            ("2Ki", 2_048),
            (" 2  kb ", 2_000),
            ("1 Mbit", 125_000),
            ("9 bits", 2),
            ("0.1", 1),
            ("0.001 KiB", 2),
            ("15.5 EiB", 31 << 59),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
            assert_eq!(parse(&format(bytes)), Some(bytes), "{text}");
        }
    }

    #[test]
    fn malformed_and_oversized_sizes_are_rejected() {
        for text in ["", "GiB", ".5", "1.", "1.2.3", "+1", "1e3", "1 iB", "1 G B", "1 bytes", "1 ä", "16 EiB"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
