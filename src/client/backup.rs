//! Backups of a running cluster, in a folder of the client's machine.

use std::{
    io,
    path::{Path, PathBuf},
};

use bytes::{BufMut, BytesMut};
use embergrid_base::types::{Error, Result};
use tokio::{
    fs::{self, File},
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use xxhash_rust::xxh3::Xxh3;

use super::{Client, channel};
use crate::wire::{from_status, v1};

/// Lists the other files with their XXH3 checksums. It is written last: a folder without it is no complete backup.
const CHECKSUMS: &str = "checksums";
/// Less than the smallest message that a node may be set to take.
const PIECE_BYTES: usize = 60 << 10;

impl Client {
    /// Writes the cluster's rows, histories, maps, models and bindings into a new or empty folder. Writes go on meanwhile; each
    /// partition is as it was at one moment. `progress` hears the bytes of each piece.
    pub async fn backup(&self, folder: &Path, mut progress: impl FnMut(u64)) -> Result<()> {
        prepare(folder).await?;
        let begin = |channel| async move { channel::admin(channel).backup(v1::BackupRequest {}).await };
        let mut pieces = self.call_idempotent(begin).await?;
        let (mut checksums, mut open) = (String::new(), None::<NewFile>);
        while let Some(piece) = pieces.message().await.map_err(from_status)? {
            if piece.first
                && let Some(before) = open.take().filter(|open| open.name != piece.file)
            {
                checksums += &before.finish().await?;
            }
            let file = match &mut open {
                Some(file) => file,
                None => open.insert(NewFile::create(folder, piece.file).await?),
            };
            file.write(&piece.data).await?;
            progress(piece.data.len() as u64);
        }
        checksums +=
            &open.ok_or_else(|| Error::internal("the node has sent an empty backup"))?.finish().await?;
        let mut list = NewFile::create(folder, CHECKSUMS.to_owned()).await?;
        list.write(checksums.as_bytes()).await?;
        list.finish().await?;
        async { File::open(folder).await?.sync_all().await }.await.map_err(failed(folder))
    }

    /// Fills an empty cluster of any size from a backup, and returns the number of rows. All files are checked first. The cluster
    /// refuses writes until it is done; after an interruption, call it again. `progress` hears the bytes of each piece.
    pub async fn restore(&self, folder: &Path, progress: impl FnMut(u64)) -> Result<u64> {
        let mut names = verify(folder).await?;
        // Models, metadata, rows.
        names.sort_by_key(|name| (name.ends_with(".rows"), !name.ends_with(".model")));
        let (sender, pieces) = mpsc::channel(16);
        let restored = async {
            let reply = channel::admin(self.unary().channel()).restore(ReceiverStream::new(pieces)).await;
            Ok(reply.map_err(from_status)?.into_inner().rows)
        };
        tokio::try_join!(restored, send(folder, names, sender, progress)).map(|(rows, ())| rows)
    }
}

/// A file that is being written.
struct NewFile {
    name: String,
    path: PathBuf,
    file: File,
    checksum: Xxh3,
}

impl NewFile {
    async fn create(folder: &Path, name: String) -> Result<Self> {
        let path = within(folder, &name)?;
        let mut options = File::options();
        #[cfg(unix)]
        options.mode(0o600);
        let file =
            options.write(true).create(true).truncate(true).open(&path).await.map_err(failed(&path))?;
        Ok(NewFile { name, path, file, checksum: Xxh3::new() })
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes).await.map_err(failed(&self.path))?;
        self.file.flush().await.map_err(failed(&self.path))
    }

    /// Syncs it, and returns its line of the checksums.
    async fn finish(self) -> Result<String> {
        self.file.sync_all().await.map_err(failed(&self.path))?;
        Ok(format!("{:016x}  {}\n", self.checksum.digest(), self.name))
    }
}

async fn prepare(folder: &Path) -> Result<()> {
    let first = async {
        fs::create_dir_all(folder).await?;
        fs::read_dir(folder).await?.next_entry().await
    };
    match first.await.map_err(failed(folder))? {
        Some(_) => Err(Error::conflict(format!("the folder `{}` is not empty", folder.display()))
            .hint("give each backup a folder of its own")),
        None => Ok(()),
    }
}

/// The names of the files, if each has its checksum.
async fn verify(folder: &Path) -> Result<Vec<String>> {
    let list = folder.join(CHECKSUMS);
    let incomplete = |error| failed(&list)(error).hint("give a folder that `embergrid backup` has finished");
    let mut names = Vec::new();
    for line in fs::read_to_string(&list).await.map_err(incomplete)?.lines() {
        let (expected, name) = line.split_once("  ").unwrap_or((line, CHECKSUMS));
        let (path, mut checksum) = (within(folder, name)?, Xxh3::new());
        let mut file = File::open(&path).await.map_err(failed(&path))?;
        while let Some(piece) = read_piece(&mut file, &path).await? {
            checksum.update(&piece);
        }
        if format!("{:016x}", checksum.digest()) != expected {
            return Err(Error::invalid(format!("the file `{}` is damaged", path.display()))
                .hint("nothing was restored; use another copy of the backup"));
        }
        names.push(name.to_owned());
    }
    Ok(names)
}

async fn send(
    folder: &Path,
    names: Vec<String>,
    to: mpsc::Sender<v1::BackupPiece>,
    mut progress: impl FnMut(u64),
) -> Result<()> {
    for name in names {
        let (path, mut first) = (folder.join(&name), true);
        let mut file = File::open(&path).await.map_err(failed(&path))?;
        while let Some(data) = read_piece(&mut file, &path).await? {
            progress(data.len() as u64);
            let piece = v1::BackupPiece {
                file: name.clone(),
                first: std::mem::take(&mut first),
                data: data.freeze(),
            };
            if to.send(piece).await.is_err() {
                // The reply says why.
                return Ok(());
            }
        }
    }
    Ok(())
}

async fn read_piece(file: &mut File, path: &Path) -> Result<Option<BytesMut>> {
    let mut piece = BytesMut::with_capacity(PIECE_BYTES).limit(PIECE_BYTES);
    let read = file.read_buf(&mut piece).await.map_err(failed(path))?;
    Ok((read > 0).then(|| piece.into_inner()))
}

/// The path of a file whose name comes from outside.
fn within(folder: &Path, name: &str) -> Result<PathBuf> {
    if Path::new(name).file_name().is_none_or(|plain| plain != name) {
        return Err(Error::invalid(format!("`{}` is no file of a backup", name.escape_debug())));
    }
    Ok(folder.join(name))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::invalid(format!("`{}`: {error}", path.display()))
}
