//! Who may see and cancel a query, and what a statement reveals without `read`.

use embergrid_client::{Class, Sql, admin::CancelQuery};
use serde_json::json;

use super::{Guarded, admin};
use crate::{
    cards::cards,
    running_queries::{error_of, long_cards, running},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_seen_and_cancelled_by_its_user_and_by_operators() {
    let guarded = Guarded::start().await;
    let administrator = guarded.client(&admin()).await;
    long_cards(&administrator).await;
    let user =
        async |name, grant| guarded.client(&administrator.add_user(name, [grant]).await.unwrap()).await;
    let ann = user("ann", "read:cards").await;
    let bob = user("bob", "read:cards").await;
    let operator = user("olga", "operate").await;
    for (canceller, name) in [(&ann, "ann"), (&operator, "olga")] {
        let rows = ann.sql("SELECT note FROM cards").await.unwrap();
        assert_eq!(running(&bob).await, []);
        let seen = running(canceller).await;
        assert_eq!(Vec::from_iter(seen.iter().map(|query| query.user.as_deref())), [Some("ann")]);
        let cancel = CancelQuery { query: seen[0].query.clone() };
        assert_eq!(bob.call(cancel.clone()).await.unwrap_err().class, Class::NotFound);
        canceller.call(cancel).await.unwrap();
        let error = error_of(rows).await;
        assert!(error.message.ends_with(&format!("was cancelled by the user `{name}`")), "{error}");
    }
    let lines = guarded.stop().await;
    let done = lines.iter().filter(|line| line["call"] == "Admin/CancelQuery" && line["outcome"] == "done");
    assert_eq!(Vec::from_iter(done.map(|line| &line["detail"])), [&json!("of ann; on cards"); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_statement_and_a_lookup_do_not_reveal_a_map() {
    let guarded = Guarded::start().await;
    let administrator = guarded.client(&admin()).await;
    cards(&administrator, 100, "").await;
    administrator.create_map("open", None).await.unwrap();
    let token = administrator.add_user("ann", ["read:open"]).await.unwrap();
    let ann = guarded.client(&token).await;
    let text = "SELECT count(*) FROM open";
    for map in ["cards", "absent"] {
        let short = ann.sql(format!("SELECT id FROM {map} WHERE card = 3")).await;
        assert_eq!(short.unwrap_err().class, Class::Denied);
        let lookup = ann.sql(Sql::new(text).lookup("it", map, (3, 3))).await;
        assert_eq!(lookup.unwrap_err().class, Class::Denied);
        let body = json!({ "statement": text, "lookups": { "it": { "map": map, "key": "no integer" } } });
        assert_eq!(guarded.http(&token, "POST", "/v1/sql", &body.to_string()).await.0, 403);
    }
}
