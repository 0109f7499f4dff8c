//! A disk that loses what was not synced, tears writes, flips bits, fills up, hangs and fails.

use std::{collections::BTreeMap, io};

use embergrid_core::storage::{Disk, File, Space};
use parking_lot::Mutex;

use super::trace::Trace;
use crate::dice::Dice;

const SECTOR_BYTES: usize = 512;
/// The offset of the log address in the watermark file, and the length of that file.
const WATERMARK_AT: usize = 18;
const WATERMARK_BYTES: usize = 30;

/// The disk of one machine.
#[derive(Default)]
pub(crate) struct FaultyDisk(pub(crate) Mutex<State>);

#[derive(Clone, Default)]
pub(crate) struct State {
    inodes: Vec<Inode>,
    names: BTreeMap<File, usize>,
    synced_names: BTreeMap<File, usize>,
    /// Counts the losses of power.
    pub(crate) boot: u64,
    pub(crate) is_full: bool,
    /// No sync returns.
    pub(crate) hangs: bool,
    /// After so many more changes the process can make none: it dies in the midst of whatever it does.
    pub(crate) fuse: Option<u64>,
    /// The next sync fails, and drops the pages.
    pub(crate) fails_sync: bool,
    /// Something was done to it that no durability promises to survive.
    pub(crate) was_damaged: bool,
    /// The files at some earlier moment since the machine has started.
    copy: Option<Files>,
    /// The hash of all calls that change it.
    pub(crate) trace: Trace,
}

type Files = BTreeMap<File, Vec<u8>>;

#[derive(Clone, Default)]
struct Inode {
    bytes: Vec<u8>,
    synced: usize,
    /// The offsets of the bytes that a fault has changed.
    flipped: Vec<usize>,
}

impl State {
    /// Each name and each sector that was not synced is kept or not, in any order.
    pub(crate) fn lose_power(&mut self, dice: &mut Dice) {
        self.boot += 1;
        self.copy = None;

        let files: Vec<File> = self.names.keys().chain(self.synced_names.keys()).copied().collect();
        for file in files {
            if !dice.percent(30) {
                continue;
            }
            match self.names.get(&file) {
                Some(inode) => self.synced_names.insert(file, *inode),
                None => self.synced_names.remove(&file),
            };
        }
        self.names = self.synced_names.clone();

        for Inode { bytes, synced, .. } in
            self.inodes.iter_mut().filter(|inode| inode.synced < inode.bytes.len())
        {
            let any = dice.between(*synced as u64, bytes.len() as u64) as usize;
            bytes.truncate(dice.one_of(&[*synced, any, any, bytes.len()]));
            for (sector, start) in bytes.chunks_mut(SECTOR_BYTES).zip((0..).step_by(SECTOR_BYTES)) {
                if start + sector.len() > *synced && dice.percent(10) {
                    sector[synced.saturating_sub(start)..].fill(0);
                }
            }
            *synced = bytes.len();
        }
    }

    /// The worst that a loss of power does to the contents of files.
    pub(crate) fn drop_unsynced(&mut self) {
        self.inodes.iter_mut().for_each(|inode| inode.bytes.truncate(inode.synced));
    }

    /// Sets the fuse, unless it has blown: a process that has died must not live to record the failure of its
    /// disk.
    pub(crate) fn set_fuse(&mut self, changes: Option<u64>) {
        if self.fuse != Some(0) {
            self.fuse = changes;
        }
    }

    /// It has free space, and responds.
    pub(crate) fn mend(&mut self) {
        self.is_full = false;
        self.hangs = false;
    }

    /// Flips a bit of some file, or removes it.
    pub(crate) fn damage(&mut self, dice: &mut Dice) -> Option<String> {
        // The watermark is spared: it is the only witness of what `set_back_files` does.
        let mut names = self.names.iter().filter(|(file, _)| **file != File::Watermark);
        let (&file, &inode) = names.nth(dice.below(self.names.len().max(1) as u64) as usize)?;
        self.was_damaged = true;
        let Inode { bytes, flipped, .. } = &mut self.inodes[inode];
        if bytes.is_empty() || dice.percent(25) {
            self.names.remove(&file);
            self.synced_names.remove(&file);
            return Some(format!("{file} is removed"));
        }
        let at = dice.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << dice.below(8);
        flipped.push(at);
        Some(format!("byte {at} of {file} is flipped"))
    }

    pub(crate) fn keep_copy(&mut self) {
        self.copy = Some(self.files()).filter(|files| files.contains_key(&File::Manifest));
    }

    /// Replaces all files by the copy. False if there is none.
    pub(crate) fn put_back_copy(&mut self) -> bool {
        self.copy.clone().map(|copy| self.replace_files(copy)).is_some()
    }

    /// Cuts the log short of its watermark, or puts back an older snapshot, manifest, or folder without its
    /// watermark.
    pub(crate) fn set_back_files(&mut self, dice: &mut Dice) -> Option<String> {
        let mut files = self.files();
        // A crash during a start may tear the watermark, which then proves nothing.
        let watermark = files.get(&File::Watermark).filter(|bytes| bytes.len() == WATERMARK_BYTES)?.clone();
        let synced = u64::from_le_bytes(*watermark.get(WATERMARK_AT..)?.first_chunk()?);
        let segment = File::Segment((synced >> 32) as u32);
        let offset = synced as u32 as usize;
        let what = match (dice.below(4), self.copy.clone()) {
            (0, Some(copy)) if copy.get(&segment).is_none_or(|bytes| bytes.len() < offset) && offset > 0 => {
                files = copy;
                files.insert(File::Watermark, watermark);
                "its rows are put back from a copy".to_owned()
            }
            (1 | 2, Some(copy)) => {
                let is_older = |(file, bytes): &(File, Vec<u8>)| {
                    matches!(file, File::Snapshot(_) | File::Manifest)
                        && files.get(file).is_some_and(|now| now != bytes)
                };
                let older: Vec<_> = copy.into_iter().filter(is_older).collect();
                let (file, bytes) = older.get(dice.below(older.len().max(1) as u64) as usize)?.clone();
                files.insert(file, bytes);
                format!("{file} is put back from a copy")
            }
            _ => {
                let length = dice.below(offset.max(1) as u64) as usize;
                files.get_mut(&segment)?.truncate(length);
                format!("{segment} is cut to {length} bytes")
            }
        };
        self.was_damaged = true;
        self.replace_files(files);
        Some(what)
    }

    pub(crate) fn files(&self) -> Files {
        self.names.iter().map(|(file, inode)| (*file, self.inodes[*inode].bytes.clone())).collect()
    }

    /// They are synced.
    fn replace_files(&mut self, files: Files) {
        self.names = files.keys().copied().zip(0..).collect();
        self.synced_names = self.names.clone();
        self.inodes = files
            .into_values()
            .map(|bytes| Inode { synced: bytes.len(), bytes, flipped: Vec::new() })
            .collect();
    }

    fn inode(&mut self, file: File) -> io::Result<&mut Inode> {
        Ok(&mut self.inodes[*self.names.get(&file).ok_or(io::ErrorKind::NotFound)?])
    }

    fn burn(&mut self) -> io::Result<()> {
        self.fuse = self.fuse.map(|left| left.saturating_sub(1));
        if self.fuse == Some(0) { Err(io::Error::other("the process dies")) } else { Ok(()) }
    }
}

impl Disk for FaultyDisk {
    fn list(&self) -> io::Result<Vec<(File, u64)>> {
        let state = self.0.lock();
        let listed = |(file, inode): (&File, &usize)| {
            Some((File::parse(&file.to_string())?, state.inodes[*inode].bytes.len() as u64))
        };
        Ok(state.names.iter().filter_map(listed).collect())
    }

    fn create(&self, file: File) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.trace.add(("create", file));
        state.burn()?;
        state.names.insert(file, state.inodes.len());
        state.inodes.push(Inode::default());
        Ok(())
    }

    fn write(&self, file: File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        state.trace.add(("write", file, offset, bytes));
        let outcome = if state.is_full { Err(io::ErrorKind::StorageFull.into()) } else { state.burn() };
        let written = if outcome.is_ok() { bytes } else { &bytes[..bytes.len() / 2] };
        let Inode { bytes: content, synced, flipped } = state.inode(file)?;
        let kept = content.get(offset as usize..*synced).unwrap_or_default();
        // A write that a full disk has cut short is repeated from its start.
        let is_repeated = |at| bytes.get(at) == kept.get(at) || flipped.contains(&(offset as usize + at));
        assert!(
            file == File::Watermark || (0..kept.len()).all(is_repeated),
            "synced bytes of {file} are overwritten"
        );
        let end = offset as usize + written.len();
        content.resize(end.max(content.len()), 0);
        content[offset as usize..end].copy_from_slice(written);
        outcome
    }

    fn read(&self, file: File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let range = offset as usize..offset as usize + length;
        Ok(self.0.lock().inode(file)?.bytes.get(range).ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    }

    fn sync(&self, file: File) -> io::Result<()> {
        let mut state = self.0.lock();
        state.trace.add(("sync", file));
        state.burn()?;
        let fails = std::mem::take(&mut state.fails_sync);
        state.was_damaged |= fails;
        let Inode { bytes, synced, .. } = state.inode(file)?;
        let from = std::mem::replace(synced, bytes.len());
        if fails {
            bytes[from..].fill(0);
            return Err(io::Error::other("the device has failed"));
        }
        Ok(())
    }

    fn rename(&self, from: File, to: File) -> io::Result<()> {
        let mut state = self.0.lock();
        state.trace.add(("rename", from, to));
        state.burn()?;
        let inode = state.names.remove(&from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to, inode);
        Ok(())
    }

    fn remove(&self, file: File) -> io::Result<()> {
        let mut state = self.0.lock();
        state.trace.add(("remove", file));
        state.burn()?;
        state.names.remove(&file);
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        state.trace.add("sync directory");
        state.burn()?;
        state.synced_names = state.names.clone();
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        Ok(Space { free: if self.0.lock().is_full { 0 } else { 1 << 30 }, total: 1 << 30 })
    }

    fn path(&self) -> String {
        "rows".to_owned()
    }
}
