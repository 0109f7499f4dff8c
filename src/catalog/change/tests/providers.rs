//! The record of a provider's user follows its tokens.

use embergrid_api::resource::ResourceFile;
use embergrid_types::Timestamp;

use super::{
    placement::{applied, cluster},
    users::add,
};
use crate::{
    access::{
        provider::UserClaims,
        user::{Action, User},
    },
    command::Command,
    resource::change_set::ChangeSet,
    state::Catalog,
};

const PROVIDER: &str =
    "[provider.sso]\nissuer = 'https://sso'\nclient_id = 'grid'\ngroups = { a = ['read:a'], b = ['read:b'] }";

fn with_provider() -> Catalog {
    let mut catalog = cluster(1, 1, 0, 1);
    let source = ResourceFile { place: "test".into(), text: PROVIDER.into() };
    applied(&mut catalog, &add("ops", &["all"], "secret"));
    applied(&mut catalog, &Command::Apply(ChangeSet::parse(&[source], None).unwrap()));
    catalog
}

/// The claims of a token for `ann`, with a group for each letter.
fn token(subject: &str, groups: &str, issued_at: i64) -> UserClaims {
    UserClaims {
        provider: "sso".into(),
        issuer: "https://sso".into(),
        subject: subject.into(),
        name: "sso:ann".into(),
        groups: groups.chars().map(String::from).collect(),
        issued_at: Timestamp(issued_at),
    }
}

fn log_in(catalog: &mut Catalog, claims: &UserClaims) -> User {
    applied(catalog, &Command::RecordUser(claims.clone()));
    let provider = &catalog.providers()["sso"];
    assert!(!provider.needs_recording(claims));
    provider.user_of(claims).unwrap()
}

/// The maps that the user of a token may read.
fn readable(catalog: &mut Catalog, groups: &str, issued_at: i64) -> String {
    let user = log_in(catalog, &token("1", groups, issued_at));
    ["a", "b"].into_iter().filter(|map| user.may(Action::Read(map))).collect()
}

#[test]
fn an_older_token_loses_the_groups_that_a_newer_one_lacks() {
    let mut catalog = with_provider();
    let tokens = [("ab", 1), ("a", 2), ("ab", 1), ("b", 3), ("ab", 1)];
    assert_eq!(tokens.map(|(groups, at)| readable(&mut catalog, groups, at)), ["ab", "a", "a", "b", "b"]);
}

#[test]
fn tokens_of_the_same_second_keep_their_own_groups() {
    let mut catalog = with_provider();
    assert_eq!(["a", "b", "a"].map(|groups| readable(&mut catalog, groups, 1)), ["a", "b", "a"]);
}

#[test]
fn two_subjects_never_share_a_name() {
    let mut catalog = with_provider();
    let names = [("1", 1), ("2", 1), ("2", 2), ("1", 2)]
        .map(|(subject, at)| log_in(&mut catalog, &token(subject, "a", at)).name);
    assert_eq!(names, ["sso:ann", "sso:ann (2)", "sso:ann (2)", "sso:ann"]);
}
