//! `embergrid demo --serve`: a cluster with a steady stream of payments, to be looked at in the console.

use std::time::Duration;

use serde_json::json;

use super::{
    bundle,
    live::Live,
    nodes::Nodes,
    stream::{Arrivals, MAX_PAYMENTS, Stream},
};
use crate::{command_env::CommandEnv, failure::Result, figures::count, interrupt::Interrupt};
use embergrid_api::admin::SetDriftReference;
use embergrid_client::{Client, Map};
use embergrid_core::drift;

/// The number of payments that stay in memory at the steady rate. Older ones expire.
const KEPT_PAYMENTS: u64 = 200_000;
/// The duration of the first phase, which fills the windows of the cards.
const WARM_UP: Duration = Duration::from_secs(3);
/// The most payments of that phase, in a second.
const WARM_UP_RATE: f64 = 20_000.0;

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
        let map = bundle::deploy(&client, Some(ttl)).await?;
        live.say("warm-up", "some days of payments, to fill the windows of the cards");
        let stream = Stream::new(map.clone(), self.seed);
        while stream.acknowledged.count() < drift::MIN_ROWS as u64 {
            let phase = stream.run(Arrivals::PerSecond(WARM_UP_RATE), tokio::time::sleep(WARM_UP)).await?;
            phase.refusal.map_or(Ok(()), Err)?;
        }
        let (binding, condition) = (bundle::BINDING_NAME.to_owned(), "true".to_owned());
        client.call(SetDriftReference { binding, condition, ..Default::default() }).await?;
        bundle::shadow_stricter_rules(&client).await?;
        self.announce(env, nodes.first_address(), ttl)?;
        self.pay(&map, stream, &live).await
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

    /// Writes payments without end. Simulated time runs faster than real time, and the grid refuses payments from the future, so the
    /// simulation starts again after [`MAX_PAYMENTS`]. By then its first rows have expired.
    async fn pay(&self, map: &Map, mut stream: Stream, live: &Live) -> Result {
        const _: () = assert!(MAX_PAYMENTS >= 2 * KEPT_PAYMENTS);
        const PHASE: Duration = Duration::from_secs(10);
        loop {
            let phase = stream.run(Arrivals::PerSecond(self.rate.into()), tokio::time::sleep(PHASE)).await?;
            if let Some(refusal) = phase.refusal {
                live.say("refused", refusal);
            }
            if phase.sent == 0 {
                map.forget_idle(Duration::ZERO).await?;
                stream = Stream::new(map.clone(), self.seed);
            }
        }
    }
}
