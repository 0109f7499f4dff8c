//! `embergrid demo --serve`: a cluster with a steady stream of payments, to be looked at in the console.

use std::{ops::Range, time::Duration};

use serde_json::json;

use super::{
    bundle,
    labels::{self, Labels},
    live::Live,
    nodes::Nodes,
    scale::Scale,
    stream::{Arrivals, Stream},
};
use crate::{
    build_kind::BuildKind,
    command_env::CommandEnv,
    failure::Result,
    figures::count,
    interrupt::Interrupt,
    payments::{
        Population,
        renewals::{LIFETIME_DAYS, with_renewals},
    },
};
use embergrid_api::admin::SetDriftReference;
use embergrid_base::types::Error;
use embergrid_client::{Client, Map};

/// The simulation starts again after this many times the payments that are kept: simulated time runs faster than real time, and
/// the grid refuses payments from the future. By then the first rows have expired.
const EPISODE_FACTOR: u64 = 5;
/// The factor by which payments come faster during the warm-up.
const WARM_UP_SPEED: f64 = 100.0;

/// The ids of the payments in the first week with full windows.
pub(super) fn reference_week(population: Population) -> Range<u64> {
    population.payments_in_days(LIFETIME_DAYS)..population.payments_in_days(LIFETIME_DAYS + 7)
}

/// The settings of a demo that keeps running.
pub(super) struct Serve {
    pub(super) nodes: u32,
    pub(super) port: u16,
    /// Payments per second.
    pub(super) rate: u32,
    pub(super) seed: u64,
    pub(super) scale: Scale,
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
        let ttl = Duration::from_secs((self.scale.kept_payments / u64::from(self.rate)).max(1));
        let map = bundle::deploy_for_analysts(&client, ttl).await?;
        bundle::shadow_stricter_rules(&client).await?;
        self.announce(env, nodes.first_address(), ttl)?;

        let mut episode = Episode::new(&map, self);
        match BuildKind::CURRENT {
            BuildKind::Release => self.warm_up(&mut episode, &client, &live).await?,
            // The few cards of a debug build differ so much from week to week that a reference would raise false alerts, and
            // warming up 4,000 cards would take half an hour.
            BuildKind::Debug => {
                live.say("debug build", "for drift and more cards, run `cargo run --release -- demo --serve`")
            }
        }
        self.pay(episode, &live).await
    }

    /// Writes the first weeks of payments quickly, and makes one of these weeks the reference for drift.
    async fn warm_up(&self, episode: &mut Episode, client: &Client, live: &Live) -> Result {
        live.say("warm-up", "the first weeks of payments come faster, to fill the windows of the cards");
        let population = self.scale.population;
        let week = reference_week(population);
        let rate = f64::from(self.rate) * WARM_UP_SPEED;
        episode.hurry_to(week.end + population.payments_in_days(labels::DELAY_DAYS), rate).await?;

        // A tenth of the payments is enough: those of one card are too alike.
        let condition = format!("id >= {} AND id < {} AND id % 10 = 0", week.start, week.end);
        let binding = bundle::BINDING_NAME.to_owned();
        if let Err(refusal) =
            client.call(SetDriftReference { binding, condition, ..Default::default() }).await
        {
            live.say("refused", refusal);
        }

        // Less than some days would be no fair sample of the hours, or of the cards.
        episode.hurry_to(episode.sent + population.payments_in_days(4), rate).await?;
        live.say("steady", "the warm-up is over");
        Ok(())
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
                episode = Episode::new(&episode.map, self);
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
    fn new(map: &Map, settings: &Serve) -> Self {
        let population = settings.scale.population;
        let length = EPISODE_FACTOR * settings.scale.kept_payments;
        let payments = || with_renewals(population, settings.seed).take(length as usize);
        Episode {
            map: map.clone(),
            stream: Stream::new(map.clone(), payments()),
            labels: Labels::new(population, payments()),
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
