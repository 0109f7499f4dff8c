//! The writes of a map: `put` and its conditional variants, `remove`, `set_ttl` and `execute_on_key`.
//!
//! Each method builds operations, sends them over the client's session, and decodes the answers. The answer
//! to a put includes the row's *scores*: the outputs of the models that *bindings* tie to the map. Methods
//! that end in `_raw` take packed bytes; the others pack a serde value by the map's schema.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use embergrid_api::resource::decision::FALLBACK_SUFFIX;
use embergrid_base::row::{Scalar, write_warnings};
use embergrid_types::{Class, Error, Key, Result, RowVersion};
use serde::Serialize;

use super::{
    Description, IntoKey, Map, Sql,
    calls::Answer,
    map,
    put_options::{Condition, PutOptions, ttl_ms},
    requirements::Requirements,
    row::Row,
    score::{Score, Unscored},
};
use crate::wire::{
    encode_parameters,
    v1::{self, PutMode, op::Verb, reply},
};

/// The result of removing one row.
#[derive(Clone, Debug)]
pub struct Removed {
    /// Whether there was a row.
    pub applied: bool,
    /// The removed row, if the user has the grant `read`.
    pub old: Option<Row>,
}

/// The result of a put.
#[derive(Clone, Debug)]
pub struct Put {
    /// Whether the row was stored; false if the put's condition was not met.
    pub applied: bool,
    /// The row's version: the new one or, if nothing was stored, the current one.
    pub version: RowVersion,
    /// The previous row, if it was requested.
    pub old: Option<Row>,
    /// Whether `old` was left out. This can happen when you repeat a write with an idempotency key. The saved
    /// result does not keep a previous row that was larger than 1 KiB, or that was purged after an erasure.
    pub old_omitted: bool,
    /// The row's scores. If the write changes none of a binding's inputs, the row keeps its previous scores.
    pub scores: Vec<Score>,
    /// The reason for each null score.
    pub unscored: Vec<Unscored>,
    /// Whether the event arrived too late to get rolling features, and is stored with null features. If the
    /// map has a `count` or a `sum` feature, writing the same event again also reports this.
    pub too_late: bool,
    /// Whether this event was already stored in an event map. The event keeps its features, scores and
    /// decisions, and is not counted again.
    pub overwrote: bool,
    /// Whether the row was processed before an earlier row of its batch, for example during a failover. Its
    /// features of other entities may then not count that earlier row.
    pub unordered: bool,
    /// Whether an update is not applied yet, but queued until its row has been recalled from the archive.
    pub queued: bool,
    /// The corrected columns whose old values were already counted in a window. The live windows keep the old
    /// values until you rebuild them. Empty without the grant `read`.
    pub uncounted: Vec<String>,
    /// The columns that were not changed, because the write conflicts with the row's stored labels or is
    /// older than they are. Empty without the grant `read`.
    pub ignored: Vec<String>,
    /// Whether a read from another entity or map failed, so that its context columns are null. The column
    /// `__context` names the failed reads. A later write that keeps the row's context also reports this.
    pub missed: bool,
    /// The outcomes and rules of the row's decisions, as pairs of column name and value.
    pub decisions: Vec<(String, String)>,
}

impl Put {
    /// A message for each column in [`uncounted`](Self::uncounted) and [`ignored`](Self::ignored), with its
    /// cause and remedy.
    pub fn warnings(&self) -> impl Iterator<Item = String> + '_ {
        write_warnings(&self.uncounted, &self.ignored)
    }

    /// The value of a score column.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(put: embergrid_client::Put) -> embergrid_client::Result<()> {
    /// match put.score("fraud").and_then(|score| score.as_f32()) {
    ///     Some(fraud) if fraud > 0.9 => println!("decline"),
    ///     Some(_) => println!("approve"),
    ///     None => println!("not scored: {:?}", put.unscored),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn score(&self, column: &str) -> Option<Scalar<'_>> {
        let score = self.scores.iter().find_map(|score| score.value(column));
        score.or_else(|| self.decision(column).map(Scalar::Str))
    }

    /// The value of a decision's outcome column or rule column.
    ///
    /// The value is `None` for a row that was loaded as history. The rule is also `None` without the grant
    /// `read`.
    ///
    /// # Examples
    /// ```no_run
    /// # fn example(put: embergrid_client::Put) {
    /// if put.decision("decision") != Some("approve") {
    ///     println!("stopped by {:?}", put.decision("rule"));
    /// }
    /// # }
    /// ```
    pub fn decision(&self, column: &str) -> Option<&str> {
        self.decisions.iter().find(|(name, _)| name == column).map(|(_, value)| value.as_str())
    }

    /// Whether a decision used its binding's `fallback` outcome. This works only if the decision has a
    /// `rule_column` and you have the grant `read`.
    pub fn has_fallback(&self) -> bool {
        self.decisions.iter().any(|(_, value)| value.ends_with(FALLBACK_SUFFIX))
    }

    /// Whether the row has scores, and none of them is missing.
    pub fn is_scored(&self) -> bool {
        !self.scores.is_empty() && self.unscored.is_empty()
    }
}

impl Map {
    /// Stores a row. Returns its scores and the previous row.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// #[derive(serde::Serialize)]
    /// struct Customer {
    ///     tenure_months: i32,
    ///     monthly_charges: f64,
    /// }
    ///
    /// let put = customers.put(17, &Customer { tenure_months: 3, monthly_charges: 89.5 }).await?;
    /// println!("version {:?}, churn {:?}", put.version, put.score("churn"));
    /// # Ok(()) }
    /// ```
    pub async fn put<T: Serialize + ?Sized>(&self, key: impl IntoKey, value: &T) -> Result<Put> {
        self.put_packing(key, value, v1::PutOp { want_old: true, ..Default::default() }).await
    }

    /// Stores a row. Returns its scores.
    pub async fn set<T: Serialize + ?Sized>(&self, key: impl IntoKey, value: &T) -> Result<Put> {
        self.put_packing(key, value, v1::PutOp::default()).await
    }

    /// Stores a row under a condition, or with a time to live. Returns its scores.
    ///
    /// This is the usual conditional write. If you also need the previous row, use
    /// [`put_if_absent`](Self::put_if_absent), [`replace`](Self::replace) or
    /// [`replace_if`](Self::replace_if).
    ///
    /// # Errors
    /// `conflict` if the condition is not met, or the write changes a stored event, of which only the labels
    /// may change.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(stock: embergrid_client::Map, read: embergrid_client::Row)
    /// # -> embergrid_client::Result<()> {
    /// use embergrid_client::Condition;
    ///
    /// stock
    ///     .set_with("lamp", &serde_json::json!({ "n": 9 }), Condition::Version(read.version).into())
    ///     .await?;
    /// # Ok(()) }
    /// ```
    pub async fn set_with<T: Serialize + ?Sized>(
        &self,
        key: impl IntoKey,
        value: &T,
        options: PutOptions,
    ) -> Result<Put> {
        let key = key.into_key()?;
        self.send_packed(value, |value| self.set_raw_with(&key, value, options)).await
    }

    /// Get-or-insert: stores a row if the key has none. Otherwise [`Put::applied`] is false, and [`Put::old`]
    /// is the existing row. If you do not need that row, use [`set_with`](Self::set_with), which fails as
    /// `conflict`.
    pub async fn put_if_absent<T: Serialize + ?Sized>(&self, key: impl IntoKey, value: &T) -> Result<Put> {
        self.put_packing(key, value, conditional(Condition::Absent)).await
    }

    /// Swap: stores a row if the key has one, and returns the previous row in [`Put::old`]. Otherwise
    /// [`Put::applied`] is false. If you do not need the previous row, use [`set_with`](Self::set_with),
    /// which fails as `conflict`.
    pub async fn replace<T: Serialize + ?Sized>(&self, key: impl IntoKey, value: &T) -> Result<Put> {
        self.put_packing(key, value, conditional(Condition::Present)).await
    }

    /// Stores a row if the current one has this version (compare-and-set), and otherwise fails as `conflict`.
    /// Unlike [`set_with`](Self::set_with), it returns the previous row.
    pub async fn replace_if<T: Serialize + ?Sized>(
        &self,
        key: impl IntoKey,
        version: RowVersion,
        value: &T,
    ) -> Result<Put> {
        self.put_packing(key, value, conditional(Condition::Version(version))).await
    }

    /// Stores a packed row, or a plain map's bytes. Returns the scores and the previous value. See
    /// [`pack`](Self::pack).
    pub async fn put_raw(&self, key: impl IntoKey, value: Bytes) -> Result<Put> {
        self.put_op(key, v1::PutOp { value, want_old: true, ..Default::default() }).await
    }

    /// Stores a packed row, or a plain map's bytes. Returns the scores.
    pub async fn set_raw(&self, key: impl IntoKey, value: Bytes) -> Result<Put> {
        self.put_op(key, v1::PutOp { value, ..Default::default() }).await
    }

    /// Stores a packed row, or a plain map's bytes, as [`set_with`](Self::set_with) does.
    pub async fn set_raw_with(&self, key: impl IntoKey, value: Bytes, options: PutOptions) -> Result<Put> {
        let key = key.into_key()?;
        let put = self.put_op(&key, v1::PutOp { value, ..options.op() }).await?;
        self.require_applied(&key, put)
    }

    /// Like [`set_raw_with`](Self::set_raw_with), for a batch of rows. Each row has its own options and its
    /// own result.
    pub async fn set_all_raw_with(&self, entries: &[(Key, Bytes, PutOptions)]) -> Result<Vec<Result<Put>>> {
        let ops = self.encode(entries.iter().map(|(key, value, options)| {
            (key, Verb::Put(v1::PutOp { value: value.clone(), ..options.op() }))
        }))?;
        let puts = entries.iter().zip(self.put_answers(self.call_all(ops).await).await);
        Ok(puts.map(|((key, ..), put)| self.require_applied(key, put?)).collect())
    }

    /// Turns an unmet condition into a conflict.
    fn require_applied(&self, key: &Key, put: Put) -> Result<Put> {
        match (put.applied, put.version) {
            (true, _) => Ok(put),
            (false, RowVersion(0)) => {
                Err(Error::conflict(format!("the map `{}` has no row {key}", self.name())))
            }
            (false, version) => Err(Error::conflict(format!("the row {key} exists, in version {version}"))),
        }
    }

    /// Like [`set_raw`](Self::set_raw), but scores the row even if the write changes no input of a binding.
    pub async fn rescore_raw(&self, key: impl IntoKey, value: Bytes) -> Result<Put> {
        self.put_op(key, v1::PutOp { value, mode: PutMode::Rescore.into(), ..Default::default() }).await
    }

    /// Like [`rescore_raw`](Self::rescore_raw), for a batch of rows. Each row has its own result.
    pub async fn rescore_all_raw<K: IntoKey>(
        &self,
        entries: impl IntoIterator<Item = (K, Bytes)>,
    ) -> Result<Vec<Result<Put>>> {
        self.put_all_as(PutMode::Rescore, entries).await
    }

    pub(super) async fn put_all_as<K: IntoKey>(
        &self,
        mode: PutMode,
        entries: impl IntoIterator<Item = (K, Bytes)>,
    ) -> Result<Vec<Result<Put>>> {
        let put = |value| Verb::Put(v1::PutOp { value, mode: mode.into(), ..Default::default() });
        let ops = self.encode(entries.into_iter().map(|(key, value)| (key, put(value))))?;
        Ok(self.put_answers(self.call_all(ops).await).await)
    }

    pub(super) async fn put_answers(&self, answers: Vec<Answer>) -> Vec<Result<Put>> {
        let written = Vec::from_iter(answers.into_iter().map(|answer| answer.and_then(self::written)));
        let required = Requirements::of_writes(written.iter().flatten());
        let description = self.description_for(required).await;
        written.into_iter().map(|written| self::put(&description, written?)).collect()
    }

    /// Removes a row.
    pub async fn remove(&self, key: impl IntoKey) -> Result<Removed> {
        self.remove_op(key, None).await
    }

    /// Removes a row if it has this version, and otherwise fails as `conflict`.
    pub async fn remove_if(&self, key: impl IntoKey, version: RowVersion) -> Result<Removed> {
        self.remove_op(key, Some(version.0)).await
    }

    async fn remove_op(&self, key: impl IntoKey, expected_version: Option<u64>) -> Result<Removed> {
        let remove = v1::RemoveOp { expected_version, want_old: true, ..Default::default() };
        let written = written(self.call(key, Verb::Remove(remove)).await?)?;
        Ok(Removed { applied: !written.skipped, old: self.optional_row(written.old.map(|old| *old)).await? })
    }

    /// Removes rows in one batch. Each key has its own result: whether it had a row.
    pub async fn remove_all<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Result<bool>>> {
        let ops = self.encode(keys.into_iter().map(|key| (key, Verb::Remove(v1::RemoveOp::default()))))?;
        Ok(self.call_all(ops).await.into_iter().map(|answer| Ok(!written(answer?)?.skipped)).collect())
    }

    /// Sets the TTL of a row, and returns whether the row exists. `None` removes the TTL, even if the map has
    /// a default TTL.
    pub async fn set_ttl(&self, key: impl IntoKey, ttl: Option<Duration>) -> Result<bool> {
        let op = v1::TtlOp { ttl_ms: ttl_ms(ttl) };
        Ok(!written(self.call(key, Verb::SetTtl(op)).await?)?.skipped)
    }

    /// Runs a SQL update such as `SET balance = balance + :amount` on a row, atomically. Returns the new row.
    ///
    /// # Errors
    /// `queued` if the row is in the map's archive, and the update reads no column. It is then applied later.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// use embergrid_client::Sql;
    ///
    /// let update = Sql::new("SET tenure_months = tenure_months + :months").bind("months", 3);
    /// let row = customers.execute_on_key(17, update).await?;
    /// println!("{:?}", row.columns()?);
    /// # Ok(()) }
    /// ```
    pub async fn execute_on_key(&self, key: impl IntoKey, update: impl Into<Sql>) -> Result<Row> {
        self.call_for_row(key, execute(update.into())?).await
    }

    /// Runs an update on many rows in one batch. Each update is atomic and has its own result. A key without
    /// a row fails with `not_found`.
    pub async fn execute_on_keys<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        update: impl Into<Sql>,
    ) -> Result<Vec<Result<Row>>> {
        let verb = execute(update.into())?;
        let ops = self.encode(keys.into_iter().map(|key| (key, verb.clone())))?;
        let rows = Vec::from_iter(self.call_all(ops).await.into_iter().map(new_row));
        let decode = self.row_decoder(Requirements::of_rows(rows.iter().flatten().map(|(row, _)| row))).await;
        let updated = |(row, rest)| decode(row).map(|row| row.with_warnings(rest));
        Ok(rows.into_iter().map(|row| row.and_then(&updated)).collect())
    }

    /// Sends an operation whose answer has a row that the primary has computed.
    pub(super) async fn call_for_row(&self, key: impl IntoKey, verb: Verb) -> Result<Row> {
        let (row, rest) = new_row(self.call(key, verb).await)?;
        Ok(self.row(row).await?.with_warnings(rest))
    }

    /// Packs and stores a row.
    async fn put_packing<T: Serialize + ?Sized>(
        &self,
        key: impl IntoKey,
        value: &T,
        put: v1::PutOp,
    ) -> Result<Put> {
        let key = key.into_key()?;
        self.send_packed(value, |value| self.put_op(&key, v1::PutOp { value, ..put.clone() })).await
    }

    /// Packs a row and sends it. If it is rejected and the map's schema has changed meanwhile, tries once
    /// more with the new one.
    pub(super) async fn send_packed<T: Serialize + ?Sized, R, F: Future<Output = Result<R>>>(
        &self,
        value: &T,
        send: impl Fn(Bytes) -> F,
    ) -> Result<R> {
        let before = self.description().schema_id();
        let rejection = match async { send(self.pack(value)?).await }.await {
            Err(rejection) if matches!(rejection.class, Class::Invalid | Class::Outdated) => rejection,
            done => return done,
        };

        if !self.refresh().await.is_ok_and(|present| present.schema_id() != before) {
            return Err(rejection);
        }
        send(self.pack(value)?).await
    }

    async fn put_op(&self, key: impl IntoKey, put: v1::PutOp) -> Result<Put> {
        let answer = self.call(key, Verb::Put(put)).await;
        self.put_answer(answer).await
    }

    pub(super) async fn put_answer(&self, answer: Answer) -> Result<Put> {
        let written = written(answer?)?;
        let description = self.description_for(Requirements::of_writes([&written])).await;
        put(&description, written)
    }
}

/// Decodes the result of a write. Most writes need no description for it.
fn put(description: &Result<Arc<Description>>, written: v1::Written) -> Result<Put> {
    let mut put = Put {
        applied: !written.skipped,
        version: RowVersion(written.version),
        old: None,
        old_omitted: written.old_omitted,
        scores: Vec::new(),
        unscored: written.unscored.into_iter().map(Unscored::new).collect(),
        too_late: written.too_late,
        overwrote: written.overwrote,
        unordered: written.unordered,
        queued: written.queued,
        uncounted: written.uncounted,
        ignored: written.ignored,
        missed: written.missed,
        decisions: written.decisions.into_iter().map(|one| (one.column, one.value)).collect(),
    };

    if written.old.is_some() || !written.scores.is_empty() {
        let description = description.as_ref().map_err(Clone::clone)?;
        put.old = written.old.map(|old| map::row(description, *old));
        put.scores = map::scores(description, written.scores)?;
    }
    Ok(put)
}

/// The row in an answer, and the rest of that answer.
fn new_row(answer: Answer) -> Result<(v1::Stored, v1::Written)> {
    let mut rest = written(answer?)?;
    Ok((*rest.row.take().ok_or_else(|| Error::internal("the answer lacks the row"))?, rest))
}

fn execute(Sql { text: update, parameters }: Sql) -> Result<Verb> {
    Ok(Verb::Execute(v1::ExecuteOp { update, parameters: encode_parameters(&parameters)? }))
}

/// A conditional put that returns the row which it finds.
fn conditional(condition: Condition) -> v1::PutOp {
    v1::PutOp { want_old: true, ..PutOptions::from(condition).op() }
}

pub(super) fn written(answer: reply::Answer) -> Result<v1::Written> {
    match answer {
        reply::Answer::Written(written) => Ok(written),
        _ => Err(Error::internal("the node answered a write as a read")),
    }
}
