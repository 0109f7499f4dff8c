//! Subscriptions at a primary that may hand over its role.

use super::*;
use crate::{
    feed::{self, Start, SubscriberId},
    filter::RowFilter,
};

const ME: SubscriberId = SubscriberId(1);

/// Two replicas, and a subscriber of the primary that has used up its credit.
fn subscribed() -> Cluster {
    let mut cluster = Cluster::new(2, 2, 1);
    let filter = RowFilter::compile(&cluster.view.maps[&PLAIN].map, None).unwrap();
    let subscribe = feed::Input::Subscribe {
        id: ME,
        filter,
        kinds: feed::EventKinds::ALL,
        start: Start::Now,
        credits: 1,
    };
    cluster.input(1, Input::Feed(PARTITION, subscribe));
    cluster.request(1, put(1, "a", "x"));
    cluster.settle();
    assert_eq!(told(&mut cluster), 1);
    cluster
}

/// The number of events that the subscriber has received since the last call.
fn told(cluster: &mut Cluster) -> usize {
    let events = std::mem::take(&mut cluster.events).into_iter();
    let count = |event| match event {
        feed::Effect::Deliver { to: ME, message: feed::Message::Changes { events, .. } } => events.len(),
        other => panic!("{other:?}"),
    };
    events.map(count).sum()
}

#[test]
fn credit_that_is_given_during_a_hand_over_counts_if_nothing_comes_of_it() {
    let mut cluster = subscribed();
    cluster.command(Command::Appoint(NodeId(2)));
    cluster.configure_all();
    cluster.live(150_000);
    let Proposed { epoch, .. } = cluster.proposed.remove(0);
    cluster.input(1, Input::Feed(PARTITION, feed::Input::Credit { id: ME, credits: 1 }));
    cluster.input(1, Input::Refused(Refused { partition: PARTITION, epoch, join: JoinId(2) }));
    cluster.request(1, put(2, "b", "y"));
    cluster.settle();
    assert_eq!(told(&mut cluster), 1);
}

#[test]
fn a_subscription_ends_with_the_role_of_its_primary() {
    let mut cluster = subscribed();
    cluster.command(Command::Promote(NodeId(2)));
    cluster.configure_all();
    let [feed::Effect::End { to: ME, error }] = &cluster.events[..] else { panic!("{:?}", cluster.events) };
    assert_eq!(error.class, embergrid_base::types::Class::NotPrimary);
}
