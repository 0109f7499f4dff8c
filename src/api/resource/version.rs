//! The two ways in which a file names a version of a model or a processor.
//!
//! A version has a number, which depends on the order of deploys, and so differs between clusters. It also
//! has a *content name*, which is the same in every cluster. An apply replaces content names with numbers, so
//! the specs that a cluster reports have only those.

use std::{fmt, str::FromStr};

use embergrid_types::{Digest, Error, Result, from_hex, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};

/// The beginning of a content name: the hash function of its digest.
const PREFIX: &str = "blake3:";

/// Names a version by its content: `blake3:` and 64 hexadecimal digits. They are the fingerprint of a model
/// version, or the digest of a processor's module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(into = "String")]
pub struct ContentName(pub Digest);

impl ContentName {
    /// The name with these hexadecimal digits, or `None` unless they are a whole digest.
    pub fn from_digits(digits: &str) -> Option<ContentName> {
        let digest = Digest(from_hex(digits)?.try_into().ok()?);
        Some(ContentName(digest))
    }
}

impl FromStr for ContentName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        text.strip_prefix(PREFIX).and_then(ContentName::from_digits).ok_or_else(|| {
            Error::invalid(format!("`{}` does not name a version", shown_name(text)))
                .hint("write its number without quotes, or `blake3:` and the 64 digits of its fingerprint")
        })
    }
}

impl fmt::Display for ContentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.0)
    }
}

impl From<ContentName> for String {
    fn from(name: ContentName) -> Self {
        name.to_string()
    }
}

/// A version, by its number or by its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum VersionName {
    /// Its number in one cluster.
    Number(u32),
    /// Its name in every cluster: `blake3:` and 64 hexadecimal digits.
    Content(#[schemars(with = "String")] ContentName),
}

impl VersionName {
    /// The number, which every version in a cluster's reply has.
    pub fn number(self) -> Option<u32> {
        match self {
            VersionName::Number(number) => Some(number),
            VersionName::Content(_) => None,
        }
    }
}

impl fmt::Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VersionName::Number(number) => number.fmt(f),
            VersionName::Content(name) => name.fmt(f),
        }
    }
}

/// The derived code would only say that no variant matches, and not what is wrong with a text.
impl<'de> Deserialize<'de> for VersionName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(VersionVisitor)
    }
}

struct VersionVisitor;

impl de::Visitor<'_> for VersionVisitor {
    type Value = VersionName;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the number of a version, or its content name")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> std::result::Result<VersionName, E> {
        let out_of_range = |_| E::invalid_value(de::Unexpected::Unsigned(number), &self);
        number.try_into().map(VersionName::Number).map_err(out_of_range)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> std::result::Result<VersionName, E> {
        let out_of_range = |_| E::invalid_value(de::Unexpected::Signed(number), &self);
        number.try_into().map(VersionName::Number).map_err(out_of_range)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<VersionName, E> {
        text.parse().map(VersionName::Content).map_err(E::custom)
    }
}
