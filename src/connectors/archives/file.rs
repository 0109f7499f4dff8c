//! Writes and reads one Parquet file of an archive. Encoding and decoding take CPU time, and so run on
//! blocking threads.

use std::sync::Arc;

use embergrid_core::{
    archive::{DataFile, FileReader, FileWriter, Image, StoredFile, is_selected},
    job::HostFuture,
    partition::MapView,
};
use embergrid_row_files::parquet::{Footer, Reader, Writer};
use embergrid_types::{Error, Key, Result};
use tokio::task::JoinHandle;

use super::{
    checksums,
    columns::{Decoder, Encoder},
    store::ParquetStore,
};
use crate::{files::blocking, parquet::StoredObject};

/// A batch of a reader ends after this many images, or bytes.
const BATCH_IMAGES: usize = 2_048;
const BATCH_BYTES: usize = 1 << 20;

/// A file in memory.
pub(super) struct ParquetWriter {
    store: ParquetStore,
    /// `None` while it is on a blocking thread, and after an error.
    encoding: Option<Encoding>,
}

struct Encoding {
    encoder: Encoder,
    writer: Writer,
    /// The row groups that are complete.
    bytes: Vec<u8>,
}

impl ParquetWriter {
    pub(super) fn new(store: ParquetStore, view: Arc<MapView>) -> Result<Self> {
        let (encoder, writer) = Encoder::new(view)?;
        Ok(ParquetWriter { store, encoding: Some(Encoding { encoder, writer, bytes: Vec::new() }) })
    }
}

impl FileWriter for ParquetWriter {
    fn push(&mut self, images: Vec<Image>) -> HostFuture<'_, u64> {
        Box::pin(async move {
            let mut encoding = self.encoding.take().ok_or_else(used_after_error)?;
            let encode = move || {
                for image in &images {
                    encoding.encoder.push(&mut encoding.writer, image)?;
                }
                encoding.bytes.extend(encoding.writer.take_encoded());
                Ok(encoding)
            };

            let encoding = self.store.spawn(|_| blocking(encode)).await?;
            Ok(self.encoding.insert(encoding).bytes.len() as u64)
        })
    }

    fn finish(self: Box<Self>, path: String) -> HostFuture<'static, StoredFile> {
        let ParquetWriter { store, encoding } = *self;
        store.spawn(async move |store| {
            let Encoding { writer, bytes, .. } = encoding.ok_or_else(used_after_error)?;
            let (bytes, stored) = blocking(move || checksums::finish(writer, bytes)).await?;

            // No other attempt uses this name. If it is taken, the client has repeated its own request.
            store.files.create(&store.path(&path), bytes.into()).await?;
            Ok(stored)
        })
    }
}

fn used_after_error() -> Error {
    Error::internal("a file of an archive is used after an error")
}

/// An open file. It decodes one batch ahead, while its caller works on the last one.
pub(super) struct ParquetReader {
    store: ParquetStore,
    /// `None` at the end, and after an error.
    next_batch: Option<JoinHandle<Result<Decoded>>>,
}

/// A batch, and the decoder that goes on after it.
struct Decoded {
    decoding: Decoding,
    images: Vec<Image>,
}

struct Decoding {
    decoder: Decoder,
    reader: Reader,
    /// `None` if all rows are read.
    lookup: Option<Lookup>,
}

/// A search for some keys.
struct Lookup {
    keys: Arc<[Key]>,
    /// The indices of the rows that have one of their values, in descending order. Such a row may still have
    /// another affinity.
    rows: Vec<u64>,
}

impl ParquetReader {
    pub(super) async fn open(
        store: ParquetStore,
        view: Arc<MapView>,
        file: DataFile,
        keys: Option<Arc<[Key]>>,
    ) -> Result<Self> {
        let object = store.files.find(&store.path(&file.path)).await?;
        let object = object.ok_or_else(|| Error::not_found("there is no such file"))?;
        let stored = StoredObject { store: store.files.clone(), object, runtime: store.runtime.clone() };

        let decoding = blocking(move || {
            let footer = checksums::open(Arc::new(stored), file.stored)?;
            let decoder = Decoder::new(&view, &footer, file.schema)?;
            let lookup = keys.map(|keys| Lookup::new(&footer, &decoder, keys)).transpose()?;
            Ok(Decoding { reader: footer.select(decoder.fields())?, decoder, lookup })
        });

        let mut reader = ParquetReader { store, next_batch: None };
        reader.decode_ahead(decoding.await?);
        Ok(reader)
    }

    fn decode_ahead(&mut self, mut decoding: Decoding) {
        let decode = move || decoding.next_images().map(|images| Decoded { decoding, images });
        self.next_batch = Some(self.store.runtime.spawn_blocking(decode));
    }
}

impl FileReader for ParquetReader {
    fn next(&mut self) -> HostFuture<'_, Option<Vec<Image>>> {
        Box::pin(async move {
            let next_batch = self.next_batch.take().ok_or_else(used_after_error)?;
            let Decoded { decoding, images } = match next_batch.await {
                Ok(decoded) => decoded?,
                Err(error) if error.is_panic() => return Err(Error::internal("its decoder has panicked")),
                Err(_) => return Err(Error::shutting_down()),
            };

            if images.is_empty() {
                return Ok(None);
            }
            self.decode_ahead(decoding);
            Ok(Some(images))
        })
    }
}

impl Decoding {
    /// The next images; none at the end.
    fn next_images(&mut self) -> Result<Vec<Image>> {
        let mut images = Vec::new();
        let mut bytes = 0;

        while images.len() < BATCH_IMAGES && bytes < BATCH_BYTES {
            if let Some(lookup) = &self.lookup {
                let Some(&row) = lookup.rows.last() else { break };
                self.reader.seek(row);
            }
            let Some(batch) = self.reader.next_batch()? else { break };

            for row in batch.rows() {
                let image = match &mut self.lookup {
                    None => self.decoder.image(&batch, row)?,
                    Some(lookup) => {
                        if lookup.rows.pop_if(|wanted| *wanted == row).is_none() {
                            continue;
                        }
                        let image = self.decoder.image(&batch, row)?;
                        if !is_selected(&lookup.keys, image.record.key()) {
                            continue;
                        }
                        image
                    }
                };
                bytes += image.record.size();
                images.push(image);
            }
        }
        Ok(images)
    }
}

impl Lookup {
    /// Finds the rows by reading the column of keys alone. Both it and `keys` are sorted.
    fn new(footer: &Footer, decoder: &Decoder, keys: Arc<[Key]>) -> Result<Self> {
        let mut rows = Vec::new();
        let mut wanted = &keys[..];
        let mut reader = footer.select([decoder.key])?;

        while !wanted.is_empty()
            && let Some(batch) = reader.next_batch()?
        {
            for row in batch.rows() {
                let value = decoder.key(&batch, row)?;
                if wanted.first().is_some_and(|key| key.payload() < value) {
                    wanted = &wanted[wanted.partition_point(|key| key.payload() < value)..];
                }
                if wanted.first().is_some_and(|key| key.payload() == value) {
                    rows.push(row);
                }
            }
        }

        rows.reverse();
        Ok(Lookup { keys, rows })
    }
}
