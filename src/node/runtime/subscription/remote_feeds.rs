//! Reads the change feeds of another node, for all subscriptions of this one.
//!
//! One task per node runs a *session*: it sends the subscriptions' commands in batches, and long-polls for
//! their deliveries. If a call fails, the session ends, and its subscriptions are told to open their parts
//! (one for each partition) again.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use embergrid_catalog::Catalog;
use embergrid_core::{fan_in::Input, feed::SubscriberId};
use embergrid_net::Net;
use embergrid_types::{Error, NodeId, Result};
use tokio::sync::{mpsc, watch};

use super::remote::{CALL_TIMEOUT, Change, Command, Inputs, Poll};
use crate::runtime::{call::unless_down, shared::Shared};

/// The approximate maximum size of a [`Change`]. It bounds the work that the other node does without a pause.
const CHANGE_BYTES: usize = 64 << 10;

/// The handle of the task that reads one other node's feeds. The task lasts as long as this node does, and so
/// cannot end while a command is on its way to it.
#[derive(Clone, Debug)]
pub(super) struct RemoteFeeds {
    commands: mpsc::UnboundedSender<(SubscriberId, Command)>,
}

impl RemoteFeeds {
    /// Returns the handle for a node, and starts its task if there is none yet.
    pub(super) fn of(shared: &Arc<Shared>, catalog: &watch::Receiver<Arc<Catalog>>, node: NodeId) -> Self {
        let mut all = shared.subscribers.remote_feeds.lock();
        let feeds = all.entry(node).or_insert_with(|| {
            let (sender, commands) = mpsc::unbounded_channel();
            let task = Task { shared: Arc::downgrade(shared), node, commands, subscribers: BTreeSet::new() };
            shared.runtime.spawn(task.run(shared.net.clone(), catalog.clone()));
            RemoteFeeds { commands: sender }
        });
        feeds.clone()
    }

    /// Sends a command of a subscription. If it is lost, the subscription gets an [`Input::Disconnected`].
    pub(super) fn send(&self, subscriber: SubscriberId, command: Command) {
        // Fails only during shutdown.
        let _ = self.commands.send((subscriber, command));
    }
}

struct Task {
    /// Weak, because the node owns the handle that keeps this task running.
    shared: Weak<Shared>,
    node: NodeId,
    commands: mpsc::UnboundedReceiver<(SubscriberId, Command)>,
    /// The subscriptions that use the present session.
    subscribers: BTreeSet<SubscriberId>,
}

impl Task {
    /// Runs one session after another. Each begins with a command.
    async fn run(mut self, net: Option<Net>, catalog: watch::Receiver<Arc<Catalog>>) {
        let node = self.node;
        while let Some(first) = self.commands.recv().await {
            let Some(session) = self.shared.upgrade().map(|shared| shared.subscribers.unique_number()) else {
                return;
            };
            let change = self.gather(session, first);

            let outcome = match &net {
                // A poll of a killed node times out only long after its partitions have new primaries.
                Some(net) => unless_down(catalog.clone(), node, self.run_session(net, change)).await,
                None => Err(Error::unavailable("this node has no peers")),
            };

            if let Err(error) = outcome {
                let subscribers = std::mem::take(&mut self.subscribers).into_iter();
                let inputs = subscribers.map(|id| (id, Input::Disconnected(node, error.clone())));
                deliver(&self.shared, inputs.collect());
            }
        }
    }

    /// Runs a session until a call fails or its last subscription has ended.
    async fn run_session(&mut self, net: &Net, first: Change) -> Result<()> {
        let node = self.node;
        let session = first.session;
        let shared = self.shared.clone();

        // The other node must know the session before the first poll.
        deliver(&shared, net.call(node, &first, CALL_TIMEOUT).await?);

        let receive = async {
            loop {
                deliver(&shared, net.call(node, &Poll { session }, CALL_TIMEOUT).await?);
            }
        };
        let send = async {
            while !self.subscribers.is_empty()
                && let Some(next) = self.commands.recv().await
            {
                let change = self.gather(session, next);
                deliver(&shared, net.call(node, &change, CALL_TIMEOUT).await?);
            }
            Ok(())
        };
        tokio::select! {
            outcome = send => outcome,
            outcome = receive => outcome,
        }
    }

    /// Puts `first` and the commands that are queued behind it into one call.
    fn gather(&mut self, session: u64, first: (SubscriberId, Command)) -> Change {
        let mut bytes = first.1.size();
        let mut commands = vec![first];
        while bytes < CHANGE_BYTES
            && let Ok(next) = self.commands.try_recv()
        {
            bytes += next.1.size();
            commands.push(next);
        }

        for (id, command) in &commands {
            match command {
                Command::Requests { .. } => self.subscribers.insert(*id),
                Command::Close => self.subscribers.remove(id),
            };
        }
        Change { session, commands }
    }
}

fn deliver(shared: &Weak<Shared>, mut inputs: Inputs) {
    if let Some(shared) = shared.upgrade() {
        shared.subscribers.deliver(&mut inputs);
    }
}
