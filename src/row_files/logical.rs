//! Formats as text the logical types that Parquet, Avro and Kafka Connect share: UUIDs, times of day and
//! decimals. A map has no such column types, so the text is then parsed by the type of the column that
//! receives it.

/// Limits of a decimal, whose conversion takes quadratic time. 128 bytes hold 307 digits.
const MAX_DECIMAL_BYTES: usize = 128;
const MAX_SCALE: u64 = 307;

/// The hyphenated form of a UUID.
pub fn uuid_text(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Formats a time of day as `12:30:01.5`, from `ticks` of 10^-`places` seconds. MySQL's times may be
/// negative, or exceed a day.
pub fn time_text(ticks: i64, places: u32) -> String {
    let sign = if ticks < 0 { "-" } else { "" };
    let per_second = 10_u64.pow(places);
    let seconds = ticks.unsigned_abs() / per_second;
    let fraction = ticks.unsigned_abs() % per_second;
    let fraction = format!(".{fraction:0width$}", width = places as usize);
    let fraction = fraction.trim_end_matches(['0', '.']);
    format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// Formats a big-endian two's complement number with `scale` decimal places. Returns `None` if its size or
/// its scale exceeds the limits above.
pub fn decimal_text(bytes: &[u8], scale: i64) -> Option<String> {
    if bytes.len() > MAX_DECIMAL_BYTES || scale.unsigned_abs() > MAX_SCALE {
        return None;
    }

    let is_negative = bytes.first().is_some_and(|first| *first >= 0x80);
    let mut text = magnitude(bytes, is_negative);
    let places = scale.unsigned_abs() as usize;
    if scale > 0 {
        text = format!("{text:0>width$}", width = places + 1);
        text.insert(text.len() - places, '.');
    } else if text != "0" {
        text.push_str(&"0".repeat(places));
    }
    if is_negative {
        text.insert(0, '-');
    }

    Some(text)
}

/// The decimal digits of the absolute value of a two's complement number.
fn magnitude(bytes: &[u8], is_negative: bool) -> String {
    // Each byte multiplies the digits by 256 and is added to them. A negative number is negated on the way,
    // by inverting its bytes and adding 1 to the last. The least significant digit comes first.
    let mut digits = vec![0_u8];
    for (at, byte) in bytes.iter().enumerate() {
        let mut carry = match is_negative {
            true => u32::from(!byte) + u32::from(at + 1 == bytes.len()),
            false => u32::from(*byte),
        };
        for digit in &mut digits {
            carry += u32::from(*digit) << 8;
            *digit = (carry % 10) as u8;
            carry /= 10;
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    }
    digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_keeps_all_its_digits() {
        for number in [0, 1, -1, 255, -256, 1_000_000, i128::MAX, i128::MIN] {
            assert_eq!(decimal_text(&number.to_be_bytes(), 0), Some(number.to_string()));
        }
        assert_eq!(decimal_text(&[0xfb], 2), Some("-0.05".into()));
        assert_eq!(decimal_text(&[12], -2), Some("1200".into()));
        assert_eq!(decimal_text(&[1], i64::MIN), None);
    }

    #[test]
    fn a_time_of_day_has_no_trailing_zeros() {
        let texts =
            [(45_001_500, 3), (10_000_000, 6), (-1, 9)].map(|(ticks, places)| time_text(ticks, places));
        assert_eq!(texts, ["12:30:01.5", "00:00:10", "-00:00:00.000000001"]);
    }
}
