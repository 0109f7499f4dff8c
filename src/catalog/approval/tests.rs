//! Tests of holding and reviewing commands. `tests/cluster/access/approvals.rs` walks all calls.

use embergrid_api::resource::{
    ResourceFile,
    rollout::{CandidateSource, RolloutAction},
};
use embergrid_types::{Digest, NodeId};

use super::*;
use crate::{
    binding::rollout::{RolloutChange, RolloutCommand},
    change::tests::metadata::version,
    cluster::{founding::Founding, member::Node},
    command::Response,
    limits::MAX_PENDING_CHANGES_OF_A_USER,
    model::ModelVersion,
    resource::change_set::ChangeSet,
};

const MAPS: &str = "
[map.logins]
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [{ name = 'card', type = 'i64' }, { name = 'at', type = 'timestamp' }]
computed = [{ name = 'busy', expr = 'n_1h > 9' }]
rolling = { entity = 'card', time = 'at', features = [{ name = 'n', agg = 'count', over = ['1h', '1d'] }], latest = { map = 'cards', columns = ['busy'] } }
[map.pay]
requires_approval = true
key = { name = 'id', type = 'i64' }
columns = [{ name = 'owner', type = 'i64' }, { name = 'radius', type = 'f64', min = 0.1 }]
scores = [{ name = 'risk', type = 'f32' }, { name = 'decision', type = 'str' }]
context.lookups = [{ name = 'card', map = 'cards', key = 'owner', columns = ['busy'] }]
";
const LOW: &str = "{ name = 'low', when = 'radius < 5', then = 'ok' }";
const HIGH: &str = "{ name = 'high', when = 'radius > 2', then = 'no' }";

fn binding(rules: &[&str]) -> String {
    let rules = rules.join(", ");
    format!(
        "[binding.b]\nmap = 'pay'\n\
         decision = {{ column = 'decision', rules = [{rules}], otherwise = 'ok', fallback = 'no' }}\n"
    )
}

fn founded() -> Catalog {
    let mut catalog = Catalog::default();
    let node = Node { id: NodeId(1), name: "one".into(), ..Node::default() };
    catalog.commit(&Command::Found(Founding::alone(7, 1, node))).unwrap();
    catalog
}

/// A cluster with three administrators and the protected map `pay`.
struct Bank(Catalog);

impl Bank {
    fn new() -> Bank {
        let mut bank = Bank(founded());
        for name in ["ann", "bob", "cat"] {
            let grants = ["all".parse().unwrap()].into();
            bank.0.commit(&Command::add_user(name, grants, Digest::of(name.as_bytes()))).unwrap();
        }
        bank.apply("ann", &format!("{MAPS}{}", binding(&[LOW, HIGH]))).unwrap();
        bank
    }

    fn id(&self, user: &str) -> UserId {
        self.0.users[user].id
    }

    fn apply(&mut self, user: &str, text: &str) -> Result<Response> {
        self.apply_and_drop(user, text, &[])
    }

    fn apply_and_drop(&mut self, user: &str, text: &str, columns: &[String]) -> Result<Response> {
        let set = ChangeSet::parse(&[ResourceFile { place: "test".into(), text: text.into() }], None)?;
        let mut set = set.with_dropped(columns)?;
        set.by = Some(self.id(user));
        set.expected = Some(set.resource_versions(&self.0)?);
        for definition in &mut set.definitions {
            definition.token = Some(Digest::of(definition.name.as_bytes()));
        }
        self.0.commit(&Command::Apply(set))
    }

    fn propose(&mut self, user: &str, text: &str) -> u32 {
        match self.apply(user, text) {
            Ok(Response::Held { change }) => change,
            other => panic!("not held: {other:?}"),
        }
    }

    fn review(&mut self, user: &str, action: ReviewAction, change: u32) -> Result<Response> {
        self.0.commit(&Command::Review(Review { change, action, by: self.id(user), at: Timestamp(50) }))
    }

    fn approve(&mut self, user: &str, change: u32) -> Result<Response> {
        self.review(user, ReviewAction::Approve, change)
    }

    fn rotate(&mut self, user: &str, name: &str, overlap_ms: u64) {
        let token = Digest::of(&self.0.version.0.to_le_bytes());
        let by = Some(self.id(user));
        self.0
            .commit(&Command::RotateToken { name: name.into(), token, at: Timestamp(0), overlap_ms, by })
            .unwrap();
    }

    fn roll_out(&mut self, action: RolloutAction) -> Response {
        let command =
            self.0.binding("b").unwrap().command_with(action, Timestamp(1), false, Some(self.id("ann")));
        self.0.commit(&command).unwrap()
    }

    /// The guards end the present step of the rollout.
    fn judge(&mut self, has_passed: bool) {
        let candidate = self.0.candidate("b").unwrap();
        let change = RolloutChange::Verdict { step: candidate.step, has_passed, figures: String::new() };
        let revision = candidate.binding.revision;
        let command = RolloutCommand {
            binding: "b".into(),
            revision,
            change,
            at: Timestamp(60),
            force: false,
            by: None,
        };
        assert_eq!(self.0.commit(&Command::Rollout(command)), Ok(Response::Done));
    }

    fn diff(&self, change: u32) -> Vec<String> {
        let differences = self.0.pending_change(change).unwrap().differences(&|_| true).unwrap();
        differences.into_iter().flat_map(|difference| difference.diff).collect()
    }
}

#[test]
fn a_cluster_without_users_cannot_require_approval() {
    let set = ChangeSet::parse(&[ResourceFile { place: "test".into(), text: MAPS.into() }], None).unwrap();
    let error = founded().commit(&Command::Apply(set)).unwrap_err();
    assert!(error.message.contains("`requires_approval` needs users"), "{error}");
}

#[test]
fn a_command_without_a_user_cannot_change_what_serves() {
    let mut bank = Bank::new();
    let before = bank.0.clone();
    assert_eq!(bank.0.commit(&Command::delete("binding", "b")).unwrap_err().class, Class::Conflict);
    assert_eq!(bank.0, before);
}

#[test]
fn another_order_of_the_same_rules_is_held_and_shown() {
    let mut bank = Bank::new();
    let change = bank.propose("ann", &binding(&[HIGH, LOW]));
    assert_eq!(bank.diff(change), ["- rule_order = \"low, high\"", "+ rule_order = \"high, low\""]);
}

#[test]
fn the_parent_of_a_latest_map_that_is_looked_up_is_protected_also_across_a_snapshot() {
    let mut bank = Bank::new();
    let change = bank.propose("ann", &MAPS.replace("time = 'at'", "time = 'at', keep = 1"));
    assert_eq!(bank.diff(change), ["- rolling.keep = 64", "+ rolling.keep = 1"]);
    assert_eq!(bank.0.pending_change(change).unwrap().summary(&|_| true).maps, ["pay"]);

    bank.0 = serde_json::from_str(&serde_json::to_string(&bank.0).unwrap()).unwrap();
    bank.approve("bob", change).unwrap();
    assert_eq!(bank.0.map("logins").unwrap().rolling.as_ref().unwrap().keep, 1);
}

#[test]
fn a_binding_cannot_move_away_from_a_protected_map() {
    let mut bank = Bank::new();
    let other =
        "[map.other]\nkey = { name = 'id', type = 'i64' }\nscores = [{ name = 'decision', type = 'str' }]";
    assert!(matches!(bank.apply("ann", other), Ok(Response::Applied(_))));
    bank.propose("ann", &binding(&[LOW]).replace("'pay'", "'other'"));
}

#[test]
fn a_change_is_outdated_once_its_base_has_changed_and_a_repeat_renews_it() {
    let mut bank = Bank::new();
    let first = bank.propose("ann", &binding(&[LOW]));
    let second = bank.propose("cat", &binding(&[HIGH]));
    bank.approve("bob", second).unwrap();
    for action in [ReviewAction::Approve, ReviewAction::Override] {
        assert!(bank.review("bob", action, first).unwrap_err().message.contains("is outdated"));
    }

    // With the old rules back, the first change makes the same difference again.
    let back = bank.propose("cat", &binding(&[LOW, HIGH]));
    bank.approve("bob", back).unwrap();
    assert_eq!(bank.propose("ann", &binding(&[LOW])), first);
    bank.approve("bob", first).unwrap();
    assert_eq!(bank.approve("bob", first).unwrap_err().class, Class::NotFound);
}

#[test]
fn a_model_cannot_be_swapped_under_a_pending_change() {
    let mut bank = Bank::new();
    let deploy = |version, at| Command::AddModel { version, alias: None, at, by: None, force: false };
    bank.0.commit(&deploy(version(1), Timestamp(1))).unwrap();
    let with_model = format!("{}model = 'cancer@1'\noutputs.risk = 'p.malignant'", binding(&[LOW]));
    let change = bank.propose("ann", &with_model);

    bank.0.commit(&Command::delete("model", "cancer")).unwrap();
    let other = ModelVersion { digest: Digest::of(b"other"), ..version(1) };
    bank.0.commit(&deploy(other, Timestamp(2))).unwrap();
    assert!(bank.approve("bob", change).unwrap_err().message.contains("is outdated"));
}

#[test]
fn guards_promote_and_roll_back_a_rollout_whose_start_was_approved() {
    for has_passed in [false, true] {
        let mut bank = Bank::new();
        assert_eq!(
            bank.roll_out(RolloutAction::Shadow(CandidateSource::File(binding(&[LOW])))),
            Response::Done
        );
        assert_eq!(bank.roll_out(RolloutAction::Promote { guarded: true }), Response::Held { change: 1 });
        bank.approve("bob", 1).unwrap();
        assert_eq!(bank.0.candidate("b").unwrap().since, Timestamp(50));

        bank.judge(true);
        while bank.0.candidate("b").is_some() {
            bank.judge(has_passed);
        }
        assert_eq!(bank.0.binding("b").unwrap().revision, if has_passed { 2 } else { 1 });
    }
}

#[test]
fn whoever_has_seen_a_token_is_no_second_person_to_its_user() {
    let mut bank = Bank::new();
    bank.apply("ann", "user.eve.grants = ['all']").unwrap();
    bank.apply("eve", "user.max.grants = ['all']").unwrap();
    bank.rotate("ann", "bob", 0);
    bank.rotate("bob", "bob", 0);
    let change = bank.propose("ann", &binding(&[LOW]));
    for user in ["ann", "eve", "max", "bob"] {
        assert_eq!(bank.approve(user, change).unwrap_err().class, Class::Denied, "{user}");
    }

    // It makes no difference which of the two proposes.
    let by_bob = bank.propose("bob", &binding(&[HIGH]));
    bank.rotate("cat", "bob", 1_000);
    assert_eq!(bank.approve("bob", change).unwrap_err().class, Class::Denied);
    bank.rotate("cat", "bob", 0);
    assert_eq!(bank.approve("ann", by_bob).unwrap_err().class, Class::Denied);
    bank.approve("bob", change).unwrap();
}

#[test]
fn a_new_user_of_the_authors_name_and_a_namesake_at_a_provider_cannot_approve() {
    let mut bank = Bank::new();
    let change = bank.propose("ann", &binding(&[LOW]));
    for name in ["corp:Ann", "corp:ann (00u7)"] {
        let namesake = User { name: name.into(), id: UserId(99), ..User::clone(&bank.0.users["bob"]) };
        let pending = bank.0.pending_change(change).unwrap();
        assert!(bank.0.check_second_person(pending, &namesake).is_err(), "{name}");
    }

    bank.0.commit(&Command::delete("user", "ann")).unwrap();
    bank.apply("bob", "user.ann.grants = ['all']").unwrap();
    assert_eq!(bank.approve("ann", change).unwrap_err().class, Class::Denied);
    assert!(bank.approve("cat", change).unwrap_err().message.contains("its author was removed"));
}

#[test]
fn a_revocation_discards_the_changes_of_its_user() {
    let mut bank = Bank::new();
    let by_ann = bank.propose("ann", &binding(&[LOW]));
    let by_bob = bank.propose("bob", &binding(&[HIGH]));

    bank.0.commit(&Command::RevokeUser { name: "ann".into(), at: Timestamp(1) }).unwrap();
    assert_eq!(bank.approve("cat", by_ann).unwrap_err().class, Class::NotFound);
    bank.approve("cat", by_bob).unwrap();
}

#[test]
fn a_restored_cluster_knows_who_has_seen_a_token() {
    let mut bank = Bank::new();
    bank.apply("ann", "user.eve.grants = ['all']").unwrap();

    let mut restored = Bank(founded());
    bank.0.accounts().add_to(&mut restored.0).unwrap();
    restored.apply("ann", &format!("{MAPS}{}", binding(&[LOW, HIGH]))).unwrap();
    let change = restored.propose("ann", &binding(&[LOW]));
    assert_eq!(restored.approve("eve", change).unwrap_err().class, Class::Denied);
    restored.approve("bob", change).unwrap();
}

#[test]
fn a_change_names_the_resources_that_come_with_it() {
    let mut bank = Bank::new();
    let change = bank.propose("ann", &format!("map.notes.kind = 'plain'\n{}", binding(&[LOW])));
    assert_eq!(bank.0.pending_change(change).unwrap().other_resources(), ["map notes"]);
}

#[test]
fn other_resources_of_a_held_apply_must_be_unchanged_and_are_left_out() {
    let mut bank = Bank::new();
    let error = bank.apply("ann", &format!("user.eve.grants = ['all']\n{}", binding(&[LOW]))).unwrap_err();
    assert!(error.message.contains("the user `eve` cannot wait"), "{error}");

    let change = bank.propose("ann", &format!("user.cat.grants = ['all']\n{}", binding(&[LOW])));
    bank.apply("bob", "user.cat.grants = ['monitor']").unwrap();
    bank.approve("bob", change).unwrap();
    assert!(!bank.0.users["cat"].is_administrator());
}

#[test]
fn one_user_cannot_take_all_places() {
    let mut bank = Bank::new();
    let rules = |limit: usize| binding(&[&LOW.replace('5', &limit.to_string())]);
    for limit in 0..MAX_PENDING_CHANGES_OF_A_USER {
        bank.propose("ann", &rules(limit));
    }
    assert!(bank.apply("ann", &rules(99)).unwrap_err().message.contains("the limit"));
    assert_eq!(bank.propose("ann", &rules(0)), 1);
    bank.propose("bob", &rules(99));

    bank.review("ann", ReviewAction::Reject, 1).unwrap();
    bank.propose("ann", &rules(99));
}

#[test]
fn the_drop_of_a_retired_feature_waits_and_is_shown() {
    let mut bank = Bank::new();
    let retired = MAPS.replace("['1h', '1d']", "['1h']");
    let change = bank.propose("ann", &retired);
    bank.approve("bob", change).unwrap();

    let Ok(Response::Held { change }) = bank.apply_and_drop("ann", &retired, &["logins.n_1d".to_owned()])
    else {
        panic!("the drop does not wait for an approver");
    };
    assert_eq!(bank.diff(change), ["+ dropped_columns = \"n_1d\""]);
    assert!(bank.0.pending_change(change).unwrap().request().ends_with("--drop"));
}
