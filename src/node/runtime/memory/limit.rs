//! The memory limit as users write it: a size such as `2 GiB`, or a percentage such as `80%`.

use std::{fmt, str::FromStr};

use embergrid_base::row::size;
use embergrid_telemetry::available_bytes;
use embergrid_types::Error;
use serde::{Deserialize, Serialize};

/// The amount of memory that a node may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "String")]
pub enum MemoryLimit {
    /// A number of bytes.
    Bytes(u64),
    /// A percentage of [`available_bytes`].
    Percent(u8),
}

impl MemoryLimit {
    /// The limit in bytes; `None` for a percentage if the available memory is unknown.
    pub(in crate::runtime) fn bytes(self) -> Option<u64> {
        match self {
            MemoryLimit::Bytes(bytes) => Some(bytes),
            MemoryLimit::Percent(percent) => Some(available_bytes()? / 100 * u64::from(percent)),
        }
    }
}

/// The forms in a settings file: text, or a number of bytes.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a memory limit is a number of bytes, or text such as \"2 GiB\" or \"80%\"")]
enum Written {
    Bytes(u64),
    Text(String),
}

impl TryFrom<Written> for MemoryLimit {
    type Error = Error;

    fn try_from(written: Written) -> Result<Self, Error> {
        match written {
            Written::Bytes(bytes) => Ok(MemoryLimit::Bytes(bytes)),
            Written::Text(text) => text.parse(),
        }
    }
}

impl FromStr for MemoryLimit {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let limit = match text.trim().strip_suffix('%') {
            Some(percent) => {
                let percent = percent.trim_end().parse().ok().filter(|percent| (1..=100).contains(percent));
                percent.map(MemoryLimit::Percent)
            }
            None => size::parse(text).map(MemoryLimit::Bytes),
        };
        limit.ok_or_else(|| {
            Error::invalid(format!("`{text}` is not a valid memory limit"))
                .hint("expected a size such as `2 GiB`, or a percentage such as `80%`")
        })
    }
}

/// The output parses back to the same limit.
impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemoryLimit::Bytes(bytes) => f.write_str(&size::format(*bytes)),
            MemoryLimit::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl From<MemoryLimit> for String {
    fn from(limit: MemoryLimit) -> Self {
        limit.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_bytes_with_units_or_shares() {
        use MemoryLimit::{Bytes, Percent};
        for (text, limit, shown) in [
            ("536870912", Bytes(512 << 20), "512 MiB"),
            ("512MiB", Bytes(512 << 20), "512 MiB"),
            ("1.5 gib", Bytes(1536 << 20), "1536 MiB"),
            ("2 GB", Bytes(2_000_000_000), "2 GB"),
            ("0", Bytes(0), "0 B"),
            ("1001", Bytes(1001), "1001 B"),
            ("25%", Percent(25), "25%"),
            (" 100 %", Percent(100), "100%"),
        ] {
            let parsed: MemoryLimit = text.parse().unwrap();
            assert_eq!((parsed, parsed.to_string()), (limit, shown.to_owned()));
            assert_eq!(shown.parse::<MemoryLimit>().unwrap(), limit);
        }
        for text in ["", "%", "0%", "101%", "-1", "much", "5 parsec", "99999999999999999999 GiB"] {
            assert!(text.parse::<MemoryLimit>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_share_is_of_what_there_is() {
        assert_eq!(MemoryLimit::Bytes(7).bytes(), Some(7));
        let [half, all] = [50, 100].map(|percent| MemoryLimit::Percent(percent).bytes());
        assert!(half <= all && (all.is_none() || half > Some(0)), "{half:?} of {all:?}");
    }
}
