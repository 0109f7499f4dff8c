//! Point-in-time retrieval: the features that many entities had at given times.

use std::time::Duration;

use embergrid_types::Result;

use super::{Map, OnProgress, channel, unary::is_broken};
use crate::wire::{Pairs, RetrievalPart, Retrieved, from_status, v1};

/// How often a request is sent if the node that computes it fails meanwhile.
const ATTEMPTS: usize = 3;
/// The pause between two of these attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The options of [`Map::retrieve_features`].
#[derive(Clone, Debug, Default)]
pub struct RetrieveOptions {
    /// The `entity` of the windows, such as `merchant`. The default is that of the rolling features.
    pub entity: Option<String>,
    /// The names of the features, in the order of the result. If it is empty, all of the entity.
    pub features: Vec<String>,
    /// Treats each event and label as known at its stated time, and not when it arrived.
    pub history: bool,
    /// Reports the progress while the node reads the map's archive, if it has one.
    pub on_progress: Option<OnProgress>,
}

impl Map {
    /// Computes the features that entities had at given times, from the stored rows. A pair sees the events
    /// and labels that the grid knew strictly before its time.
    ///
    /// Each call scans the map, so ask for many pairs at once. The result is held in memory. There is no time
    /// limit: to cancel the call, drop its future. Without pairs, it only describes the features.
    ///
    /// # Errors
    /// `invalid` if the map lacks the entity or a feature, a time is in the future, or the times precede the
    /// arrival of old rows that were not loaded as history; `denied` without `read`.
    ///
    /// # Examples
    /// ```no_run
    /// # use embergrid_client::{Pairs, RetrieveOptions, Timestamp};
    /// # async fn example(payments: embergrid_client::Map, time: Timestamp) -> embergrid_client::Result<()> {
    /// #[derive(serde::Deserialize)]
    /// struct Activity {
    ///     count_1h: Option<i64>,
    /// }
    ///
    /// let pairs = Pairs::from_iter([("card-1", time), ("card-2", time)]);
    /// let retrieved = payments.retrieve_features(pairs, &RetrieveOptions::default()).await?;
    /// let activities: Vec<Activity> = retrieved.decode()?;
    /// # Ok(()) }
    /// ```
    pub async fn retrieve_features(&self, pairs: Pairs, options: &RetrieveOptions) -> Result<Retrieved> {
        let template = v1::RetrieveFeaturesRequest {
            map: self.name(),
            expected: self.expected(),
            entity_name: options.entity.clone(),
            features: options.features.clone(),
            history: options.history,
            ..Default::default()
        };

        let (parts, mut retrieved) = pairs.into_parts(&template);
        for RetrievalPart { indices, request } in parts {
            for reply in self.retrieve_part(&request, options.on_progress.as_ref()).await? {
                retrieved.add(&indices, &reply)?;
            }
        }
        Ok(retrieved)
    }

    /// Collects all replies to one request.
    async fn retrieve_part(
        &self,
        request: &v1::RetrieveFeaturesRequest,
        on_progress: Option<&OnProgress>,
    ) -> Result<Vec<v1::RetrieveFeaturesReply>> {
        let mut attempts = 1;
        loop {
            let opening = self.client().call_idempotent(|channel| {
                let request = request.clone();
                async move { channel::grid(channel).retrieve_features(request).await }
            });
            let mut stream = opening.await?;

            let mut replies = Vec::new();
            let status = loop {
                match stream.message().await {
                    Ok(Some(reply)) => {
                        OnProgress::report(on_progress, reply.progress);
                        replies.push(reply);
                    }
                    Ok(None) => return Ok(replies),
                    Err(status) => break status,
                }
            };

            // The work may take longer than the client's timeout, so these attempts are counted instead.
            let is_broken = is_broken(&status);
            let error = from_status(status);
            if attempts == ATTEMPTS || !(is_broken || error.is_transient()) {
                return Err(error);
            }
            attempts += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }
}
