//! The entities of an erasure, checked against their map and hashed.

use std::collections::BTreeSet;

use embergrid_base::row::{
    Kind, RowRef,
    enrichment::{Section, Windows},
    parse_entity,
};
use embergrid_types::{Error, Key, KeyRef, Result, count, shown_name};
use serde::{Deserialize, Serialize};

use crate::{
    enrich::MapShape,
    rolling::{EntityKind, Tag, origin::is_copy},
};

/// The kind of entity that is a row's key, whatever its affinity.
pub const KEY: &str = "__key";
/// The kind of entity that is the affinity of a row's key.
const AFFINITY: &str = "__affinity";
/// The most entities of one erasure.
const MAX_SUBJECTS: u16 = 1_000;

/// The entities to erase.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subjects {
    /// The names of their kinds.
    pub kinds: BTreeSet<String>,
    /// The hashes of the entities.
    pub tags: BTreeSet<Tag>,
}

impl Subjects {
    /// Adds entities of one kind, given [as text](parse_entity).
    ///
    /// # Errors
    /// `invalid` if the map has no such kind, a value is not of its type, or there are none or too many. No
    /// error quotes a value, because errors are logged.
    pub fn add(&mut self, map: MapShape<'_>, kind: &str, values: &[String]) -> Result<()> {
        let selector = Selector::of(map, kind)?;
        if values.is_empty() || self.tags.len() + values.len() > MAX_SUBJECTS.into() {
            let most = count(MAX_SUBJECTS);
            let given = count(values.len() as u64);
            return Err(Error::invalid(format!("`{kind}` has {given} values"))
                .hint(format!("an erasure takes 1 to {most} values in all")));
        }
        for (number, value) in (1..).zip(values) {
            let key = selector.parse(map, kind, value).map_err(|_| {
                Error::invalid(format!("value {number} of `{kind}` is too long, or not of its type"))
                    .hint("write an integer in decimal without leading zeros, and bytes in base64")
            })?;
            self.tags.insert(Tag::of_key(kind, key.payload()));
        }
        self.kinds.insert(kind.to_owned());
        Ok(())
    }

    /// Whether values of their rows may lack their tags. Only the affinity is sure to be traced: another
    /// entity may be newer than a value, and numbers under `[rolling]` have no origins.
    pub fn may_leave_values(&self, map: MapShape<'_>) -> bool {
        let mut features =
            map.rolling.into_iter().flat_map(|own| &own.features).chain(map.enrichment.features());
        features.any(is_copy) && map.affinity().is_some_and(|own| !self.kinds.contains(own))
    }
}

/// The part of a row that has its entity of one kind.
#[derive(Debug)]
pub(super) enum Selector {
    Key,
    Affinity,
    Value(Box<EntityKind>),
}

impl Selector {
    pub(super) fn of(map: MapShape<'_>, kind: &str) -> Result<Self> {
        let known = kinds_of(map);
        if !known.contains(kind) {
            let hint = format!(
                "name one of `{}`; `embergrid sql` finds its values in the person's rows",
                Vec::from_iter(known).join("`, `")
            );
            // A user who has swapped the arguments would find the address in the logs.
            let shown = map
                .schema
                .and_then(|schema| schema.named(kind))
                .map_or("that name".into(), |_| format!("`{}`", shown_name(kind)));
            return Err(
                Error::invalid(format!("cannot erase by {shown}: it is no entity of the map")).hint(hint)
            );
        }
        Ok(match kind {
            KEY => Selector::Key,
            _ if kind == map.affinity().unwrap_or(AFFINITY) => Selector::Affinity,
            _ => Selector::Value(Box::new(map.entity_kind(kind)?)),
        })
    }

    /// Parses a value of the entity `kind` into the payload of a key.
    fn parse(&self, map: MapShape<'_>, kind: &str, text: &str) -> Result<Key> {
        let of_type = match self {
            Selector::Key => return Key::parse(text, map.key, None),
            Selector::Affinity => map.schema.and_then(|schema| Some(schema.named(kind)?.kind)),
            Selector::Value(entity) => entity.value.kind(),
        };
        Ok(Key::new(KeyRef::Bytes(&parse_entity(kind, of_type.unwrap_or(Kind::Str), text)?), None)?)
    }

    /// The tag of a row's entity; none if it has none.
    pub(super) fn tag(&self, kind: &str, key: &Key, row: Option<RowRef<'_>>) -> Option<Tag> {
        match self {
            Selector::Key => Some(Tag::of_key(kind, key.payload())),
            Selector::Affinity => Some(Tag::of_key(kind, KeyRef::Bytes(key.affinity()?))),
            Selector::Value(entity) => entity.tag(row?, key.payload()),
        }
    }
}

/// The kinds of entities that can be erased. With windows, only those that origins name: any other would
/// leave its values behind.
fn kinds_of(map: MapShape<'_>) -> BTreeSet<&str> {
    let mut kinds = BTreeSet::from([map.affinity().unwrap_or(AFFINITY)]);
    if map.rolling.is_some() {
        kinds.extend(
            map.enrichment.sections.iter().filter_map(Section::windows).flat_map(Windows::entity_names),
        );
    } else {
        let columns = map.schema.into_iter().flat_map(|schema| &schema.columns()[..schema.data_columns()]);
        kinds.extend(
            columns
                .filter(|column| matches!(column.kind, Kind::I32 | Kind::I64 | Kind::Str | Kind::Bytes))
                .map(|column| column.name.as_str()),
        );
        kinds.insert(KEY);
    }
    kinds
}
