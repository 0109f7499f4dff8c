//! A request whose body never arrives, until the node's time limit ends it.

use crate::{
    node,
    requests::{exchange, json_of},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_body_is_read_only_for_a_map_that_is_there_and_not_for_ever() {
    let node = node::start().await;
    node.blobs().await;
    let head = |map: &str| {
        format!(
            "POST /v1/maps/{map}/rows/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4000000\r\n\r\n\"aGk"
        )
    };
    let answer = exchange(&node.address, head("unknown").as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
    let answer = exchange(&node.address, head("blobs").as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 504 ") && answer.contains("did not arrive in time"), "{answer}");
    let (status, _) = json_of(&node.address, "GET", "/v1/maps/blobs/rows/a", "").await;
    assert_eq!(status, 404);
    node.stop().await;
}
