//! The kind `user`.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::{
    report::job::JobState,
    resource::{
        SpecError,
        grant::Grant,
        user::{UserSpec, UserStatus},
    },
};
use embergrid_types::{Digest, Result, Timestamp};

use super::{
    change_set::{ChangeSet, Definition},
    kind::{Kind, KindInfo, Need},
};
use crate::{
    access::user::{Action, User},
    change::users,
    command::Command,
    job::Job,
    state::Catalog,
};

impl Kind for UserSpec {
    const INFO: KindInfo = KindInfo {
        holds_data: false,
        issues_token: true,
        to_list: Action::Operate,
        owns: Some("its access tokens"),
        ..KindInfo::new("Get, apply and delete: `operate`.")
    };

    type Checked = Self;
    type Entry = User;

    fn validate(_: &str, spec: Self) -> std::result::Result<Self, SpecError> {
        Ok(spec)
    }

    fn names(catalog: &Catalog) -> Vec<&str> {
        catalog.users().map(|user| user.name.as_str()).collect()
    }

    fn entry<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Arc<User>> {
        catalog.users.get(name)
    }

    fn spec(user: &User) -> Self {
        UserSpec { grants: user.grants.clone() }
    }

    fn status(_: &Catalog, user: &User, now: Timestamp) -> UserStatus {
        let expires_at = user.tokens(now).find_map(|(_, expires_at)| expires_at);
        UserStatus { previous_token_expires_at: expires_at.map(|time| time.to_string()) }
    }

    fn to_see<'a>(_: &'a str, _: Option<&'a User>) -> Need<'a> {
        Need::Direct(Action::Operate)
    }

    fn to_change<'a>(_: &'a str, _: Option<&'a User>) -> Need<'a> {
        Need::Direct(Action::Operate)
    }

    fn audit_detail(spec: &Self) -> Option<String> {
        Some(listed(&spec.grants))
    }

    fn apply(catalog: &mut Catalog, spec: Self, definition: &Definition, _: &ChangeSet) -> Result<()> {
        users::apply(catalog, &definition.name, spec.grants, definition.token)
    }

    fn finish(catalog: &mut Catalog, _: &str) -> Result<()> {
        users::check_administrator(catalog)
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        users::remove(catalog, name)
    }

    fn leftovers(catalog: &Catalog, user: &User) -> Vec<String> {
        let jobs = catalog.jobs().filter(|job| job.owner == Some(user.id) && !job.state.is_over());
        let own = catalog
            .stored
            .connectors
            .iter()
            .filter(|connector| catalog.connector_authors.contains(&(user.id, connector.id)));
        let connectors = own.map(|connector| {
            let name = &connector.name;
            let kind = if catalog.sinks().contains_key(name) { "sink" } else { "source" };
            format!("its {kind} `{name}` goes on: `embergrid delete {kind} {name}` ends it")
        });
        jobs.map(|job| paused(job)).chain(connectors).collect()
    }

    fn side_effects(before: &Catalog, after: &Catalog, name: &str) -> Vec<String> {
        let owner = Self::entry(after, name).map(|user| user.id);
        let was_running = |job: &Job| before.job(job.id).is_ok_and(|job| job.state == JobState::Running);
        let jobs = after
            .jobs()
            .filter(|job| job.owner == owner && job.state == JobState::Paused && was_running(job));
        jobs.map(|job| paused(job)).collect()
    }

    fn changes(before: Option<&User>, after: &User) -> Vec<String> {
        let Some(before) = before else { return Vec::new() };
        let grants = (before.grants != after.grants).then(|| {
            format!("its grants are {} from now on, and its open streams end", listed(&after.grants))
        });
        let token = (before.token != after.token).then(|| "its access token was replaced".to_owned());
        grants.into_iter().chain(token).collect()
    }
}

impl Command {
    /// The command that adds a user with the digest of its access token, and fails if the user exists.
    pub fn add_user(name: &str, grants: BTreeSet<Grant>, token: Digest) -> Command {
        let mut definition = Definition::new::<UserSpec>(name, &UserSpec { grants });
        definition.token = Some(token);
        Command::Apply(ChangeSet { create_only: true, ..ChangeSet::new(vec![definition]) })
    }
}

fn paused(Job { id, .. }: &Job) -> String {
    format!(
        "its job {id} is paused: take it over with `embergrid job resume {id}`, or end it with `embergrid job cancel {id}`"
    )
}

pub(super) fn listed(grants: &BTreeSet<Grant>) -> String {
    grants.iter().map(Grant::to_string).collect::<Vec<_>>().join(", ")
}
