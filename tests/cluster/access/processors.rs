//! The grants of entry processors, and the isolation of their users.

use embergrid_client::{
    Class, Invocation,
    admin::{CancelJob, ResumeJob},
    report::job::JobState,
};
use embergrid_control::FirstAdministrator;
use serde_json::{Value, json};

use super::{admin, connect};
use crate::{
    job_end::over,
    nodes::{self, Cluster},
    processors::{COUNTS_CALLS, by_hand, deploy, invoke, withdrawals},
    requests::request_with,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_processor_runs_with_the_grants_of_its_caller_on_any_node() {
    let mut options = nodes::options();
    options.administrator = FirstAdministrator::Given(admin());
    let cluster = Cluster::found_with(2, options).await;
    let address = &cluster.nodes[0].address;
    let client = connect(address, &admin()).await.unwrap();
    deploy(&client, "balance-check").await;
    client.deploy(withdrawals()).await.unwrap();
    client.deploy_processor("calls", by_hand(COUNTS_CALLS), None).await.unwrap();
    client.map("accounts").await.unwrap().set("ann", &json!({ "cents": 10_000 })).await.unwrap();
    let fee = Invocation::new("balance-check", &json!({ "cents": 5 })).unwrap();
    for (user, grants, status, job_state) in [
        ("writer", "write:* admin:* predict:*", 403, None),
        ("teller", "read:* write:* predict:withdrawals", 200, None),
        ("clerk", "read:* write:* admin:* predict:other", 403, Some(JobState::Paused)),
        ("manager", "read:* write:* admin:* predict:*", 200, Some(JobState::Done)),
    ] {
        let token = client.add_user(user, grants.split(' ')).await.unwrap();
        let header = format!("authorization: Bearer {}\r\n", token.reveal());
        let body = r#"{"processor": "balance-check", "argument": {"cents": 5}}"#;
        for node in &cluster.nodes {
            let (found, reply) =
                request_with(&node.address, "POST", "/v1/maps/accounts/rows/ann/invoke", &header, body).await;
            assert_eq!(found, status, "{user}: {reply}");
        }
        let map = connect(address, &token).await.unwrap().map("accounts").await.unwrap();
        let calls = invoke(&map, "ann", "calls", Value::Null).await.map_err(|error| error.class);
        assert_eq!(
            calls,
            if user == "writer" { Err(Class::Denied) } else { Ok(json!(1)) },
            "{user} has an instance of its own"
        );
        match (map.invoke_where(None, &fee).await, job_state) {
            (Ok(job), Some(state)) => {
                assert_eq!(over(&client, job.job).await.state, state);
                assert_eq!(client.call(CancelJob { job: job.job }).await.is_ok(), state == JobState::Paused);
            }
            (rejected, _) => assert_eq!((rejected.unwrap_err().class, job_state), (Class::Denied, None)),
        }
    }

    // A namesake gets a new instance, and a job continues with the grants of the user who resumes it.
    assert_eq!(client.remove_user("clerk").await.unwrap(), [""; 0]);
    let token = client.add_user("clerk", ["read:*", "write:*", "admin:*"]).await.unwrap();
    let map = connect(address, &token).await.unwrap().map("accounts").await.unwrap();
    assert_eq!(invoke(&map, "ann", "calls", Value::Null).await.unwrap(), json!(1));
    let job = over(&client, map.invoke_where(None, &fee).await.unwrap().job).await;
    assert_eq!((job.state, job.user.as_deref().unwrap()), (JobState::Paused, "clerk"));
    assert!(client.remove_user("clerk").await.unwrap()[0].contains("is paused"));
    assert_eq!(client.call(ResumeJob { job: job.job }).await.unwrap().user.as_deref().unwrap(), "admin");
    let job = over(&client, job.job).await;
    assert_eq!((job.state, job.started_by.as_deref()), (JobState::Done, Some("clerk")));
}
