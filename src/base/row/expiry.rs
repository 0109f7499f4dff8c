//! The expiry settings of a map: `ttl` and `max_idle`.

use std::fmt;

use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};

use super::duration;

/// The greatest value of either setting: a century.
const MAX_DAYS: i64 = 36_525;

/// The expiry settings of a map. A row expires by whichever is reached first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The time to live of a row that is put without one, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// A row expires if it is neither read nor written for so many milliseconds.
    pub max_idle_ms: Option<u64>,
}

impl Expiry {
    /// Reads the value of either setting, such as `30m`, as milliseconds.
    pub fn parse_ms(text: &str) -> Result<u64> {
        match Expiry::parse_age_ms(text)? {
            0 => Err(Error::invalid("rows would expire at once").hint("leave the setting out to keep them")),
            ms => Ok(ms),
        }
    }

    /// Like [`parse_ms`](Self::parse_ms), for an age, which may be 0.
    pub fn parse_age_ms(text: &str) -> Result<u64> {
        duration::parse(text, MAX_DAYS).map(i64::unsigned_abs)
    }

    /// The settings as lines of a schema file.
    pub fn to_toml(self) -> String {
        self.settings().map(|(name, value)| format!("{name} = \"{value}\"\n")).collect()
    }

    fn settings(self) -> impl Iterator<Item = (&'static str, String)> {
        let settings = [("ttl", self.ttl_ms), ("max_idle", self.max_idle_ms)].into_iter();
        settings.filter_map(|(name, ms)| Some((name, duration::format(ms?.cast_signed()))))
    }
}

/// `ttl 30d, max_idle 1h`, or `none`.
impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings: Vec<_> = self.settings().map(|(name, value)| format!("{name} {value}")).collect();
        if settings.is_empty() { f.write_str("none") } else { f.write_str(&settings.join(", ")) }
    }
}
