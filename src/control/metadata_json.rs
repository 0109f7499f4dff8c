//! Lets another crate embed the catalog's metadata in a JSON document, without compiling its serde code
//! again.
//!
//! Generic code is compiled in the crate that instantiates it. The wrapper therefore goes through two
//! functions that are not generic, and hands the caller's serializer raw JSON.

use embergrid_catalog::Metadata;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::value::{RawValue, to_raw_value};

/// [`Metadata`] that only `serde_json` can encode and decode, in the same form as without this wrapper.
///
/// It uses the code that this crate has for the Raft log, so other crates do not compile a second copy.
#[derive(Debug)]
pub struct MetadataJson(pub Metadata);

impl MetadataJson {
    fn encode(&self) -> serde_json::Result<Box<RawValue>> {
        to_raw_value(&self.0)
    }

    fn decode(json: &RawValue) -> serde_json::Result<Self> {
        serde_json::from_slice(json.get().as_bytes()).map(MetadataJson)
    }
}

impl Serialize for MetadataJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encode().map_err(S::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MetadataJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        MetadataJson::decode(&json).map_err(|error| D::Error::custom(format_args!("{error} of the metadata")))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::Catalog;

    use super::*;

    #[test]
    fn the_wrapper_does_not_change_the_json() {
        let metadata = Catalog::default().metadata();
        let json = serde_json::to_string(&[MetadataJson(metadata.clone())]).unwrap();
        assert_eq!(json, serde_json::to_string(&[&metadata]).unwrap());
        let [MetadataJson(decoded)] = serde_json::from_str::<[MetadataJson; 1]>(&json).unwrap();
        assert_eq!(decoded, metadata);
    }
}
