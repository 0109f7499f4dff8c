//! Backups of a running cluster, in a directory on the client's machine.

use std::{
    collections::BTreeMap,
    fs::TryLockError,
    io,
    path::{Path, PathBuf},
};

use bytes::{BufMut, BytesMut};
use embergrid_base::types::{Error, Result, check_local_path};
use serde::Deserialize;
use tokio::{
    fs::{self, File},
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use xxhash_rust::xxh3::Xxh3;

use super::{Client, channel};
use crate::wire::{from_status, v1};

/// Lists the other files with their XXH3 checksums. It is written last: without it, a backup is incomplete.
const CHECKSUMS: &str = "checksums";
/// The temporary name of that file while it is written.
const PARTIAL_CHECKSUMS: &str = "checksums.part";
const METADATA: &str = "metadata.json";
/// The chunk size: below the lowest message limit that a node can be configured with.
const PIECE_BYTES: usize = 60 << 10;

/// The summary of a backup: the parts that are missing from it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct BackupSummary {
    /// The partitions that were left out.
    pub skipped_partitions: Vec<u16>,
    /// The model versions whose files were left out, as `name@1`.
    pub skipped_models: Vec<String>,
    /// The maps with features that stay null until a backfill.
    pub awaiting_backfill: Vec<String>,
    /// The maps whose erasure was unfinished. It must be run again after a restore.
    #[serde(default)]
    pub partly_erased: Vec<String>,
    /// The checksum of each file, as the node has sent it.
    files: BTreeMap<String, u64>,
}

impl BackupSummary {
    /// Reads the summary of the backup in a directory.
    pub async fn read(folder: &Path) -> Result<Self> {
        let path = folder.join(METADATA);
        let json = fs::read(&path).await.map_err(failed(&path))?;
        serde_json::from_slice(&json).map_err(|error| failed(&path)(error.into()))
    }
}

/// The result of [`Client::restore`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The rows of all maps in the backup.
    pub rows: u64,
    /// The rows that had already expired: they are removed at once.
    pub expired: u64,
}

impl Client {
    /// Writes the cluster's rows, window states, the positions of its sources, and all resources but users into a directory that
    /// is new, empty, or left by a backup that failed. Writes continue meanwhile; each partition is a point-in-time snapshot.
    /// `progress` receives the size of each chunk, in bytes.
    pub async fn backup(&self, folder: &Path, progress: impl FnMut(u64)) -> Result<()> {
        self.write_backup(folder, v1::BackupRequest { skip_lost: false }, progress).await
    }

    /// Like [`backup`](Self::backup), but leaves out the partitions and model files that no running node has. The
    /// [`BackupSummary`] lists them.
    pub async fn backup_skipping_lost(&self, folder: &Path, progress: impl FnMut(u64)) -> Result<()> {
        self.write_backup(folder, v1::BackupRequest { skip_lost: true }, progress).await
    }

    async fn write_backup(
        &self,
        folder: &Path,
        request: v1::BackupRequest,
        mut progress: impl FnMut(u64),
    ) -> Result<()> {
        check_local_path(folder)?;
        let locked = prepare(folder).await?;
        let begin = |channel| async move { channel::admin(channel).backup(request).await };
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
        let mut list = NewFile::create(folder, PARTIAL_CHECKSUMS.to_owned()).await?;
        list.write(checksums.as_bytes()).await?;
        list.finish().await?;
        fs::rename(folder.join(PARTIAL_CHECKSUMS), folder.join(CHECKSUMS)).await.map_err(failed(folder))?;
        locked.sync_all().await.map_err(failed(folder))
    }

    /// Fills an empty cluster of any size from a backup, and counts its rows. All files are checked first. The cluster
    /// refuses reads and writes until it is done; after an interruption, call it again, or
    /// [`abort_restore`](Self::abort_restore). `progress` receives the size of each chunk, in bytes.
    pub async fn restore(&self, folder: &Path, progress: impl FnMut(u64)) -> Result<Restored> {
        check_local_path(folder)?;
        let mut names = verify(folder).await?;
        // Models, metadata, rows.
        names.sort_by_key(|name| (name.ends_with(".rows"), !name.ends_with(".model")));
        let (sender, pieces) = mpsc::channel(16);
        let restored = async {
            let reply = channel::admin(self.channel().await?).restore(ReceiverStream::new(pieces)).await;
            let v1::RestoreReply { rows, expired } = reply.map_err(from_status)?.into_inner();
            Ok(Restored { rows, expired })
        };
        tokio::try_join!(restored, send(folder, names, sender, progress)).map(|(restored, ())| restored)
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

/// Creates a directory, or removes the files of a failed backup from it. It stays locked against other backups for as long
/// as the returned handle is open.
async fn prepare(folder: &Path) -> Result<File> {
    let refuse = |what: &str| {
        Error::conflict(format!("the directory `{}` {what}", folder.display()))
            .hint("give each backup a directory of its own")
    };
    fs::create_dir_all(folder).await.map_err(failed(folder))?;
    let handle = File::open(folder).await.map_err(failed(folder))?.into_std().await;
    // Not every file system has locks.
    if let Err(TryLockError::WouldBlock) = handle.try_lock() {
        return Err(refuse("is being written by another backup"));
    }
    let (mut entries, mut leftovers) = (fs::read_dir(folder).await.map_err(failed(folder))?, Vec::new());
    while let Some(entry) = entries.next_entry().await.map_err(failed(folder))? {
        if !entry.file_name().to_str().is_some_and(is_leftover) {
            return Err(refuse("is not empty"));
        }
        leftovers.push(entry.path());
    }
    for path in leftovers {
        fs::remove_file(&path).await.map_err(failed(&path))?;
    }
    Ok(handle.into())
}

/// Whether a backup that fails can leave a file of this name.
fn is_leftover(name: &str) -> bool {
    match name.split_once('.') {
        Some((number, "rows")) => number.len() == 4 && number.bytes().all(|byte| byte.is_ascii_digit()),
        Some((digest, "model")) => digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()),
        _ => [METADATA, PARTIAL_CHECKSUMS].contains(&name),
    }
}

/// Verifies the checksums, checks that the files are those that the metadata lists, and returns their names.
async fn verify(folder: &Path) -> Result<Vec<String>> {
    let list = folder.join(CHECKSUMS);
    let incomplete =
        |error| failed(&list)(error).hint("give a directory that `embergrid backup` has finished");
    let refuse = |name: &str, what: &str| {
        Err(Error::invalid(format!("the file `{}` {what}", folder.join(name).display()))
            .hint("nothing was restored; use another copy of the backup"))
    };
    let mut found = BTreeMap::new();
    for line in fs::read_to_string(&list).await.map_err(incomplete)?.lines() {
        let (expected, name) = line.split_once("  ").unwrap_or((line, CHECKSUMS));
        let checksum = checksum_of(&within(folder, name)?).await?;
        if format!("{checksum:016x}") != expected {
            return refuse(name, "is damaged");
        }
        found.insert(name.to_owned(), checksum);
    }
    let listed = BackupSummary::read(folder).await?.files;
    if let Some(name) =
        listed.keys().map(String::as_str).chain([METADATA]).find(|name| !found.contains_key(*name))
    {
        return refuse(name, "is missing from `checksums`");
    }
    match found.keys().find(|name| *name != METADATA && listed.get(*name) != found.get(*name)) {
        Some(name) => refuse(name, "does not belong to this backup"),
        None => Ok(found.into_keys().collect()),
    }
}

async fn checksum_of(path: &Path) -> Result<u64> {
    let (mut file, mut checksum) = (File::open(path).await.map_err(failed(path))?, Xxh3::new());
    while let Some(piece) = read_piece(&mut file, path).await? {
        checksum.update(&piece);
    }
    Ok(checksum.digest())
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

/// The path of a file with an untrusted name.
fn within(folder: &Path, name: &str) -> Result<PathBuf> {
    if Path::new(name).file_name().is_none_or(|plain| plain != name) {
        return Err(Error::invalid(format!("`{}` is no file of a backup", name.escape_debug())));
    }
    Ok(folder.join(name))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::invalid(format!("`{}`: {error}", path.display()))
}
