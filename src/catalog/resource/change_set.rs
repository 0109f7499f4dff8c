//! A set of resources, such as maps, models and users, that is applied atomically, as one command.
//!
//! This is the path of `embergrid apply`. The node that gets the request [parses](ChangeSet::parse) the
//! user's documents, [checks the grants](ChangeSet::authorize), and previews the set on a copy of its
//! catalog. It then proposes the set to the control group, and every node applies it.
//!
//! Another command may come between the preview and the proposal. The set therefore carries the versions of
//! the resources that it replaces, and has no effect if one of them has changed (optimistic concurrency
//! control).

use std::collections::BTreeMap;

use embergrid_api::resource::{
    Applied, Json, Outcome, ResourceFile, Spec, Target, declarations, map::MapSpec,
};
use embergrid_base::row::MAX_COLUMNS;
use embergrid_types::{
    CatalogVersion, Digest, Document, Error, MAX_DOCUMENT_BYTES, Result, Timestamp, check_name,
    cold_sort_by_key, shown_name,
    topological::{depths, format_cycle},
};
use serde::{Deserialize, Serialize};

use super::{
    kind::{Kind, Need, ResourceKind},
    kind_named, neighbours, sink, syntaxes,
};
use crate::{
    access::user::{User, UserId},
    change::{maps::Consent, models, recreation},
    command::Command,
    state::Catalog,
};

/// The most resources in one apply, and the most documents.
pub const MAX_APPLIED_RESOURCES: usize = 1024;
/// The most bytes of checked specs in one command. They are longer than their documents: a feature has a copy
/// for each window.
const MAX_CHECKED_BYTES: usize = 4 << 20;

/// Resources to create or change: all of them, or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeSet {
    /// The resources, in dependency order.
    pub definitions: Vec<Definition>,
    /// Whether a resource that exists is a conflict.
    pub create_only: bool,
    /// Overrides some safety checks. A derived column may then be redefined, a feature may read scores that
    /// a job has replaced, a binding may lose the earlier revision that a rollback needs, and a new source
    /// may read records that could count twice in rolling features.
    pub force: bool,
    /// The columns to drop, by the name of their map: see [`with_dropped`](Self::with_dropped).
    pub dropped: BTreeMap<String, Vec<String>>,
    /// The token with which the maps are frozen that the set may change only because they are empty.
    pub freeze: Option<u64>,
    /// The row count of each map in which the change may start jobs: a backfill, which computes added
    /// features for the stored rows, and a compaction after a drop. They start in the same step, so that no
    /// failure can leave the features without their backfill.
    pub row_counts: BTreeMap<String, u64>,
    /// The present time, for those jobs and the revision logs of bindings.
    pub at: Timestamp,
    /// The user who applies it; none in a cluster without users.
    pub by: Option<UserId>,
    /// Compare-and-set: the [`resource_versions`](Self::resource_versions) in the catalog against which the
    /// set was authorized and previewed. `None`: unconditional.
    pub expected: Option<Vec<Option<CatalogVersion>>>,
}

/// One resource of a [`ChangeSet`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    /// The kind.
    pub kind: String,
    /// The name.
    pub name: String,
    /// The validated spec: the JSON of the kind's `Checked` type.
    checked: String,
    /// The digest of the access token that the resource gets if it is created, for a kind that issues tokens.
    pub token: Option<Digest>,
}

impl Definition {
    pub(super) fn new<K: Kind>(name: &str, checked: &K::Checked) -> Self {
        let checked = Json::of(checked).to_string();
        Definition { kind: K::KIND.to_owned(), name: name.to_owned(), checked, token: None }
    }

    /// Parses the validated spec again, as that of the kind `K`.
    pub(super) fn checked<K: Kind>(&self) -> Result<K::Checked> {
        Json::parse_str(&self.checked)
    }

    /// Adds the name of the resource to an error, unless its message has it already.
    fn blame(&self, error: Error) -> Error {
        let resource = format!("{} `{}`", self.kind, self.name);
        if error.message.contains(&resource) { error } else { error.within(resource) }
    }
}

impl ChangeSet {
    pub(super) fn new(definitions: Vec<Definition>) -> Self {
        ChangeSet {
            definitions,
            create_only: false,
            force: false,
            dropped: BTreeMap::new(),
            freeze: None,
            row_counts: BTreeMap::new(),
            at: Timestamp(0),
            by: None,
            expected: None,
        }
    }

    /// Parses and validates the resources of some documents, without a look at the catalog.
    ///
    /// # Errors
    ///
    /// `Invalid`, with file and line, for an error in a document, a resource that is declared twice, a cycle,
    /// no resource, or too much input.
    pub fn parse(sources: &[ResourceFile], target: Option<&Target>) -> Result<Self> {
        let bytes = sources.iter().map(|source| source.text.len()).sum();
        check_bound("bytes", bytes, MAX_DOCUMENT_BYTES)?;
        check_bound("documents", sources.len(), MAX_APPLIED_RESOURCES)?;
        let documents = sources.iter().map(|source| Document::new(&source.place, &source.text));
        let documents = documents.collect::<Result<Vec<_>>>()?;
        let syntaxes = syntaxes();

        // The key sorts the resources by kind, in dependency order, and then by name.
        let mut found = BTreeMap::new();
        let mut checked_bytes = 0;
        for document in &documents {
            for declared in declarations(document, &syntaxes, target)? {
                check_bound("resources", found.len() + 1, MAX_APPLIED_RESOURCES)?;
                let definition = kind_named(declared.kind)?.read(&declared)?;
                checked_bytes += definition.checked.len();
                check_bound("bytes of expanded specs", checked_bytes, MAX_CHECKED_BYTES)?;

                let kind_index = syntaxes.iter().position(|syntax| syntax.kind == declared.kind);
                let key = (kind_index, declared.name);
                if let Some((twice, first, offset)) =
                    found.insert(key, (definition, document, declared.offset))
                {
                    return Err(declared_twice(
                        &twice,
                        &first.position(offset),
                        &document.position(declared.offset),
                    ));
                }
            }
        }
        if found.is_empty() {
            return Err(Error::invalid("expected at least one resource, got none").hint(
                "begin each resource with a line `[KIND.NAME]`, and check that the file was sent with its \
                 line breaks",
            ));
        }

        // Resources of one kind may depend on each other too, as a map does on those that it looks up.
        let mut definitions: Vec<_> = found.into_values().map(|(definition, ..)| definition).collect();
        for same_kind in definitions.chunk_by_mut(|a, b| a.kind == b.kind) {
            sort_topologically(same_kind)?;
        }
        Ok(ChangeSet::new(definitions))
    }

    /// Makes the set drop these columns, each given as `MAP.COLUMN`.
    ///
    /// # Errors
    /// `invalid` if one has another form, or the set does not define its map.
    pub fn with_dropped(mut self, columns: &[String]) -> Result<Self> {
        check_bound("columns to drop", columns.len(), MAX_COLUMNS)?;
        for text in columns {
            let rejection =
                |why: &str| Error::invalid(format!("`{}` cannot be dropped: {why}", shown_name(text)));
            let Some((map, column)) = text.split_once('.') else {
                return Err(rejection("it lacks its map").hint("write `MAP.COLUMN`"));
            };
            if !self.definitions.iter().any(|one| one.kind == MapSpec::KIND && one.name == map) {
                return Err(rejection("no file defines its map")
                    .hint("apply the map's definition without the column"));
            }
            self.dropped.entry(map.to_owned()).or_default().push(column.to_owned());
        }
        Ok(self)
    }

    /// The changes that lose stored values of a map, as far as the set allows them.
    pub(super) fn consent(&self, map: &str) -> Consent<'_> {
        let dropped = self.dropped.get(map).map_or(&[][..], Vec::as_slice);
        Consent { dropped, force: self.force, freeze: self.freeze }
    }

    /// Each definition with its kind.
    pub fn entries(&self) -> Result<Vec<(&'static dyn ResourceKind, &Definition)>> {
        self.definitions.iter().map(|definition| Ok((kind_named(&definition.kind)?, definition))).collect()
    }

    /// Passes `check` each action that the set needs a grant for, and stops at its first error.
    pub fn authorize(&self, catalog: &Catalog, check: &dyn Fn(Need<'_>) -> Result<()>) -> Result<()> {
        for (kind, definition) in self.entries()? {
            kind.authorize(catalog, definition, check)?;
        }
        Ok(())
    }

    /// The resource version in `catalog` of each resource of the set; `None` for one that does not exist.
    pub fn resource_versions(&self, catalog: &Catalog) -> Result<Vec<Option<CatalogVersion>>> {
        let version = |(kind, Definition { name, .. }): (&dyn ResourceKind, &Definition)| {
            kind.exists(catalog, name).then(|| catalog.resource_versions.of(kind.name(), name))
        };
        Ok(self.entries()?.into_iter().map(version).collect())
    }

    /// Whether another command has changed one of the resources since the set was previewed, or its user now
    /// lacks a grant for it.
    pub(crate) fn is_outdated(&self, catalog: &Catalog) -> Result<bool> {
        let Some(expected) = &self.expected else { return Ok(false) };
        if *expected != self.resource_versions(catalog)? {
            return Ok(true);
        }

        let Some(user) = self.author(catalog) else { return Ok(false) };
        Ok(self.authorize(catalog, &|need| user.check(need.action())).is_err())
    }

    fn author<'a>(&self, catalog: &'a Catalog) -> Option<&'a User> {
        catalog.user_by_id(self.by?).map(|user| &**user)
    }

    /// Applies the set to a copy of the catalog, which replaces the catalog on success. Returns the outcome
    /// for each definition, in order.
    pub(crate) fn apply(&self, catalog: &mut Catalog) -> Result<Vec<Outcome>> {
        let entries = self.entries()?;
        let mut next = catalog.clone();

        for (kind, definition @ Definition { name, .. }) in &entries {
            check_name(kind.name(), name)?;
            if self.create_only && kind.exists(catalog, name) {
                return Err(Error::conflict(format!("there is already a {} `{name}`", kind.name()))
                    .hint("`embergrid apply` changes it"));
            }
            kind.apply(&mut next, definition, self).map_err(|error| definition.blame(error))?;
        }

        // Rules that span resources are checked only now, so that they do not depend on the order in the set.
        for (kind, definition) in &entries {
            kind.finish(catalog, &mut next, &definition.name, self)
                .map_err(|error| definition.blame(error))?;
        }
        recreation::check_lookups(catalog, &next)?;
        sink::check_conditions(catalog, &next)?;
        neighbours::check_authors(catalog, &next)?;
        models::check_new_features(catalog, &next, self.author(catalog))?;

        let mut outcomes = Vec::with_capacity(entries.len());
        for (kind, Definition { name, .. }) in &entries {
            let outcome = kind.outcome(catalog, &next, name);
            if outcome != Outcome::Unchanged {
                next.resource_versions.record(kind.name(), name, catalog.version);
            }
            outcomes.push(outcome);
        }

        *catalog = next;
        Ok(outcomes)
    }

    /// Describes the effect on each resource, given the catalog before and after the set. The caller adds the
    /// access tokens of new users.
    pub fn report(&self, before: &Catalog, after: &Catalog, now: Timestamp) -> Result<Vec<Applied>> {
        let mut report = Vec::new();
        for (kind, Definition { name, .. }) in self.entries()? {
            let mut applied = kind.report(before, after, name, now)?;
            if kind.name() == MapSpec::KIND
                && let Ok(old) = before.map(name)
            {
                applied.changes.extend(after.filled_column_warnings(old, after.map(name)?));
            }
            report.push(applied);
        }
        Ok(report)
    }
}

impl Command {
    /// The command that deletes one resource, on behalf of no user.
    pub fn delete(kind: &str, name: &str) -> Command {
        Command::Delete { kind: kind.to_owned(), name: name.to_owned(), at: Timestamp(0), by: None }
    }

    pub(super) fn apply_one<K: Kind>(name: &str, checked: &K::Checked) -> Command {
        Command::Apply(ChangeSet::new(vec![Definition::new::<K>(name, checked)]))
    }

    /// Whether it applies or deletes a resource of a kind that
    /// [concerns data](super::kind::KindInfo::holds_data).
    pub fn changes_data_resources(&self) -> bool {
        let holds_data = |kind: &str| kind_named(kind).is_ok_and(|kind| kind.info().holds_data);
        match self {
            Command::Apply(set) => set.definitions.iter().any(|definition| holds_data(&definition.kind)),
            Command::Delete { kind, .. } => holds_data(kind),
            _ => false,
        }
    }
}

/// Sorts definitions so that each follows those that it depends on. They must be of one kind, and sorted by
/// name.
///
/// A definition depends on its prerequisites, as a map does on the maps that it looks up. It also depends on
/// a definition that creates one of those, or itself, as a companion, as a map creates its latest map.
fn sort_topologically(definitions: &mut [Definition]) -> Result<()> {
    // The index of the definition that creates each companion.
    let mut creators = BTreeMap::new();
    for (index, definition) in definitions.iter().enumerate() {
        if let Some(companion) = kind_named(&definition.kind)?.companion(definition)
            && companion != definition.name
        {
            creators.insert(companion, index);
        }
    }

    // For each definition, the indexes of those that it depends on. Prerequisites outside the set are left
    // out.
    let index_of = |name: &String| definitions.binary_search_by(|other| other.name.cmp(name)).ok();
    let mut graph: Vec<Vec<usize>> = Vec::new();
    for definition in definitions.iter() {
        let names = kind_named(&definition.kind)?.prerequisites(definition)?;
        let declared = names.iter().filter_map(index_of);
        let created = names.iter().chain([&definition.name]).filter_map(|name| creators.get(name).copied());
        graph.push(declared.chain(created).collect());
    }

    let depths = depths(&graph).map_err(|cycle| {
        let names = format_cycle(&cycle, |index| &definitions[index].name);
        Error::invalid(format!("{}s refer to each other in a cycle: {names}", definitions[0].kind))
            .hint("remove one of the references")
    })?;
    let depths: BTreeMap<_, _> =
        definitions.iter().map(|definition| definition.name.clone()).zip(depths).collect();
    cold_sort_by_key(definitions, |definition| depths[&definition.name]);
    Ok(())
}

fn check_bound(what: &str, count: usize, max: usize) -> Result<()> {
    if count <= max {
        return Ok(());
    }
    Err(Error::invalid(format!("the request has more than the limit of {max} {what}"))
        .hint("apply less at a time"))
}

fn declared_twice(Definition { kind, name, .. }: &Definition, first: &str, second: &str) -> Error {
    Error::invalid(format!("{second}: the {kind} `{name}` is declared twice"))
        .hint(format!("the first is at {first}"))
}
