//! Expressions: no answer shows one to a user without `read`, and such a user defines none.

use embergrid_client::admin::BindingRevisions;
use serde_json::json;

use super::{Guarded, admin};

const MAP: &str = "[map.pay]
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [{ name = 'card', type = 'i64' }, { name = 'at', type = 'timestamp' }, { name = 'a', type = 'i64' }, { name = 'b', type = 'i64' }]
scores = [{ name = 'decision', type = 'str' }]
computed = [{ name = 'large', expr = 'a > 47114711' }]
rolling = { entity = 'card', time = 'at', features = [{ name = 'f', agg = 'sum', of = '47114711 / a', over = '1h' }] }
context = { deadline_ms = 60000, windows = [{ entity = '47114711 / b', features = [{ name = 'n', agg = 'count', over = '1h' }] }] }
";
const BINDING: &str = "[binding.policy]
map = 'pay'
on_deadline = 'store_unscored'
decision = { column = 'decision', rules = [{ name = 'r47114711', when = 'a < 47114711', then = 'yes' }], otherwise = 'no', fallback = 'no' }
";
const SECRET: &str = "47114711";

#[tokio::test(flavor = "multi_thread")]
async fn a_user_without_read_neither_sees_nor_defines_expressions() {
    let guarded = Guarded::start().await;
    let (status, applied) = guarded.http(&admin(), "POST", "/v1/apply", &format!("{MAP}{BINDING}")).await;
    assert_eq!(status, 200, "{applied}");
    let vendor = guarded.client(&admin()).await.add_user("vendor", ["admin:pay", "write:pay"]).await.unwrap();
    let candidate = json!({ "file": BINDING.replace('<', "<=") }).to_string();
    let row = |a: i64, b: i64| json!({ "card": 1, "at": "2025-01-01T00:00:00Z", "a": a, "b": b }).to_string();

    for (token, may_read) in [(&vendor, false), (&admin(), true)] {
        assert_eq!(guarded.http(&admin(), "POST", "/v1/bindings/policy/shadow", &candidate).await.0, 200);
        let defined = if may_read { 200 } else { 403 };
        for (method, path, body, expected) in [
            ("GET", "resources", "", 200),
            ("GET", "maps/pay", "", 200),
            ("GET", "bindings", "", 200),
            ("GET", "bindings/policy/revisions", "", 200),
            ("POST", "bindings/policy/shadow", &candidate, defined),
            ("POST", "bindings/policy/canary", r#"{"percent": 5, "by": "a"}"#, defined),
            ("POST", "bindings/policy/promote", "{}", 200),
            ("POST", "bindings/policy/rollback", "{}", 200),
            ("POST", "apply?dry_run=true", MAP, defined),
            ("POST", "apply?dry_run=true", BINDING, defined),
            ("PUT", "maps/pay/rows/1", &row(0, 1), 400),
            ("PUT", "maps/pay/rows/1", &row(1, 0), 400),
        ] {
            let (status, answer) = guarded.http(token, method, &format!("/v1/{path}"), body).await;
            assert_eq!(
                (status, answer.to_string().contains(SECRET)),
                (expected, may_read),
                "{path}: {answer}"
            );
        }
        let map = guarded.client(token).await.map("pay").await.unwrap();
        assert_eq!(format!("{:?}", map.description()).contains(SECRET), may_read);
    }
    let (_, put) = guarded.http(&vendor, "PUT", "/v1/maps/pay/rows/1", &row(1, 1)).await;
    assert_eq!(put["decisions"], json!({ "decision": "yes" }), "{put}");
    assert!(!format!("{:?}", guarded.stop().await).contains(SECRET));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_revisions_of_a_deleted_binding_stay_with_its_map() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    let definitions = format!("{MAP}{BINDING}");
    assert_eq!(guarded.http(&admin(), "POST", "/v1/apply", &definitions).await.0, 200);
    let owner = guarded.client(&client.add_user("owner", ["read:pay"]).await.unwrap()).await;
    let intern = client.add_user("intern", ["admin:sandbox", "read:sandbox"]).await.unwrap();
    let numbers = async |client: &embergrid_client::Client| {
        Vec::from_iter(
            client
                .call(BindingRevisions { binding: "policy".into(), map: None })
                .await
                .unwrap()
                .revisions
                .iter()
                .map(|one| one.revision),
        )
    };
    client.delete_binding("policy").await.unwrap();
    assert_eq!(numbers(&owner).await, [1]);
    assert_eq!(guarded.http(&intern, "GET", "/v1/bindings/policy/revisions", "").await.0, 404);
    assert_eq!(
        guarded.http(&intern, "POST", "/v1/apply", &definitions.replace("pay", "sandbox")).await.0,
        200
    );
    assert_eq!((numbers(&owner).await, numbers(&guarded.client(&intern).await).await), (vec![1], vec![2]));
    assert_eq!(
        client
            .call(BindingRevisions { binding: "policy".into(), map: Some("pay".into()) })
            .await
            .unwrap()
            .revisions[0]
            .revision,
        1
    );
    assert_eq!(guarded.http(&intern, "GET", "/v1/bindings/policy/revisions?map=pay", "").await.0, 403);
    guarded.stop().await;
}
