//! The entities that an erasure is to remove from a map, checked against that map and hashed.
//!
//! A user names each entity by its *kind*, such as the column `card` or `device`, and its value. The erasure
//! is recorded in the cluster's catalog and its logs, which must not keep the very values that are being
//! erased. So only a [`Tag`], a hash of kind and value, is kept. A [`Selector`] later computes the same tag
//! from each row.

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
    rolling::{EntityKind, Tag, provenance::is_copy},
};

/// The kind of entity that is a row's key, whatever its affinity.
pub const KEY: &str = "__key";
/// The kind of entity that is the affinity of a row's key (the part that chooses its partition), in a map
/// without a column for it.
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

    /// Whether copies of the entities' values may survive the erasure, so that the user should be told to
    /// name the affinity too.
    ///
    /// A feature such as `last` copies a value into other rows, where it is found by the tags of its
    /// provenance. Only the affinity is sure to find it: another kind of entity may have been added after the
    /// value was copied, the key of a lookup is in no provenance, and numbers under `[rolling]` have none.
    pub fn may_leave_values(&self, map: MapShape<'_>) -> bool {
        let own_features = map.rolling.into_iter().flat_map(|own| &own.features);
        let has_copies = own_features.chain(map.enrichment.features()).any(is_copy);
        has_copies && map.affinity().is_some_and(|affinity| !self.kinds.contains(affinity))
    }
}

/// The part of a row that holds its entity of one kind.
#[derive(Debug)]
pub(super) enum Selector {
    Key,
    Affinity,
    /// A column, or an expression over columns.
    Value(Box<EntityKind>),
}

impl Selector {
    /// Fails as `invalid` if the map has no such kind of entity.
    pub(super) fn of(map: MapShape<'_>, kind: &str) -> Result<Self> {
        let known = kinds_of(map);
        if !known.contains(kind) {
            return Err(unknown_kind(map, kind, known));
        }

        Ok(match kind {
            KEY => Selector::Key,
            _ if kind == map.affinity().unwrap_or(AFFINITY) => Selector::Affinity,
            _ => Selector::Value(Box::new(map.entity_kind(kind)?)),
        })
    }

    /// Parses a value of the entity `kind` into a key, whose payload is what its tag hashes.
    fn parse(&self, map: MapShape<'_>, kind: &str, text: &str) -> Result<Key> {
        let value_type = match self {
            Selector::Key => return Key::parse(text, map.key, None),
            Selector::Affinity => map.schema.and_then(|schema| schema.named(kind)).map(|column| column.kind),
            Selector::Value(entity) => entity.value.kind(),
        };

        let bytes = parse_entity(kind, value_type.unwrap_or(Kind::Str), text)?;
        Ok(Key::new(KeyRef::Bytes(&bytes), None)?)
    }

    /// The tag of a row's entity of this `kind`, or `None` if the row has none.
    pub(super) fn tag(&self, kind: &str, key: &Key, row: Option<RowRef<'_>>) -> Option<Tag> {
        match self {
            Selector::Key => Some(Tag::of_key(kind, key.payload())),
            Selector::Affinity => Some(Tag::of_key(kind, KeyRef::Bytes(key.affinity()?))),
            Selector::Value(entity) => entity.tag(row?, key.payload()),
        }
    }
}

/// The error for a `kind` that is not among the `known` ones of the map.
fn unknown_kind(map: MapShape<'_>, kind: &str, known: BTreeSet<&str>) -> Error {
    let known: Vec<&str> = known.into_iter().collect();
    let hint = format!(
        "name one of `{}`; `embergrid sql` finds its values in the person's rows",
        known.join("`, `")
    );

    // Errors are logged, so quote the kind only if it names a column. If the user has swapped the arguments,
    // it is the value to erase, such as an email address.
    let is_column = map.schema.is_some_and(|schema| schema.named(kind).is_some());
    let shown = if is_column { format!("`{}`", shown_name(kind)) } else { "that name".to_owned() };
    Error::invalid(format!("cannot erase by {shown}: it is not an entity of the map")).hint(hint)
}

/// The kinds of entities that can be erased from a map.
pub fn kinds_of(map: MapShape<'_>) -> BTreeSet<&str> {
    let mut kinds = BTreeSet::from([map.affinity().unwrap_or(AFFINITY)]);

    // A row holds what it has looked up about an entity, so that entity must be able to find the row.
    let lookups = map.enrichment.sections.iter().filter_map(Section::lookup);
    kinds.extend(lookups.map(|lookup| lookup.key.as_str()));

    // Rolling features copy values into other rows, and their provenance names only the entities that have
    // windows. An erasure by any other kind leaves its values behind, so no further kind is offered.
    if map.rolling.is_some() {
        let sections = map.enrichment.sections.iter().filter_map(Section::windows);
        kinds.extend(sections.flat_map(Windows::entity_names));
        return kinds;
    }

    // Otherwise the key will do, and so will any written column whose type can identify someone.
    if let Some(schema) = map.schema {
        for column in &schema.columns()[..schema.data_columns()] {
            if matches!(column.kind, Kind::I32 | Kind::I64 | Kind::Str | Kind::Bytes) {
                kinds.insert(column.name.as_str());
            }
        }
    }
    kinds.insert(KEY);
    kinds
}
