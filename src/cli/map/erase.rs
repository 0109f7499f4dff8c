//! `embergrid map erase`: confirms, starts and follows the job that removes all data of an entity, such as a
//! card holder.
//!
//! Unlike `map remove`, it also reaches the windows (the summaries of recent events behind rolling features),
//! the values copied into other rows, and the nodes' logs.

use std::collections::BTreeMap;

use clap::Args;
use embergrid_api::admin::StartErasure;
use embergrid_client::Map;
use embergrid_types::{Error, counted};

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result, interrupt::Interrupt, job};

/// Erase a person's data from a map, for example for a GDPR request.
///
/// The command removes the entity's rows, its rolling features, and its values that were copied into other
/// rows. It waits until the data has left every node's disk, which takes at least `storage.purge_grace_s`.
/// Then it lists the copies that you must erase yourself.
///
/// A sink or subscriber of any map misses changes if it lags by more than `storage.purge_grace_s`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map erase payments card-17")]
pub(super) struct Erase {
    /// The map's name.
    map: String,
    /// Up to 1,000 entities to erase, such as card ids.
    #[arg(required = true, allow_negative_numbers = true, value_name = "VALUE")]
    values: Vec<String>,
    /// The kind of entity, such as `merchant`, or the key of a lookup. In a map without rolling features,
    /// name a column [default: the affinity column, or else the key].
    #[arg(long, value_name = "ENTITY")]
    entity: Option<String>,
    /// Also erase an entity of another kind and all its rows, such as `email=ida@example.org`. Can be
    /// repeated.
    #[arg(long, value_name = "ENTITY=VALUE", value_parser = parse_entity)]
    also: Vec<(String, String)>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Start the job and return without waiting for it.
    #[arg(long)]
    detach: bool,
}

fn parse_entity(text: &str) -> embergrid_types::Result<(String, String)> {
    let (entity, value) = text.split_once('=').ok_or_else(|| Error::invalid("expected ENTITY=VALUE"))?;
    Ok((entity.to_owned(), value.to_owned()))
}

impl Erase {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        let map = client.map(&self.map).await?.description();

        let values = counted((self.values.len() + self.also.len()) as u64, "value");
        let mut loss = format!(
            "this erases all rows and windows of {values} in the map {}, and purges the log of all maps, \
             so paused sinks lose changes (an overrun)",
            self.map
        );
        // Warn if the person is named only by another entity, such as an email, and not by the map's own
        // affinity column, such as the card.
        let own = map.schema.as_ref().and_then(|schema| Some(&schema.columns()[schema.affinity()?].name));
        if map.event_time.is_some()
            && let Some(own) = own
            && let Some(entity) = &self.entity
            && entity != own
            && self.also.iter().all(|(other, _)| other != own)
        {
            loss += &format!(
                " (some values can be traced only by `{own}`: look it up while the rows exist, and add \
                 `--also {own}=VALUE`)"
            );
        }
        confirm(env.output, self.yes, &loss)?;

        let mut also = BTreeMap::<_, Vec<_>>::new();
        for (entity, value) in self.also {
            also.entry(entity).or_default().push(value);
        }
        let interrupt = Interrupt::listen()?;
        // These ids identify the map that the user has confirmed, in case its name means another one by now.
        let expected = Some((map.cluster, map.id.0));
        let started = client
            .call(StartErasure { map: self.map, values: self.values, entity: self.entity, also, expected })
            .await?;
        job::watch(env, client, started, (!self.detach).then_some(interrupt)).await
    }
}

/// Tells a user who removes rows or forgets an entity that the windows of other entities keep their values.
pub(super) fn note_other_windows(env: &CommandEnv, map: &Map) {
    let description = map.description();
    let entities = Vec::from_iter(description.context_entities()).join("`, `");
    if !entities.is_empty() {
        env.output.note(format_args!(
            "the windows of `{entities}` may still hold values of the rows, and copy them into new ones; to \
             erase a person, run `embergrid map erase`"
        ));
    }
}
