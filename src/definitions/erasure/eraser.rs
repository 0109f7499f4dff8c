//! Finds the rows, the window states and the copied values of the entities of an erasure.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::RowRef;
use embergrid_types::{Key, KeyRef, MapId, Result};

use super::{Subjects, subjects::Selector};
use crate::{
    enrich::MapShape,
    rolling::{
        Layout, Tag, WindowState,
        origin::{is_copy, origin_of},
    },
};

/// [`Subjects`], compiled for one definition of their map.
#[derive(Debug)]
pub struct Eraser {
    tags: BTreeSet<Tag>,
    selectors: Vec<(String, Selector)>,
    /// The names for the keys of the window states of the map and of each section.
    window_keys: BTreeMap<MapId, Vec<String>>,
    copies: Vec<CopyColumn>,
}

/// The column of a `first`, a `last` or a `sequence`, retired or not.
#[derive(Debug)]
struct CopyColumn {
    column: usize,
    origin: Option<usize>,
    /// Whether it copies from rows of the same affinity, which its origin omits.
    is_own: bool,
}

impl Eraser {
    /// Fails with `invalid` if the map no longer has one of the kinds of entities.
    pub fn compile(map: MapShape<'_>, subjects: &Subjects) -> Result<Self> {
        let selectors = subjects.kinds.iter().map(|kind| Ok((kind.clone(), Selector::of(map, kind)?)));
        let mut window_keys = BTreeMap::from([(map.id, Vec::from_iter(map.affinity().map(str::to_owned)))]);
        for (section, number) in map.enrichment.sections.iter().zip(0..) {
            window_keys.extend(section.windows().map(|windows| {
                (map.id.section(number), windows.entity_names().map(str::to_owned).collect())
            }));
        }
        let own = map.rolling.into_iter().flat_map(|own| &own.features).map(|feature| (feature, true));
        let features = own.chain(map.enrichment.features().map(|feature| (feature, false)));
        let copies = features.filter(|(feature, _)| is_copy(feature)).filter_map(|(feature, is_own)| {
            let column = map.schema?.column(&feature.name)?;
            Some(CopyColumn { column, origin: origin_of(map.schema?, column), is_own })
        });
        Ok(Eraser {
            tags: subjects.tags.clone(),
            selectors: selectors.collect::<Result<_>>()?,
            window_keys,
            copies: copies.collect(),
        })
    }

    /// Whether a tag is that of an erased entity.
    pub fn erases(&self, tag: Tag) -> bool {
        self.tags.contains(&tag)
    }

    /// Whether a row belongs to an erased entity. That of a plain map has only its key.
    pub fn owns_row(&self, key: &Key, row: Option<RowRef<'_>>) -> bool {
        self.selectors
            .iter()
            .filter_map(|(kind, selector)| selector.tag(kind, key, row))
            .any(|tag| self.erases(tag))
    }

    /// Whether the window state under a key belongs to an erased entity. `id` is that of the map or of a
    /// section.
    pub fn owns_window_state(&self, id: MapId, key: KeyRef<'_>) -> bool {
        self.window_keys.get(&id).into_iter().flatten().any(|name| self.erases(Tag::of_key(name, key)))
    }

    /// The packed tags of the erased entities that a window state has values of; none if
    /// [erasing](WindowState::erase) leaves it as it is.
    pub fn tags_in(&self, layout: &Layout, state: WindowState<'_>) -> Option<Vec<u8>> {
        let mut found = BTreeSet::new();
        let erased = state.erase(layout, &mut |tag| self.erases(tag).then(|| found.insert(tag)).is_some());
        (erased != state.0).then(|| found.into_iter().flat_map(|tag| tag.0).collect())
    }

    /// The columns of a row that have copied values of erased entities, and the columns of their origins.
    pub fn copies_in(&self, key: &Key, row: RowRef<'_>) -> Vec<usize> {
        let has_erased_affinity = self.owns_row(key, None);
        let is_erased = |copy: &&CopyColumn| {
            let origin = copy.origin.and_then(|at| row.variable_bytes(at)).unwrap_or_default();
            (copy.is_own && has_erased_affinity && !row.is_null(copy.column))
                || Tag::unpack(origin).any(|tag| self.erases(tag))
        };
        self.copies
            .iter()
            .filter(is_erased)
            .flat_map(|copy| std::iter::once(copy.column).chain(copy.origin))
            .collect()
    }
}
