//! The isolation of the idempotency keys of different users.

use serde_json::{Value, json};

use super::{Guarded, admin};
use crate::{node::PAYMENTS, requests::request_with};

#[tokio::test(flavor = "multi_thread")]
async fn a_key_reveals_only_what_its_user_may_read() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let ann = client.add_user("ann", ["read:*", "write:*"]).await.unwrap();
    let bob = client.add_user("bob", ["read:*", "write:*"]).await.unwrap();
    let put = async |token: &embergrid_client::AccessToken| -> Value {
        let headers = format!("authorization: Bearer {}\r\nidempotency-key: k\r\n", token.reveal());
        let row = r#"{"amount": 1.0, "country": "DE"}"#;
        let (status, answer) =
            request_with(&guarded.node.address, "PUT", "/v1/maps/payments/rows/1?old=true", &headers, row)
                .await;
        assert_eq!(status, 200, "{answer}");
        answer.parse().unwrap()
    };
    let of_ann = put(&ann).await;
    let of_bob = put(&bob).await;
    assert_eq!(
        (&of_ann["old"], &of_bob["old"]["country"]),
        (&Value::Null, &json!("DE")),
        "both are executed"
    );
    assert_eq!(put(&ann).await, of_ann);

    assert_eq!(
        guarded.http(&admin(), "PUT", "/v1/resources/user/bob", r#"{"grants": ["write:*"]}"#).await.0,
        200
    );
    let repeat = put(&bob).await;
    assert_eq!((&repeat["version"], &repeat["old"]), (&of_bob["version"], &Value::Null));

    client.remove_user("ann").await.unwrap();
    let namesake = client.add_user("ann", ["read:*", "write:*"]).await.unwrap();
    assert_ne!(put(&namesake).await["version"], of_ann["version"], "it does not get the first answer");
    guarded.stop().await;
}
