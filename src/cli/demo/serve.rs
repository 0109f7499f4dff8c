//! `embergrid demo --serve`: a cluster with a steady stream of payments, to be looked at in the console.

use std::{ops::Range, time::Duration};

use serde_json::json;

use super::{
    bundle,
    labels::{self, Labels},
    live::Live,
    nodes::Nodes,
    stream::{Arrivals, Stream},
};
use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::count,
    interrupt::Interrupt,
    payments::renewals::{LIFETIME_DAYS, PAYMENTS_PER_DAY, with_renewals},
};
use embergrid_api::admin::SetDriftReference;
use embergrid_base::types::Error;
use embergrid_client::{Client, Map};

/// The number of payments that stay in memory at the steady rate. Older ones expire.
const KEPT_PAYMENTS: u64 = 200_000;
/// The number of payments after which the simulation starts again: simulated time runs faster than real time, and the grid refuses
/// payments from the future. By then the first rows have expired.
const EPISODE: usize = 5 * KEPT_PAYMENTS as usize;
/// The ids of the first week with full windows. A tenth of its payments are the reference for drift: those of one card are too alike.
pub(super) const REFERENCE: Range<u64> =
    LIFETIME_DAYS * PAYMENTS_PER_DAY..(LIFETIME_DAYS + 7) * PAYMENTS_PER_DAY;
/// The factor by which payments come faster during the warm-up.
const WARM_UP_SPEED: f64 = 100.0;

/// The settings of a demo that keeps running.
pub(super) struct Serve {
    pub(super) nodes: u32,
    pub(super) port: u16,
    /// Payments per second.
    pub(super) rate: u32,
    pub(super) seed: u64,
}

impl Serve {
    /// Runs until a signal arrives.
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut interrupt = Interrupt::listen()?;
        tokio::select! {
            failed = self.serve(env) => failed,
            () = interrupt.wait() => Ok(()),
        }
    }

    async fn serve(&self, env: &CommandEnv) -> Result {
        let live = Live::new(env.output);
        let nodes = Nodes::start(self.nodes, self.port).await?;
        nodes.replicated().await;
        let client = Client::connect(&nodes.addresses()).await?;
        let ttl = Duration::from_secs(KEPT_PAYMENTS / u64::from(self.rate));
        let map = bundle::deploy_for_analysts(&client, ttl).await?;
        bundle::shadow_stricter_rules(&client).await?;
        self.announce(env, nodes.first_address(), ttl)?;
        live.say("warm-up", "the first weeks of payments come faster, to fill the windows of the cards");
        let (mut episode, hurried) = (Episode::new(&map, self.seed), f64::from(self.rate) * WARM_UP_SPEED);
        episode.hurry_to(REFERENCE.end + labels::DELAY, hurried).await?;
        let (binding, condition) = (
            bundle::BINDING_NAME.to_owned(),
            format!("id >= {} AND id < {} AND id % 10 = 0", REFERENCE.start, REFERENCE.end),
        );
        if let Err(refusal) =
            client.call(SetDriftReference { binding, condition, ..Default::default() }).await
        {
            live.say("refused", refusal);
        }
        // Less than some days would be no fair sample of the hours, or of the cards.
        episode.hurry_to(episode.sent + 4 * PAYMENTS_PER_DAY, hurried).await?;
        live.say("steady", "the warm-up is over");
        self.pay(episode, &live).await
    }

    fn announce(&self, env: &CommandEnv, address: &str, ttl: Duration) -> Result {
        let console = format!("http://{address}/ui");
        let text = format!(
            "\nThe console is at {console}\n\n\
             {} simulated payments a second are scored and decided, and each is kept for {} seconds.\n\
             Commands reach the cluster with `--addr {address}`. Ctrl-C stops it, and nothing is kept.",
            count(self.rate),
            count(ttl.as_secs()),
        );
        Ok(env.output.answer(&json!({ "console": console, "addr": address }), text)?)
    }

    /// Writes payments without end.
    async fn pay(&self, mut episode: Episode, live: &Live) -> Result {
        loop {
            let before = episode.sent;
            if let Some(refusal) =
                episode.run(Arrivals::PerSecond(self.rate.into()), Duration::from_secs(10)).await?
            {
                live.say("refused", refusal);
            }
            if episode.sent == before {
                episode.map.forget_idle(Duration::ZERO).await?;
                episode = Episode::new(&episode.map, self.seed);
            }
        }
    }
}

/// One run of the simulation: payments, and their late labels.
struct Episode {
    map: Map,
    stream: Stream,
    labels: Labels,
    sent: u64,
}

impl Episode {
    fn new(map: &Map, seed: u64) -> Self {
        let payments = || with_renewals(seed).take(EPISODE);
        Episode {
            map: map.clone(),
            stream: Stream::new(map.clone(), payments()),
            labels: Labels::new(payments()),
            sent: 0,
        }
    }

    /// Writes payments for some time, and then the labels that are due. Returns the first refusal.
    async fn run(&mut self, arrivals: Arrivals, time: Duration) -> Result<Option<Error>> {
        let phase = self.stream.run(arrivals, tokio::time::sleep(time)).await?;
        self.sent += phase.sent;
        Ok(phase.refusal.or(self.labels.report(&self.map, self.sent).await.err()))
    }

    /// Writes at a rate per second until at least `count` payments are sent.
    async fn hurry_to(&mut self, count: u64, rate: f64) -> Result {
        while self.sent < count {
            self.run(Arrivals::PerSecond(rate), Duration::from_millis(200)).await?;
        }
        Ok(())
    }
}
