//! What keeps a column from being dropped, and an empty map from being recreated.

use embergrid_types::{Result, Timestamp};

use super::{
    change_set::ChangeSet,
    connector_tests::{apply, parse},
    scope_tests::founded,
};
use crate::{
    command::{Command, Response},
    job::{JobTask, NewJob, RowUpdate, UpdateMode},
    state::Catalog,
};

const PAYMENTS: &str = "
[map.pay]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'card', type = 'str' }, { name = 'at', type = 'timestamp' }, { name = 'zip', type = 'str' }]
computed = [{ name = 'hour', expr = 'extract(hour from at)' }]
[map.pay.rolling]
entity = 'card'
time = 'at'
features = [{ name = 'n', agg = 'count', over = '1h' }]
latest = { map = 'cards', columns = ['hour'] }
";
const ZIP: &str = ", { name = 'zip', type = 'str' }";

fn defined(more: &str) -> Catalog {
    let mut catalog = founded();
    apply(&mut catalog, &format!("{PAYMENTS}{more}")).unwrap();
    catalog
}

fn drop_column(catalog: &mut Catalog, text: &str, column: &str) -> Result<Response> {
    catalog.apply(&Command::Apply(parse(text)?.with_dropped(&[column.to_owned()])?))
}

/// Applies a text as if `pay` had been found empty.
fn apply_to_empty(catalog: &mut Catalog, text: &str) -> Result<Response> {
    catalog.apply(&Command::Freeze { map: catalog.map("pay")?.id, token: 7 })?;
    catalog.apply(&Command::Apply(ChangeSet { freeze: Some(7), ..parse(text)? }))
}

#[test]
fn a_change_of_type_can_be_repeated() {
    let mut catalog = defined("");
    let retyped = PAYMENTS.replace(ZIP, ", { name = 'zip', type = 'i64', nullable = true }");
    drop_column(&mut catalog, &retyped, "pay.zip").unwrap();

    let before = catalog.clone();
    drop_column(&mut catalog, &retyped, "pay.zip").unwrap();
    assert_eq!(catalog, before);
}

#[test]
fn nothing_is_dropped_while_an_update_job_may_copy_it() {
    let mut catalog = defined("");
    let task = JobTask::Update { update: RowUpdate::Set("SET zip = zip".into()), mode: UpdateMode::Plain };
    catalog.apply(&Command::StartJob(NewJob::new("pay", task, Timestamp(0)))).unwrap();

    let error = drop_column(&mut catalog, &PAYMENTS.replace(ZIP, ""), "pay.zip").unwrap_err();
    assert!(error.message.contains("while job 1 updates the rows"), "{error}");
}

#[test]
fn a_score_is_not_dropped_under_a_binding_that_another_file_defines() {
    let mut catalog = defined(
        "[binding.policy]
        map = 'pay'
        decision.column = 'action'
        decision.rules = [{ name = 'busy', when = 'n > 3', then = 'deny' }]
        decision.otherwise = 'allow'
        decision.fallback = 'deny'",
    );
    let error = drop_column(&mut catalog, PAYMENTS, "pay.action").unwrap_err();
    assert!(error.message.contains("binding `policy`: it writes the column `action`"), "{error}");
}

#[test]
fn an_empty_map_keeps_what_the_lookups_of_other_maps_need() {
    let catalog = defined(
        "[map.logins]
        key = { name = 'id', type = 'i64' }
        columns = [{ name = 'card', type = 'str' }]
        context.lookups = [{ name = 'paid', map = 'cards', key = 'card', columns = ['hour'] }]",
    );

    for (from, to, expected) in [
        ("latest =", "# latest =", "[rolling.latest] is missing"),
        ("'card', type = 'str'", "'card', type = 'i64'", "map `cards` would no longer fit the lookup"),
    ] {
        let error = apply_to_empty(&mut catalog.clone(), &PAYMENTS.replace(from, to)).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
    apply_to_empty(&mut catalog.clone(), &PAYMENTS.replace("'id'", "'number'")).unwrap();
}

#[test]
fn a_feature_is_not_retired_while_another_definition_names_it() {
    let error = apply(&mut defined(""), &PAYMENTS.replace("computed =", "# computed =")).unwrap_err();
    assert!(error.message.contains("[rolling.latest]: it reads the column `hour`"), "{error}");

    let retired = PAYMENTS.replace("{ name = 'n', agg = 'count', over = '1h' }", "");
    let sink = "[connection.bus]\ntype = 'kafka'\nbrokers = ['kafka:9092']
        [sink.out]\nconnection = 'bus'\nmap = 'pay'\ntopic = 'alerts'\nwhere = 'n > 3'";
    let mut catalog = founded();
    apply(&mut catalog, &(PAYMENTS.replace("latest =", "# latest =") + sink)).unwrap();
    let error = apply(&mut catalog, &retired.replace("latest =", "# latest =")).unwrap_err();
    assert!(error.message.contains("sink `out`: `where`: it reads the column `n`"), "{error}");

    let shops =
        "[map.shops]\nkey = { name = 'id', type = 'i64' }\ncomputed = [{ name = 'c', expr = '1 + x' }]
        columns = [{ name = 'x', type = 'i64' }]\n";
    let orders = "[map.orders]\nkey = { name = 'id', type = 'i64' }\ncolumns = [{ name = 's', type = 'i64' }]
        context.lookups = [{ name = 'shop', map = 'shops', key = 's', columns = ['c'] }]";
    let mut catalog = defined(&format!("{shops}{orders}"));
    let error = apply(&mut catalog, &shops.replace("computed =", "# computed =")).unwrap_err();
    assert!(error.message.contains("a lookup of another map: it reads the column `c`"), "{error}");
}

#[test]
fn a_score_stays_wider_than_a_file_declares_it() {
    let with_score = |kind: &str| {
        PAYMENTS.replace(
            "[map.pay.rolling]",
            &format!("scores = [{{ name = 'eta', type = '{kind}' }}]\n[map.pay.rolling]"),
        )
    };
    let mut catalog = founded();
    apply(&mut catalog, &with_score("f64")).unwrap();

    let before = catalog.clone();
    apply(&mut catalog, &with_score("f32")).unwrap();
    assert_eq!(catalog, before);
}
