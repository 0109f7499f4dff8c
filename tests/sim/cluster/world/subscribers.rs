//! Carries the requests and deliveries of subscriptions between nodes.
//!
//! A session breaks when its link is cut, a message is lost or a node ends. Often the subscription is not
//! told of that, so that only the missing heartbeats reveal it. After the storm every subscriber must still
//! catch up: see `ailing`.

use std::collections::VecDeque;

use embergrid_core::{
    fan_in::{self, Request},
    feed::{self, Delivery, Start, SubscriberId},
    worker::Input,
};
use embergrid_types::{Error, NodeId, PartitionId};

use super::{
    super::{
        events::{Event, Inner, SubscriberEvent},
        oracle::Verdict,
        process::{self, Message},
        subscriber::{CREDITS, Session, Subscriber, Subscription},
    },
    World,
    nodes::HEARTBEAT_EVERY_US,
};
use crate::dice::Dice;

/// The share of broken sessions that the subscription is not told of, in percent.
const UNNOTICED: u64 = 30;

impl World {
    pub(super) fn subscriber(&mut self, subscriber: usize, event: SubscriberEvent) -> Verdict {
        let number = self.subscription(subscriber).map(|subscription| subscription.number);
        let input = match event {
            SubscriberEvent::Connect => {
                self.connect(subscriber);
                return Ok(());
            }
            SubscriberEvent::Retry(of) if Some(of) == number => {
                self.send_requests(subscriber);
                return Ok(());
            }
            SubscriberEvent::Check(of) if Some(of) == number => {
                self.after(HEARTBEAT_EVERY_US, Event::Subscriber(subscriber, SubscriberEvent::Check(of)));
                fan_in::Input::Check
            }
            SubscriberEvent::Disconnected(of, node) if Some(of) == number => {
                fan_in::Input::Disconnected(node, Error::unavailable("the session has ended"))
            }
            SubscriberEvent::Delivery(node, id, delivery) if self.session(subscriber, node, id).is_some() => {
                fan_in::Input::Delivery(node, delivery)
            }
            _ => return Ok(()),
        };
        self.hand_in(subscriber, input).map_err(|broken| format!("subscriber {subscriber}: {broken}"))
    }

    /// A sink subscribes on its node. Returns the index of its subscriber.
    pub(super) fn open_subscriber(&mut self, subscriber: Subscriber, host: NodeId) -> usize {
        let index = self.subscribers.len();
        self.subscribers.push(subscriber);
        self.subscribe(index, host);
        index
    }

    pub(super) fn close_subscriber(&mut self, subscriber: usize) {
        self.subscribers[subscriber].is_closed = true;
        self.end_subscription(subscriber);
    }

    fn subscription(&mut self, subscriber: usize) -> Option<&mut Subscription> {
        self.subscribers[subscriber].subscription.as_mut()
    }

    /// The session of a subscriber with a node, if it is still the one with this id.
    fn session(&mut self, subscriber: usize, node: NodeId, id: SubscriberId) -> Option<&mut Session> {
        self.subscription(subscriber)?.sessions.get_mut(&node).filter(|session| session.id == id)
    }

    /// A client tries any node.
    fn connect(&mut self, subscriber: usize) {
        let members: Vec<NodeId> = self.members().map(|machine| machine.node).collect();
        let host = self.dice.one_of(&members);
        if self.machine(host).process.is_some() {
            self.subscribe(subscriber, host);
        } else {
            let pause_us = self.dice.between(20_000, 100_000);
            self.after(pause_us, Event::Subscriber(subscriber, SubscriberEvent::Connect));
        }
    }

    fn subscribe(&mut self, subscriber: usize, host: NodeId) {
        // Each event that is scheduled raises it.
        let number = self.scheduled;
        let now = self.process_of(host).now(&self.machines[host.0 as usize - 1].clock, self.now_us).wall;
        self.subscribers[subscriber].subscribe(number, host, now, &self.oracles);

        let first_us = self.dice.below(HEARTBEAT_EVERY_US);
        self.after(first_us, Event::Subscriber(subscriber, SubscriberEvent::Check(number)));
        self.send_requests(subscriber);
    }

    /// Drops a subscription with all that is on its way. A client then resumes; a sink does that by starting
    /// again.
    fn end_subscription(&mut self, subscriber: usize) {
        let Some(subscription) = self.subscribers[subscriber].subscription.take() else { return };
        for (node, session) in subscription.sessions {
            self.unsubscribe(node, &session);
        }
        if self.subscribers[subscriber].inbox.is_none() {
            let pause_us = self.dice.between(1_000, 100_000);
            self.after(pause_us, Event::Subscriber(subscriber, SubscriberEvent::Connect));
        }
    }

    fn unsubscribe(&mut self, node: NodeId, session: &Session) {
        let delay_us = self.dice.below(50_000);
        let input = Inner::Post(Input::Unsubscribe(session.id).into());
        self.after(delay_us, Event::Within(node, session.incarnation, input));
    }

    fn hand_in(&mut self, subscriber: usize, input: fan_in::Input) -> Verdict {
        let Some(subscription) = self.subscription(subscriber) else { return Ok(()) };
        subscription.fan_in.handle(input).map_err(|error| format!("the subscription fails: {error}"))?;
        self.seen.unavailable_notices += self.subscribers[subscriber].read(&self.oracles)?;
        self.send_requests(subscriber);
        Ok(())
    }

    /// Opens the parts that are due, and sends all requests.
    fn send_requests(&mut self, subscriber: usize) {
        let Some(subscription) = &mut self.subscribers[subscriber].subscription else { return };
        let Some(process) = &self.machines[subscription.host.0 as usize - 1].process else { return };

        let mut retry_at_us = None;
        if subscription.fan_in.has_closed_parts() {
            retry_at_us = subscription.fan_in.open_parts(process.primaries(), self.now_us, self.dice.roll());
        }
        let is_new = std::mem::replace(&mut subscription.retry_at_us, retry_at_us) != retry_at_us;
        let retry = SubscriberEvent::Retry(subscription.number);
        let requests = subscription.fan_in.take_requests();

        if is_new && let Some(at_us) = retry_at_us {
            self.after(at_us - self.now_us, Event::Subscriber(subscriber, retry));
        }
        for (node, partition, request) in requests {
            self.send_request(subscriber, node, partition, request);
        }
    }

    fn send_request(&mut self, subscriber: usize, node: NodeId, partition: PartitionId, request: Request) {
        if let Request::Open { start, .. } = request {
            self.count_opening(subscriber, node, partition, start);
        }

        let Some(host) = self.subscription(subscriber).map(|subscription| subscription.host) else { return };
        let Some(incarnation) = self.machine(node).incarnation() else {
            return self.break_session(subscriber, node);
        };
        if !self.gets_through(host, node) {
            return self.break_session(subscriber, node);
        }

        // Mostly the subscriber keeps up; now and then the log moves on without it.
        let is_slow = matches!(request, Request::Credit(_)) && !self.is_calm && self.dice.percent(2);
        let delay_us = match is_slow {
            true => self.dice.between(300_000, 1_500_000),
            false => self.network.transit_us(&mut self.dice),
        };

        let about = self.subscribers[subscriber].about;
        let Some(subscription) = &mut self.subscribers[subscriber].subscription else { return };
        let session = subscription.sessions.entry(node).or_insert_with(|| {
            let id = SubscriberId(self.sessions.len() as u64);
            self.sessions.insert(id, subscriber);
            Session { id, incarnation, requests: VecDeque::new(), requested_us: 0, delivered_us: 0 }
        });
        let id = session.id;
        session.requests.push_back(match request {
            Request::Open { attempt, start } => {
                let map = about.map;
                let condition = about.condition;
                let opening = process::Opening { id, attempt, map, condition, start, credits: CREDITS };
                Message::Subscribe(partition, opening)
            }
            Request::Credit(credits) => Input::Feed(partition, feed::Input::Credit { id, credits }).into(),
        });
        session.requested_us = session.requested_us.max(self.now_us + delay_us);
        let wait_us = session.requested_us - self.now_us;
        self.after(wait_us, Event::Within(node, incarnation, Inner::FeedRequest(id)));
    }

    fn count_opening(&mut self, subscriber: usize, node: NodeId, partition: PartitionId, start: Start) {
        let before = self.subscribers[subscriber].sources[usize::from(partition.0)].replace(node);
        if matches!(start, Start::After(_)) {
            let left =
                before.filter(|before| *before != node).and_then(|left| self.control.latest().member(left));
            self.seen.resumed_after_drain += u64::from(left.is_some_and(|member| member.draining));
            self.seen.resumed += 1;
        }
    }

    /// Whether a message of a session arrives. Sessions are made of calls, which need both directions of a
    /// link.
    fn gets_through(&mut self, from: NodeId, to: NodeId) -> bool {
        let is_lost = from != to && self.dice.percent(self.network.weather.lost / 2);
        self.network.connects(from.into(), to.into()) && !is_lost
    }

    /// The next request of a session reaches its node.
    pub(super) fn take_feed_request(&mut self, node: NodeId, id: SubscriberId) {
        let request =
            self.session(self.sessions[&id], node, id).and_then(|session| session.requests.pop_front());
        if let Some(request) = request
            && let Some(process) = &mut self.machine(node).process
        {
            process.post(request);
        }
    }

    /// A node has a delivery for a subscriber.
    pub(super) fn deliver(&mut self, node: NodeId, id: SubscriberId, delivery: Delivery) {
        let subscriber = self.sessions[&id];
        if self.session(subscriber, node, id).is_none() {
            return;
        }
        let Some(host) = self.subscription(subscriber).map(|subscription| subscription.host) else { return };
        if !self.gets_through(node, host) {
            return self.break_session(subscriber, node);
        }

        let now_us = self.now_us;
        let delay_us = self.network.transit_us(&mut self.dice);
        let Some(session) = self.session(subscriber, node, id) else { return };
        session.delivered_us = session.delivered_us.max(now_us + delay_us);
        let wait_us = session.delivered_us - now_us;
        self.after(wait_us, Event::Subscriber(subscriber, SubscriberEvent::Delivery(node, id, delivery)));
    }

    /// The session with a node is gone, with all that is on its way.
    fn break_session(&mut self, subscriber: usize, node: NodeId) {
        let Some(subscription) = self.subscription(subscriber) else { return };
        let number = subscription.number;
        if let Some(session) = subscription.sessions.remove(&node) {
            self.unsubscribe(node, &session);
        }

        if self.dice.percent(UNNOTICED) {
            self.seen.unnoticed_breaks += 1;
            return;
        }
        let delay_us = self.dice.between(1_000, 100_000);
        self.after(delay_us, Event::Subscriber(subscriber, SubscriberEvent::Disconnected(number, node)));
    }

    /// The node is gone, with the subscriptions on it and the sessions with it.
    pub(in crate::cluster) fn end_subscriptions_at(&mut self, node: NodeId) {
        for subscriber in 0..self.subscribers.len() {
            let Some(subscription) = self.subscription(subscriber) else { continue };
            if subscription.host == node {
                self.end_subscription(subscriber);
            } else if subscription.sessions.contains_key(&node) {
                self.break_session(subscriber, node);
            }
        }
    }

    /// A subscriber loses its connection. A client resumes at any node, and a sink stays where it is.
    pub(in crate::cluster) fn reconnect(&mut self, dice: &mut Dice) -> Option<String> {
        let open: Vec<usize> =
            (0..self.subscribers.len()).filter(|at| self.subscribers[*at].subscription.is_some()).collect();
        let subscriber = (!open.is_empty()).then(|| dice.one_of(&open))?;

        if self.subscribers[subscriber].inbox.is_none() {
            self.end_subscription(subscriber);
        } else {
            let nodes: Vec<NodeId> = self.subscription(subscriber)?.sessions.keys().copied().collect();
            nodes.into_iter().for_each(|node| self.break_session(subscriber, node));
        }
        Some(format!("the streams of subscriber {subscriber} break"))
    }
}
