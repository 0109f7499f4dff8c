//! Helpers for the kinds `model` and `processor`, which both have numbered versions and *aliases*, the
//! movable names for versions.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::{
    SpecError,
    model::check_alias,
    version::{ContentName, VersionName},
};
use embergrid_types::Error;

/// The version that each alias names.
type Aliases = BTreeMap<String, u32>;
/// The aliases of a spec, which may name their versions by content.
type DeclaredAliases = BTreeMap<String, VersionName>;

/// The version numbers and aliases of one resource.
#[derive(Default)]
pub(super) struct Versions {
    numbers: BTreeSet<u32>,
    aliases: Aliases,
}

impl Versions {
    pub(super) fn new<V>(versions: &BTreeMap<u32, V>, aliases: &Aliases) -> Self {
        Versions { numbers: versions.keys().copied().collect(), aliases: aliases.clone() }
    }

    /// One sentence for each version that was deployed or removed, and for each alias that has moved.
    pub(super) fn changes_since(&self, before: &Versions) -> Vec<String> {
        let deployed =
            self.numbers.difference(&before.numbers).map(|version| format!("version {version} was deployed"));
        let removed =
            before.numbers.difference(&self.numbers).map(|version| format!("version {version} was removed"));
        let moved = self.aliases.iter().filter(|(alias, to)| before.aliases.get(*alias) != Some(*to));
        let moved = moved.map(|(alias, to)| format!("the alias `{alias}` is version {to} from now on"));
        deployed.chain(removed).chain(moved).collect()
    }
}

/// Stored aliases, as a spec has them.
pub(super) fn declared(aliases: &Aliases) -> DeclaredAliases {
    aliases.iter().map(|(alias, number)| (alias.clone(), VersionName::Number(*number))).collect()
}

/// Replaces the content names in a spec's aliases with numbers. `find` gets a content name, and the version
/// that its alias names at `present`.
pub(super) fn numbered(
    aliases: DeclaredAliases,
    present: Option<&Aliases>,
    find: impl Fn(ContentName, Option<u32>) -> Result<u32, Error>,
) -> Result<Aliases, Error> {
    let mut numbered = Aliases::new();
    for (alias, version) in aliases {
        let number = match version {
            VersionName::Number(number) => number,
            VersionName::Content(content) => find(content, present.and_then(|all| all.get(&alias)).copied())?,
        };
        numbered.insert(alias, number);
    }
    Ok(numbered)
}

/// Checks that each alias has a valid name.
pub(super) fn check_aliases(aliases: &DeclaredAliases) -> Result<(), SpecError> {
    aliases.keys().try_for_each(|alias| check_alias(alias).map_err(SpecError::at("aliases")))
}

/// Formats aliases for the audit log, such as `champion = 2, next = 3`. Returns `None` if there are none.
pub(super) fn alias_list(aliases: &DeclaredAliases) -> Option<String> {
    let aliases: Vec<String> =
        aliases.iter().map(|(alias, version)| format!("{alias} = {version}")).collect();
    (!aliases.is_empty()).then(|| aliases.join(", "))
}
