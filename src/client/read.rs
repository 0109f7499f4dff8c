//! The reads of a map. `get` and its variants are operations of the client's session, which sends each to the
//! node that owns its key. `size` and `query` concern all partitions, and are gRPC calls to any one node.

use std::{collections::VecDeque, fmt, sync::Arc};

use bytes::Bytes;
use embergrid_base::row::KeySearch;
use embergrid_types::{Error, Key, Result};
use serde::de::DeserializeOwned;
use tonic::Streaming;

use super::{IntoKey, Map, Sql, channel, map, requirements::Requirements, row::Row};
use crate::wire::{
    encode_parameters, from_status,
    v1::{self, op::Verb, reply},
};

const ROW: Verb = Verb::Get(v1::GetOp { only_version: false });
const VERSION: Verb = Verb::Get(v1::GetOp { only_version: true });

impl Map {
    /// Reads a row into a struct; `None` if there is no row.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// // Any subset of the columns, scores included.
    /// #[derive(serde::Deserialize)]
    /// struct Risk {
    ///     churn: Option<f32>,
    /// }
    ///
    /// let risk: Option<Risk> = customers.get(17).await?;
    /// println!("{:?}", risk.and_then(|risk| risk.churn));
    /// # Ok(()) }
    /// ```
    pub async fn get<T: DeserializeOwned>(&self, key: impl IntoKey) -> Result<Option<T>> {
        self.get_raw(key).await?.map(|row| row.decode()).transpose()
    }

    /// Reads a row, or a plain map's bytes, with its version and the lineage of its scores. Returns `None` if
    /// there is no row.
    pub async fn get_raw(&self, key: impl IntoKey) -> Result<Option<Row>> {
        let stored = stored(self.call(key, ROW).await?)?;
        self.optional_row(stored).await
    }

    /// Reads rows into structs, in the order of the keys; `None` where there is no row.
    pub async fn get_all<T: DeserializeOwned, K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<T>>> {
        let rows = self.get_all_raw(keys).await?;
        rows.into_iter().map(|row| row?.map(|row| row.decode()).transpose()).collect()
    }

    /// Reads rows in one batch; each has its own result.
    pub async fn get_all_raw<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Result<Option<Row>>>> {
        let ops = self.encode(keys.into_iter().map(|key| (key, ROW)))?;
        let answers = self.call_all(ops).await;
        let rows: Vec<Result<Option<v1::Stored>>> =
            answers.into_iter().map(|answer| answer.and_then(stored)).collect();
        let decode = self.row_decoder(Requirements::of_rows(rows.iter().flatten().flatten())).await;
        Ok(rows.into_iter().map(|row| row?.map(&decode).transpose()).collect())
    }

    /// Whether the key has a row.
    pub async fn contains_key(&self, key: impl IntoKey) -> Result<bool> {
        Ok(stored(self.call(key, VERSION).await?)?.is_some())
    }

    /// The number of rows.
    pub async fn size(&self) -> Result<u64> {
        self.count(None).await
    }

    /// Counts the rows that have no score from a binding. These rows were stored before the binding existed,
    /// were rejected by the model, or were scored by an earlier definition of the binding.
    pub async fn unscored(&self, binding: &str) -> Result<u64> {
        self.count(Some(binding.to_owned())).await
    }

    async fn count(&self, without_score: Option<String>) -> Result<u64> {
        let request = v1::SizeRequest { map: self.name(), without_score, expected: self.expected() };
        let counted = self.client().call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::grid(channel).size(request).await }
        });
        Ok(counted.await?.size)
    }

    /// The rows that satisfy a predicate such as `amount > :min AND country = :country`; an empty predicate
    /// selects all rows.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// use embergrid_client::Sql;
    ///
    /// let at_risk =
    ///     Sql::new("churn > :risk AND tenure_months < :months").bind("risk", 0.8).bind("months", 12);
    /// let mut rows = customers.query(at_risk, Some(100)).await?;
    /// while let Some((key, row)) = rows.next().await? {
    ///     println!("{key}: {:?}", row.columns()?);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn query(&self, predicate: impl Into<Sql>, limit: Option<u64>) -> Result<Rows> {
        self.select(predicate.into(), limit, v1::QueryRequest::default()).await
    }

    /// Like [`query`](Self::query), for the whole history of a map with an archive: all its events, with
    /// their latest labels, in no order. The node computes the features that archived rows lack, so it may
    /// read the whole archive before the first row arrives. [`Rows::on_progress`] shows how far it has come.
    ///
    /// # Errors
    /// `invalid` if the map has no archive, or a file of it is damaged or missing.
    pub async fn query_archive(&self, predicate: impl Into<Sql>, options: &ArchiveOptions) -> Result<Rows> {
        let request = v1::QueryRequest { archive: true, recompute: options.recompute, ..Default::default() };
        self.select(predicate.into(), options.limit, request).await
    }

    /// Starts a query that has the other options of `request`.
    async fn select(&self, predicate: Sql, limit: Option<u64>, request: v1::QueryRequest) -> Result<Rows> {
        let request = v1::QueryRequest {
            map: self.name(),
            r#where: predicate.text,
            parameters: encode_parameters(&predicate.parameters)?,
            // In the protocol, 0 is no limit. The node is asked even for no rows, so that it checks the
            // predicate.
            limit: limit.map_or(0, |limit| limit.max(1)),
            packed: true,
            ..request
        };

        let replies = self.open_query(request).await?;
        let replies = (limit != Some(0)).then_some(replies);
        Ok(Rows { map: self.clone(), replies, ready: VecDeque::new(), on_progress: None })
    }

    /// Selects the rows that are about to be removed.
    pub(super) async fn query_for_removal(&self, predicate: Sql) -> Result<Rows> {
        let request = v1::QueryRequest {
            map: self.name(),
            r#where: predicate.text,
            parameters: encode_parameters(&predicate.parameters)?,
            packed: true,
            for_removal: true,
            ..Default::default()
        };
        Ok(Rows {
            map: self.clone(),
            replies: Some(self.open_query(request).await?),
            ready: VecDeque::new(),
            on_progress: None,
        })
    }

    /// Offers a search the key of every row in memory, and then the archived keys with the ids that it still
    /// lacks.
    pub(super) async fn find_keys(&self, search: &mut KeySearch) -> Result<()> {
        let request = v1::QueryRequest { map: self.name(), only_keys: true, ..Default::default() };
        self.offer_keys(request.clone(), search).await?;

        if self.description().has_archive {
            for ids in search.absent().chunks(KeySearch::MAX_ARCHIVED) {
                let packed = |id: &Key| {
                    let payload = v1::key::Payload::Packed(Bytes::copy_from_slice(id.packed()));
                    v1::Key { payload: Some(payload), affinity: None }
                };
                let archived_ids = ids.iter().map(packed).collect();
                self.offer_keys(v1::QueryRequest { archived_ids, ..request.clone() }, search).await?;
            }
        }
        Ok(())
    }

    async fn offer_keys(&self, request: v1::QueryRequest, search: &mut KeySearch) -> Result<()> {
        let mut replies = self.open_query(request).await?;
        while let Some(reply) = replies.message().await.map_err(from_status)? {
            for row in reply.rows {
                search.offer(map::key(row.key)?)?;
            }
        }
        Ok(())
    }

    async fn open_query(&self, request: v1::QueryRequest) -> Result<Streaming<v1::QueryReply>> {
        let request = v1::QueryRequest { expected: self.expected(), ..request };
        let asked = self.client().call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::grid(channel).query(request).await }
        });
        asked.await
    }
}

/// The options of [`Map::query_archive`].
#[derive(Clone, Debug, Default)]
pub struct ArchiveOptions {
    /// The maximum number of rows.
    pub limit: Option<u64>,
    /// Computes all windows again, by event time, in place of the values that the rows were served.
    pub recompute: bool,
}

/// A function that is called while a node reads an archive: with the number of rows that it has read, and
/// about how many it reads in all.
#[derive(Clone)]
pub struct OnProgress(Arc<dyn Fn(u64, u64) + Send + Sync>);

impl OnProgress {
    /// Wraps the function.
    pub fn new(function: impl Fn(u64, u64) + Send + Sync + 'static) -> Self {
        OnProgress(Arc::new(function))
    }

    /// Calls the function, if there is one, with the progress in a reply, if that has any.
    pub(super) fn report(function: Option<&Self>, progress: Option<v1::ArchiveProgress>) {
        if let (Some(OnProgress(function)), Some(progress)) = (function, progress) {
            function(progress.read, progress.total);
        }
    }
}

impl fmt::Debug for OnProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnProgress")
    }
}

/// The rows of a query, as they arrive.
#[derive(Debug)]
pub struct Rows {
    map: Map,
    /// `None` for a limit of 0.
    replies: Option<Streaming<v1::QueryReply>>,
    ready: VecDeque<v1::KeyedRow>,
    on_progress: Option<OnProgress>,
}

impl Rows {
    /// Reports the progress of a query that reads an archive, from within [`next`](Self::next).
    pub fn on_progress(self, on_progress: OnProgress) -> Self {
        Rows { on_progress: Some(on_progress), ..self }
    }

    /// The next row; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<(Key, Row)>> {
        loop {
            if let Some(next) = self.ready.pop_front() {
                let Some(v1::keyed_row::Row::Stored(stored)) = next.row else {
                    return Err(Error::internal("the node sent a row in a form that was not asked for"));
                };
                return Ok(Some((map::key(next.key)?, self.map.row(stored).await?)));
            }

            let Some(replies) = &mut self.replies else { return Ok(None) };
            match replies.message().await.map_err(from_status)? {
                Some(reply) => {
                    OnProgress::report(self.on_progress.as_ref(), reply.progress);
                    self.ready = reply.rows.into();
                }
                None => return Ok(None),
            }
        }
    }

    /// Collects the remaining rows.
    pub async fn all(mut self) -> Result<Vec<(Key, Row)>> {
        let mut rows = Vec::new();
        while let Some(row) = self.next().await? {
            rows.push(row);
        }
        Ok(rows)
    }
}

/// The row in the answer to a `get`; `None` if the key has none.
fn stored(answer: reply::Answer) -> Result<Option<v1::Stored>> {
    match answer {
        reply::Answer::Stored(stored) => Ok(Some(stored)),
        reply::Answer::Absent(_) => Ok(None),
        _ => Err(Error::internal("the node answered a read as a write")),
    }
}
