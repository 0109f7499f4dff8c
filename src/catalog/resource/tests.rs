use embergrid_api::resource::{Json, Outcome, Resource, ResourceFile, Target, toml_file};
use embergrid_types::{BindingId, Class, Digest, JobId, NodeId, Result, Timestamp};

use super::{
    change_set::{ChangeSet, MAX_APPLIED_RESOURCES},
    events::resource_events,
    kinds,
};
use crate::{
    change::tests::metadata::version,
    cluster::{founding::Founding, member::Node},
    command::{Command, Response},
    job::{JobChange, JobTask, NewJob},
    state::Catalog,
};

const ALL: &str = "
[user.app]
grants = ['write:screening']
[user.ops]
grants = ['all']
[binding.screen]
map = 'screening'
model = 'cancer@champion'
on_deadline = 'store_unscored'
outputs = { malignant = 'p.malignant' }
[model.cancer]
aliases = { champion = 1 }
[map.cache]
kind = 'plain'
when_full = 'evict'
ttl = '90s'
[map.screening]
key = { name = 'id', type = 'i64', affinity = 'ward' }
columns = [
  { name = 'radius', type = 'f64', min = 0.0 }, { name = 'ward', type = 'str' }, { name = 'at', type = 'timestamp' },
]
scores = [{ name = 'malignant', type = 'f32' }, { name = 'benign', type = 'f32' }]
[map.screening.rolling]
entity = 'ward'
time = 'at'
features = [{ name = 'n', agg = 'count', over = ['1h', '7d'] }]
";

/// A cluster with two versions of the model `cancer`. The second has the additional feature `area`.
fn deployed() -> Catalog {
    let node = Node { id: NodeId(1), name: "n1".into(), address: "a:1".into(), ..Node::default() };
    let mut wider = version(2);
    wider.inputs[0].features.push("area".into());
    wider.inputs[0].width = 2;
    let mut catalog = Catalog::default();
    catalog.apply(&Command::Found(Founding::alone(5, 1, node))).unwrap();
    for version in [version(1), wider] {
        catalog
            .apply(&Command::AddModel {
                version,
                alias: None,
                at: Default::default(),
                by: None,
                force: false,
            })
            .unwrap();
    }
    catalog
}

fn defined() -> Catalog {
    let mut catalog = deployed();
    apply(&mut catalog, ALL).unwrap();
    catalog
}

fn parse(texts: &[&str], target: Option<&Target>) -> Result<ChangeSet> {
    let source = |(place, text): (&str, &&str)| ResourceFile {
        place: format!("{place}.toml"),
        text: (*text).to_owned(),
    };
    ChangeSet::parse(&["a", "b"].into_iter().zip(texts).map(source).collect::<Vec<_>>(), target)
}

/// Applies a document, and returns `NAME OUTCOME` for each resource.
fn apply(catalog: &mut Catalog, text: &str) -> Result<Vec<String>> {
    let mut set = parse(&[text], None)?;
    set.row_counts.insert("screening".into(), 7);
    for definition in &mut set.definitions {
        definition.token = Some(Digest::of(definition.name.as_bytes()));
    }
    let before = catalog.clone();
    let command = Command::Apply(set.clone());
    catalog.apply(&command)?;
    let report = set.report(&before, catalog, Timestamp(0))?;
    Ok(report.iter().map(|one| format!("{} {}", one.resource.name, one.outcome.name())).collect())
}

fn resources(catalog: &Catalog) -> Vec<Resource> {
    let named = kinds().iter().flat_map(|kind| kind.names(catalog).into_iter().map(move |name| (kind, name)));
    named.map(|(kind, name)| kind.get(catalog, name, Timestamp(0)).unwrap()).collect()
}

#[test]
fn resources_are_applied_in_dependency_order_as_one_version() {
    let mut catalog = deployed();
    let before = catalog.version;
    assert_eq!(
        apply(&mut catalog, ALL).unwrap(),
        [
            "cache created",
            "screening created",
            "cancer changed",
            "screen created",
            "app created",
            "ops created"
        ]
    );
    assert_eq!(catalog.version.0, before.0 + 1);
}

#[test]
fn a_set_with_one_error_changes_nothing() {
    let mut catalog = deployed();
    let set = parse(&[&ALL.replace("p.malignant", "p.malignent")], None).unwrap();
    let error = catalog.apply(&Command::Apply(set)).unwrap_err();
    assert!(error.message.starts_with("binding `screen`: [outputs] malignant"), "{error}");
    assert_eq!(catalog, deployed());
}

#[test]
fn the_hint_for_an_ended_backfill_names_its_command() {
    let mut catalog = defined();
    let job = JobId(1);
    let at = embergrid_types::Timestamp(0);
    apply(&mut catalog, &ALL.replace("['1h', '7d']", "['7d', '2w']")).unwrap();
    catalog.apply(&Command::Job(job, JobChange::Cancel(None), at)).unwrap();
    let error = catalog.apply(&Command::Job(job, JobChange::Resume(None), at)).unwrap_err();
    assert!(error.to_string().contains("`embergrid job backfill MAP`"), "{error}");
}

#[test]
fn a_request_to_join_a_backfill_that_has_just_ended_starts_another() {
    let mut catalog = defined();
    let at = embergrid_types::Timestamp(0);
    apply(&mut catalog, &ALL.replace("['1h', '7d']", "['7d', '2w']")).unwrap();
    catalog.apply(&Command::Job(JobId(1), JobChange::Cancel(None), at)).unwrap();
    let join = NewJob::new("screening", JobTask::Backfill { features: Vec::new(), recompute: false }, at);
    catalog.apply(&Command::StartJob(join)).unwrap();
    assert_eq!(catalog.job(JobId(2)).unwrap().added_columns(), ["n_2w"]);
}

#[test]
fn the_output_of_get_is_unchanged_by_apply_and_recreates_the_specs() {
    let mut catalog = defined();
    let altered = ALL
        .replace(
            "min = 0.0 },",
            "min = 0.0 }, { name = 'a \"b\"', type = 'vector<f32,2>', nullable = true },",
        )
        .replace("['1h', '7d']", "['7d', '2w']");
    assert_eq!(apply(&mut catalog, &altered).unwrap()[1], "screening changed");
    assert_eq!(
        catalog.job(JobId(1)).unwrap().task,
        JobTask::Backfill { features: vec!["n_2w".into()], recompute: false }
    );

    let specs = |catalog: &Catalog| resources(catalog).into_iter().map(|one| one.spec).collect::<Vec<_>>();
    let list = format!(r#"{{"resources": {}}}"#, Json::of(&resources(&catalog)));
    for text in [toml_file(&resources(&catalog)).unwrap(), list] {
        let mut same = catalog.clone();
        let mut empty = deployed();
        apply(&mut same, &text).unwrap();
        assert_eq!(same, catalog, "{text}");
        apply(&mut empty, &text).unwrap();
        assert_eq!(specs(&empty), specs(&catalog), "{text}");
    }
}

#[test]
fn omitted_aliases_and_resources_stay() {
    let mut catalog = defined();
    assert_eq!(apply(&mut catalog, "[model.cancer]\naliases = { next = 2 }").unwrap(), ["cancer changed"]);
    assert_eq!(catalog.model("cancer").unwrap().aliases().len(), 2);
    assert_eq!(resources(&catalog).len(), 6);
}

#[test]
fn an_alias_moves_together_with_the_binding_that_its_new_version_needs() {
    let mut catalog = defined();
    let moved = ALL.replace("champion = 1", "champion = 2");
    apply(&mut catalog, &moved.replace("outputs = ", "features = { area = 'radius * radius' }\noutputs = "))
        .unwrap();
    let binding = catalog.binding("screen").unwrap();
    assert_eq!((binding.id, binding.model_version), (BindingId(1), Some(2)));
}

#[test]
fn a_score_column_and_the_administration_change_hands_in_one_set() {
    let mut catalog = defined();
    let taker = "[binding.first]\nmap = 'screening'\nmodel = 'cancer@1'\nmode = 'async'\noutputs = { malignant = 'p[0]' }";
    assert_eq!(apply(&mut catalog, taker).unwrap_err().class, Class::Conflict);
    apply(&mut catalog, &(ALL.replace("{ malignant = ", "{ benign = ") + taker)).unwrap();
    assert_eq!(catalog.binding("screen").unwrap().former[0].columns, [""; 0]);

    let demoted = "[user.ops]\ngrants = ['monitor']\n";
    assert_eq!(apply(&mut catalog, demoted).unwrap_err().class, Class::Invalid);
    apply(&mut catalog, &format!("{demoted}[user.root]\ngrants = ['operate']")).unwrap();
}

/// A binding that takes the name `screen` for a new map.
const MOVED: &str = "
[binding.screen]
map = 'mine'
model = 'cancer@1'
outputs = { malignant = 'p.malignant' }
[map.mine]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'radius', type = 'f64' }]
scores = [{ name = 'malignant', type = 'f32' }]
";

fn previewed(text: &str, against: &Catalog) -> Command {
    let set = parse(&[text], None).unwrap();
    Command::Apply(ChangeSet { expected: Some(set.resource_versions(against).unwrap()), ..set })
}

#[test]
fn a_binding_that_appears_after_the_check_of_grants_is_not_taken_from_its_map() {
    let mut catalog = defined();
    assert_eq!(catalog.apply(&previewed(MOVED, &deployed())), Ok(Response::Outdated));
    assert_eq!(catalog, defined());

    catalog.apply(&previewed(MOVED, &defined())).unwrap();
    assert_eq!(catalog.binding("screen").unwrap().spec.map, "mine");
}

#[test]
fn only_a_change_of_its_own_resources_outdates_a_preview() {
    let before = defined();
    let mut catalog = defined();
    let cache =
        |key: &str| previewed(&format!("[map.cache]\nkind = 'plain'\nwhen_full = 'evict'\n{key}"), &before);
    apply(&mut catalog, "[map.other]\nkind = 'plain'").unwrap();
    assert_eq!(catalog.apply(&cache("ttl = '1d'")), Ok(Response::Applied(vec![Outcome::Changed])));
    let first = catalog.clone();
    assert_eq!(catalog.apply(&cache("max_idle = '1h'")), Ok(Response::Outdated));
    assert_eq!(catalog, first);
}

#[test]
fn a_change_is_reported_with_its_diff_and_its_consequences() {
    let before = defined();
    let mut after = defined();
    let set = parse(&["map = 'cache'\nkind = 'plain'\nwhen_full = 'evict'\nttl = '60m'"], None).unwrap();
    after.apply(&Command::Apply(set.clone())).unwrap();
    let applied = set.report(&before, &after, Timestamp(0)).unwrap().remove(0);
    assert_eq!(applied.outcome, Outcome::Changed);
    assert_eq!(applied.diff, ["- ttl = \"90s\"", "+ ttl = \"1h\""]);
    assert!(applied.changes[0].starts_with("`ttl` is 1h, was 90s: "), "{applied:?}");
}

#[test]
fn all_forms_of_a_document_give_the_same_definition() {
    let keys = "map = 'm'\nmodel = 'x@1'\noutputs = { s = 'p' }";
    let expected = parse(&[&format!("[binding.b]\n{keys}")], None).unwrap();
    let implied = vec![("map".to_owned(), "m".to_owned())];
    let target = Target { implied, ..Target::new("binding", Some("b")) };
    let spec = r#"{"model": "x@1", "outputs": {"s": "p"}, "mode": null}"#;
    for (text, target) in [
        (format!("format = 1\nname = 'b'\n{keys}"), None),
        (format!("[binding.b]\n{keys}"), Some(&target)),
        (spec.to_owned(), Some(&target)),
        (format!("\u{feff}{spec}"), Some(&target)),
        (format!(r#"{{"kind": "binding", "name": "b", "spec": {spec}, "status": {{}}}}"#), Some(&target)),
    ] {
        assert_eq!(parse(&[&text], target).unwrap(), expected, "{text}");
    }
    for (text, expected) in [
        (format!("name = 'c'\n{keys}"), "a.toml:1: expected the binding `b`, got the binding `c`"),
        (keys.replace("'m'", "'n'"), "a.toml:1: expected `map` to be `m`"),
        ("[binding.b]\n[map.m]".to_owned(), "a.toml:2: expected only the binding `b`, got the map `m` too"),
    ] {
        assert_eq!(parse(&[&text], Some(&target)).unwrap_err().message, expected);
    }
}

#[test]
fn errors_name_file_and_line() {
    let rejection = |texts: &[&str]| parse(texts, None).unwrap_err().to_string();
    let plain = "\n[map.m]\nkind = 'plain'\n";
    assert_eq!(rejection(&["\n[mapp.m]"]), "a.toml:2: there is no kind `mapp` (did you mean `map`?)");
    assert_eq!(
        rejection(&[&format!("{plain}max_idel = '1h'")]),
        "a.toml:4: map `m`: there is no key `max_idel` (did you mean `max_idle`?)"
    );
    assert!(
        rejection(&[&format!("{plain}ttl = '0s'")])
            .starts_with("a.toml:4: map `m`: rows would expire at once")
    );
    assert!(rejection(&["[user.'a b']"]).starts_with("a.toml:1: `a b` cannot name a user"));
    assert_eq!(
        rejection(&[plain, "map = 'm'\nkind = 'plain'"]),
        "b.toml:1: the map `m` is declared twice (the first is at a.toml:2)"
    );
    let twice = rejection(&[&plain.repeat(2)]);
    assert!(twice.starts_with("a.toml:5: ") && twice.ends_with("(the first is at a.toml:2)"), "{twice}");
    let many: String = (0..=MAX_APPLIED_RESOURCES).map(|number| format!("[model.m{number}]\n")).collect();
    assert!(rejection(&[&many]).contains("limit of 1024 resources"));
}

#[test]
fn documents_without_resources_are_rejected() {
    let rejection = |texts: &[&str]| parse(texts, None).unwrap_err().to_string();
    for text in ["", "# joined by curl[map.m]kind = 'plain'", "{}", "[map]"] {
        assert!(rejection(&[text]).contains("line breaks"), "{text}");
    }
    let manifest = "format = 1\nname = 'cancer'\nversion = 1\nfile = 'model.onnx'\nkind = 'onnx'";
    assert!(rejection(&[manifest]).contains("model deploy"));
}

#[test]
fn an_overlong_expression_is_rejected_before_it_is_copied_for_each_window() {
    for key in ["of", "where"] {
        let text = ALL.replace("agg = 'count'", &format!("agg = 'count', {key} = '{}'", "1".repeat(20_000)));
        let error = parse(&[&text], None).unwrap_err();
        assert!(error.message.contains("feature `n`: the expression has 20000 bytes"), "{error}");
    }
}

#[test]
fn each_change_is_one_line_of_the_log() {
    let mut catalog = defined();
    assert_eq!(resource_events(&Catalog::default(), &catalog), [""; 0]);
    let mut events = |command: Command| {
        let before = catalog.clone();
        catalog.apply(&command).unwrap();
        resource_events(&before, &catalog)
    };
    assert_eq!(
        events(Command::AddModel {
            version: version(3),
            alias: Some("champion".into()),
            at: Default::default(),
            by: None,
            force: false
        }),
        [
            "the model `cancer` was changed; version 3 was deployed; the alias `champion` is version 3 from now on",
            "the binding `screen` was changed; it scores `screening` with `cancer@champion`, version 3"
        ]
    );
    assert_eq!(events(Command::delete("map", "cache")), ["the map `cache` was deleted with all its rows"]);
}

#[test]
fn consequences_for_stored_rows_are_announced() {
    let mut catalog = defined();
    let mut changes = |text: &str| {
        let before = catalog.clone();
        apply(&mut catalog, text).unwrap();
        resource_events(&before, &catalog).concat()
    };
    for (time, expires) in [("2h", true), ("1h", true), ("3h", false)] {
        let said = changes(&format!("[map.cache]\nkind = 'plain'\nwhen_full = 'evict'\nmax_idle = '{time}'"));
        assert_eq!(said.contains("stored rows expire too"), expires, "{said}");
    }
    assert!(changes(MOVED).contains("it no longer scores `screening`"));
}

#[test]
fn errors_about_models_say_what_to_do() {
    let mut catalog = defined();
    for text in [
        MOVED.replace("cancer@1", "cancer@7"),
        MOVED.replace("cancer@1", "fraud@7"),
        "[model.fraud]\naliases = { champion = 7 }".to_owned(),
    ] {
        let hint = apply(&mut catalog, &text).unwrap_err().hint.unwrap();
        assert!(hint.ends_with("deploy version 7 first: `embergrid model deploy`"), "{hint}");
    }
    apply(&mut catalog, "[user.owner]\ngrants = ['deploy:cancer']").unwrap();
    let hint = |model: &str, user: &str| {
        let error = catalog.clone().apply(&Command::delete("model", model)).unwrap_err();
        catalog.disclose(error, Some(catalog.users[user].as_ref())).hint.unwrap()
    };
    assert!(hint("cancer", "ops").contains("`screen`"));
    assert!(!hint("cancer", "owner").contains("`screen`"));
    assert!(hint("cancer@1", "ops").ends_with("`embergrid model remove`"));
}

#[test]
fn a_lookup_that_prevents_a_change_is_named_only_to_users_who_may_see_its_map() {
    let shops =
        "[map.shops]\nkey = { name = 'id', type = 'i64' }\ncomputed = [{ name = 'c', expr = '1 + x' }]
        columns = [{ name = 'x', type = 'i64' }]\n";
    let orders = "[map.orders]\nkey = { name = 'id', type = 'i64' }\ncolumns = [{ name = 's', type = 'i64' }]
        context.lookups = [{ name = 'shop', map = 'shops', key = 's', columns = ['c'] }]";
    let mut catalog = defined();
    apply(&mut catalog, &format!("{shops}{orders}")).unwrap();
    apply(&mut catalog, "[user.owner]\ngrants = ['admin:shops']").unwrap();

    let error = apply(&mut catalog, &shops.replace("computed =", "# computed =")).unwrap_err();
    let shown = |user: &str| catalog.disclose(error.clone(), Some(catalog.users[user].as_ref())).to_string();
    assert!(shown("ops").contains("`shops` is looked up by `orders`"));
    assert!(!shown("owner").contains("orders"));
}
