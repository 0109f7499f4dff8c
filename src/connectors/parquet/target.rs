//! A directory of numbered Parquet files as the target of a sink, which writes out the changes of a map.
//!
//! Changes are encoded into a file in memory, and a commit creates that file under the next number. Its
//! footer holds the *checkpoint*, from which the sink resumes, so rows and checkpoint are stored atomically.
//! The creation fails if the number is taken, which keeps a stale task from committing after its successor.
//! The footer also names the sink, so that two sinks cannot share a directory unnoticed.

use std::{sync::Arc, time::Duration};

use embergrid_api::resource::sink::SinkSpec;
use embergrid_base::row::{Kind, RowRef, Scalar, Schema};
use embergrid_catalog::{Checkpoint, Pattern};
use embergrid_row_files::parquet::Writer;
use embergrid_types::{Error, KeyRef, Result};
use futures_util::future::BoxFuture;

use super::{OP, blocking, read_footer};
use crate::{
    definition::SinkDefinition,
    fault::{Fallible, Fault},
    files::{Object, Store},
    sink::{Change, Item, Policy, Rejected, Target},
    status::TaskStatus,
};

/// The footer property that holds the name of the sink, which is unique among all clusters.
const OWNER: &str = "embergrid.sink";
/// The footer property that holds the checkpoint, as JSON.
const CHECKPOINT: &str = "embergrid.checkpoint";
const MAX_FILE_BYTES: usize = 128 << 20;

/// Checks that the directory is writable, and not that of another sink.
pub(crate) async fn check_sink(sink: &SinkDefinition) -> Result<()> {
    let directory = Directory::open(sink)?;
    directory.store.check_writable(sink.entry.spec.location()).await?;
    Ok(directory.check_owner().await?)
}

pub(crate) async fn open_target(
    sink: &SinkDefinition,
    _status: &Arc<TaskStatus>,
) -> Fallible<Box<dyn Target>> {
    let map = &sink.map.map;
    let schema =
        map.schema().ok_or_else(|| Error::invalid(format!("the map `{}` has no schema", map.name)))?;
    let key = (map.key_name.as_deref().unwrap_or("__key").to_owned(), Kind::of_key(map.key_kind));
    Ok(Box::new(Files {
        directory: Directory::open(sink)?,
        layout: Arc::new(Layout { key, schema: schema.clone() }),
        max_age: Duration::from_millis(sink.entry.spec.max_age_ms()?),
        writer: None,
    }))
}

/// The committed files of a sink.
struct Directory {
    store: Store,
    spec: SinkSpec,
    owner: String,
}

impl Directory {
    fn open(sink: &SinkDefinition) -> Result<Self> {
        Ok(Directory {
            store: Store::open(&sink.options, &sink.connection)?,
            spec: sink.entry.spec.clone(),
            owner: sink.external_name(),
        })
    }

    /// Fails if the last numbered file is another sink's.
    async fn check_owner(&self) -> Fallible<()> {
        match self.store.list(Pattern::of_sink(&self.spec)?).await?.last() {
            Some(last) => self.checkpoint_of(last).await.map(drop),
            None => Ok(()),
        }
    }

    /// Finds the checkpoint of the last committed file.
    ///
    /// `reported` is the last checkpoint that the cluster has recorded. Later files may have been committed
    /// since, so the search goes on from its number. Its own file need not exist any more.
    async fn last_checkpoint(&self, reported: Option<&Checkpoint>) -> Fallible<Option<Checkpoint>> {
        if reported.is_none() {
            self.check_owner().await?;
        }

        let mut sequence = reported.map_or(0, |reported| reported.sequence);
        let mut last = None;
        while let Some(file) = self.store.find(&self.spec.file_path(sequence + 1)).await? {
            sequence += 1;
            last = Some(file);
        }
        let Some(last) = last else { return Ok(reported.cloned()) };

        let checkpoint = self.checkpoint_of(&last).await?;
        if checkpoint.sequence != sequence {
            let error = Error::conflict(format!("{} was written as file {}", last.path, checkpoint.sequence));
            return Err(Fault::Fatal(error.hint("restore its name or move it away, and resume the sink")));
        }
        Ok(Some(checkpoint))
    }

    /// Reads the checkpoint in a file's footer. It is a fatal fault if this sink has not written the file.
    async fn checkpoint_of(&self, file: &Object) -> Fallible<Checkpoint> {
        let footer = read_footer(&self.store, file).await.map_err(|error| error.within(&file.path))?;
        if let Some(json) = footer.property(CHECKPOINT)
            && footer.property(OWNER) == Some(&self.owner)
            && let Ok(checkpoint) = serde_json::from_str(json)
        {
            return Ok(checkpoint);
        }

        let error = Error::conflict(format!("{} was not written by this sink", file.path));
        Err(Fault::Fatal(error.hint(
            "give each sink a directory of its own: move the files away, or apply a new sink with \
             another `path`",
        )))
    }
}

/// The columns of the files: the key, the map's columns, and three that describe the change.
struct Layout {
    /// The name and the type of the key's column.
    key: (String, Kind),
    schema: Arc<Schema>,
}

impl Layout {
    fn begin_file(&self) -> Result<Writer> {
        let stored = self.schema.columns().iter().filter(|column| !column.is_internal());
        let mut columns = vec![(self.key.0.as_str(), self.key.1)];
        columns.extend(stored.map(|column| (column.name.as_str(), column.kind)));
        columns.extend([(OP, Kind::Str), ("__position", Kind::Str), ("__cause", Kind::Str)]);
        Writer::new(&columns)
    }

    fn push(&self, writer: &mut Writer, change: &Change) -> Result<()> {
        let row = RowRef::trusted(&self.schema, change.row.value())?;
        let position = change.shown_position();
        let stored = self.schema.columns().iter().enumerate().filter(|(_, column)| !column.is_internal());

        let mut values: Vec<_> = stored.map(|(index, _)| row.value(index)).collect();
        values.extend([Scalar::Str(change.op.name()), position.as_deref().map_or(Scalar::Null, Scalar::Str)]);
        values.push(change.cause.map_or(Scalar::Null, |cause| Scalar::Str(cause.name())));
        writer.push(KeyRef::from_packed(change.row.key())?, &values)
    }
}

/// The target of a running sink.
struct Files {
    directory: Directory,
    layout: Arc<Layout>,
    max_age: Duration,
    /// The next file, in memory. `None` until it has a row.
    writer: Option<Writer>,
}

impl Target for Files {
    fn policy(&self) -> Policy {
        Policy {
            max_bytes: MAX_FILE_BYTES,
            max_age: self.max_age,
            stores_checkpoint: true,
            commits_empty: false,
            // A committed file may be moved away later, and then no longer stops a stale task.
            is_fencing_durable: false,
        }
    }

    fn read_checkpoint<'a>(
        &'a mut self,
        reported: Option<&'a Checkpoint>,
    ) -> BoxFuture<'a, Fallible<Option<Checkpoint>>> {
        Box::pin(self.directory.last_checkpoint(reported))
    }

    fn write(&mut self, items: Vec<Item>) -> BoxFuture<'_, Fallible<Vec<Rejected>>> {
        // Encoding takes CPU time, so the writer moves to a blocking thread and back.
        let layout = self.layout.clone();
        let mut writer = self.writer.take();
        let encode = move || {
            for item in &items {
                let Item::Change(change) = item else { continue };
                let writer = match &mut writer {
                    Some(writer) => writer,
                    none => none.insert(layout.begin_file()?),
                };
                layout.push(writer, change)?;
            }
            Ok(writer)
        };

        Box::pin(async move {
            self.writer = blocking(encode).await?;
            Ok(Vec::new())
        })
    }

    /// Creates the next file. That is the compare-and-set, so `_expected` is not needed: the file's name is
    /// taken if another task has committed since.
    fn commit<'a>(
        &'a mut self,
        _expected: Option<&'a Checkpoint>,
        next: &'a Checkpoint,
    ) -> BoxFuture<'a, Fallible<()>> {
        Box::pin(async move {
            let writer = self.writer.take().ok_or_else(|| Error::internal("a Parquet file has no rows"))?;
            let checkpoint = serde_json::to_string(next)
                .map_err(|error| Error::internal(format!("failed to encode a checkpoint: {error}")))?;
            let owner = self.directory.owner.clone();
            let path = self.directory.spec.file_path(next.sequence);

            let content =
                blocking(move || writer.finish(&[(OWNER, &owner), (CHECKPOINT, &checkpoint)])).await?;
            if !self.directory.store.create(&path, content.into()).await? {
                return Err(Error::conflict(format!("another task has created {path}")).into());
            }
            Ok(())
        })
    }
}
