//! Reads and forgets rolling features, and makes dry runs of puts.
//!
//! A *rolling feature* is an aggregate over the earlier events of an *entity*, such as the number of a card's
//! payments in the last hour. The grid computes it from the entity's *window state*, a stored summary of
//! those events. A map's *context* may add the windows of other entities, such as the merchant; each such
//! read is a *section*.

use std::time::Duration;

use bytes::Bytes;
use embergrid_base::row::{Kind, parse_entity};
use embergrid_types::{Key, Result, Timestamp};
use serde::Serialize;

use super::{IntoKey, Map, Row, channel};
use crate::wire::v1::{self, PutMode, forget_request::Entities, op::Verb};

impl Map {
    /// Reads the current rolling features of an entity, such as a card. These are the values that its next
    /// event would get.
    ///
    /// The returned row has the features and their time. It has no context or computed columns, and its other
    /// columns are null. An `unseen` feature is also null, because it needs an event to compare with. An
    /// entity without events has counts of 0.
    ///
    /// # Errors
    /// `invalid` if the map has no rolling features.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(payments: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// #[derive(serde::Deserialize)]
    /// struct Activity {
    ///     count_1h: i64,
    /// }
    ///
    /// let activity: Activity = payments.get_features("card-03459").await?.decode()?;
    /// println!("{} payments in the last hour", activity.count_1h);
    /// # Ok(()) }
    /// ```
    pub async fn get_features(&self, entity: impl ToString) -> Result<Row> {
        self.get_features_at(entity, None).await
    }

    /// Like [`get_features`](Self::get_features), for windows that end at the time `at`, or now if it is
    /// `None`.
    ///
    /// # Errors
    /// `invalid` if the live windows cannot tell the features at `at`, as when the entity has an event from
    /// then on. [`retrieve_features`](Self::retrieve_features) computes them for any time.
    pub async fn get_features_at(&self, entity: impl ToString, at: Option<Timestamp>) -> Result<Row> {
        self.read_features(None, entity.to_string(), at).await
    }

    /// Like [`get_features_at`](Self::get_features_at), for another entity, such as a merchant. It reads all
    /// context windows whose `entity` is `entity_name`. If the entity's type is bytes, give `value` in
    /// Base64. A feature is null until its backfill is done.
    ///
    /// # Errors
    /// `invalid` if the map has no windows of this entity, or `value` is not of the entity's type.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(payments: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// let merchant = payments.get_features_of("merchant", "m-4", None).await?;
    /// for (name, value) in merchant.columns()?.features() {
    ///     println!("{name} = {value}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn get_features_of(
        &self,
        entity_name: &str,
        value: impl ToString,
        at: Option<Timestamp>,
    ) -> Result<Row> {
        self.read_features(Some(entity_name), value.to_string(), at).await
    }

    async fn read_features(&self, entity: Option<&str>, value: String, at: Option<Timestamp>) -> Result<Row> {
        let op = v1::FeaturesOp { at_ms: at.map(|at| at.0), entity: entity.map(str::to_owned) };
        let mut description = self.description();
        if description.entity(entity).is_none() {
            description = self.refresh().await?;
        }

        let value = match (entity, description.entity(entity)) {
            (Some(name), Some(known)) if known.is_bytes => parse_entity(name, Kind::Bytes, &value)?,
            _ => value.into(),
        };
        let row = self.call_for_row(Key::of_entity(&value)?, Verb::Features(op)).await?;

        // The reply may have brought a newer description, with more features.
        row.retain_features(
            self.description().entity(entity).map(|known| &*known.features).unwrap_or_default(),
        )
    }

    /// Deletes an entity's window state on every replica, so its rolling features start again from zero. Its
    /// rows stay. Returns whether the entity had any window state.
    ///
    /// The entity's values stay in the windows of other entities. To erase a person, call `StartErasure`.
    ///
    /// # Errors
    /// `invalid` if the map has no rolling features.
    pub async fn forget(&self, entity: impl ToString) -> Result<bool> {
        Ok(self.forget_entities(None, Entities::Entity(entity.to_string())).await? > 0)
    }

    /// [Forgets](Self::forget) another entity, such as a merchant, in all context windows whose `entity` is
    /// `entity_name`. An event that is still in flight starts a new window state. Returns whether the entity
    /// had any window state.
    ///
    /// # Errors
    /// `invalid` if the map has no windows of such an entity, or `value` is not of its type.
    pub async fn forget_of(&self, entity_name: &str, value: impl ToString) -> Result<bool> {
        Ok(self.forget_entities(Some(entity_name), Entities::Entity(value.to_string())).await? > 0)
    }

    /// [Forgets](Self::forget) all entities whose newest event is at least `idle` old, including the entities
    /// of context windows. Returns their number. After an error, only some may be forgotten, so call it
    /// again.
    pub async fn forget_idle(&self, idle: Duration) -> Result<u64> {
        self.forget_entities(None, Entities::IdleMs(idle.as_millis().try_into().unwrap_or(u64::MAX))).await
    }

    async fn forget_entities(&self, entity_name: Option<&str>, entities: Entities) -> Result<u64> {
        self.check_no_idempotency_key()?;
        let request = v1::ForgetRequest {
            map: self.name(),
            expected: self.expected(),
            entities: Some(entities),
            entity_name: entity_name.map(str::to_owned),
        };

        let reply = self.client().call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::grid(channel).forget(request).await }
        });
        Ok(reply.await?.forgotten)
    }

    /// Returns the row with the rolling features and the scores that a put would give it. Nothing is stored
    /// or counted. The models always run, even if a stored row has the same inputs.
    ///
    /// # Errors
    /// The errors of a put. The call also fails if a model rejects the row.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// let row = customers.predict(17, &serde_json::json!({ "tenure_months": 3 })).await?;
    /// println!("{:?}", row.columns()?);
    /// # Ok(()) }
    /// ```
    pub async fn predict<T: Serialize + ?Sized>(&self, key: impl IntoKey, value: &T) -> Result<Row> {
        let key = key.into_key()?;
        self.send_packed(value, |packed| self.predict_raw(&key, packed)).await
    }

    /// As [`predict`](Self::predict), for a packed row.
    pub async fn predict_raw(&self, key: impl IntoKey, value: Bytes) -> Result<Row> {
        self.call_for_row(
            key,
            Verb::Put(v1::PutOp { value, mode: PutMode::DryRun.into(), ..Default::default() }),
        )
        .await
    }
}
