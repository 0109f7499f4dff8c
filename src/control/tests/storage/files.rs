//! Corruption in a real data directory: errors name the file and give a hint.

use std::{fs, path::Path};

use bytes::Bytes;
use embergrid_types::{Digest, Error};
use openraft::storage::RaftLogStorage;

use super::{rng::Rng, runtime};
use crate::{
    Blobs, Control,
    data_dir::{DataDir, write_atomically},
    disk::Fact,
    log::Log,
    raft::Vote,
};

/// Flips each bit of a file in turn and calls `look`, then restores the file.
fn flip_each(file: &Path, mut look: impl FnMut(usize)) {
    let whole = fs::read(file).unwrap();
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        fs::write(file, flipped).unwrap();
        look(bit);
    }
    fs::write(file, whole).unwrap();
}

fn is_named(error: &Error, file: &Path, bit: usize) {
    assert!(error.message.contains(&file.display().to_string()), "bit {bit}: {error}");
    assert!(error.hint.is_some(), "bit {bit}: {error}");
}

#[test]
fn a_node_whose_id_is_damaged_does_not_take_another() {
    let dir = tempfile::tempdir().unwrap();
    let node = DataDir::open(dir.path()).unwrap().node();
    let file = dir.path().join("node.toml");
    flip_each(&file, |bit| match DataDir::open(dir.path()) {
        Err(error) => is_named(&error, &file, bit),
        Ok(opened) => panic!("bit {bit}: {node} is {} now", opened.node()),
    });
    assert_eq!(DataDir::open(dir.path()).unwrap().node(), node);
}

#[test]
fn a_damaged_model_is_named_and_repaired_by_deploying_it_again() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::in_dir(dir.path()).unwrap();
    let bytes = Bytes::from_static(b"a model of no great length");
    let digest = Digest::of(&bytes);
    let runtime = runtime();
    runtime.block_on(blobs.put(bytes.clone())).unwrap();
    let file = dir.path().join("models").join(digest.to_string());
    flip_each(&file, |bit| {
        let error = runtime.block_on(blobs.read(digest)).unwrap_err();
        is_named(&error, &file, bit);
    });
    fs::write(&file, b"a model of no Great length").unwrap();
    runtime.block_on(blobs.put(bytes.clone())).unwrap();
    assert_eq!(runtime.block_on(blobs.read(digest)), Ok(Some(bytes)));
}

#[test]
fn a_damaged_database_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("control.redb");
    let open = || runtime().block_on(Control::open(Some(dir.path().to_owned())));
    let opened = open().unwrap();
    runtime().block_on(Log::new(opened.disk.clone()).save_vote(&Vote::new(3, 1))).unwrap();
    drop(opened);
    let whole = fs::read(&file).unwrap();
    let used: Vec<usize> = (0..whole.len()).filter(|byte| whole[*byte] != 0).collect();
    let mut rng = Rng::new(1);
    let mut noticed = 0;
    for _ in 0..40 {
        let byte = used[rng.below(used.len())];
        let mut flipped = whole.clone();
        flipped[byte] ^= 1 << rng.below(8);
        fs::write(&file, flipped).unwrap();
        match open() {
            Err(error) => {
                is_named(&error, &file, byte);
                noticed += 1;
            }
            Ok(opened) => {
                let vote: Option<Vote> = opened.disk.fact(Fact::Vote).unwrap();
                assert_eq!(vote, Some(Vote::new(3, 1)), "byte {byte}");
            }
        }
    }
    assert!(noticed >= 5, "{noticed}");
}

#[test]
fn a_file_that_is_gone_is_named() {
    for gone in ["node.toml", "control.redb"] {
        let dir = tempfile::tempdir().unwrap();
        let open = || runtime().block_on(Control::open(Some(dir.path().to_owned())));
        drop(open().unwrap());
        let file = dir.path().join(gone);
        fs::remove_file(&file).unwrap();
        let error = open().err().unwrap();
        assert_eq!(error.message, format!("the file `{}` is missing", file.display()));
        assert!(error.hint.is_some());
    }
}

/// The process may die between any two steps of the first start.
#[test]
fn a_first_start_that_was_interrupted_starts_over() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("control.redb"), "").unwrap();
    fs::write(dir.path().join("node.toml.part"), "format = 1").unwrap();
    // The node now has an id, but its log is not initialised.
    let node = DataDir::open(dir.path()).unwrap().node();
    let again = runtime().block_on(Control::open(Some(dir.path().to_owned()))).unwrap().node();
    assert_eq!(node, again);
}

/// Simulates a file system that has lost the end of the file, or all of it.
#[test]
fn a_log_that_was_cut_off_is_not_taken_for_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let open = || runtime().block_on(Control::open(Some(dir.path().to_owned())));
    drop(open().unwrap());
    let file = dir.path().join("control.redb");
    let whole = fs::read(&file).unwrap();
    let zeros = vec![0; whole.len()];
    for left in [&whole[..0], &whole[..1], &whole[..300], &whole[..5_000], &whole[..whole.len() / 2], &zeros]
    {
        fs::write(&file, left).unwrap();
        let error = open().err().unwrap_or_else(|| panic!("{} bytes are a new log", left.len()));
        is_named(&error, &file, left.len());
    }
    fs::write(&file, whole).unwrap();
    open().unwrap();
}

#[test]
fn a_file_that_cannot_be_written_takes_up_no_space() {
    let dir = tempfile::tempdir().unwrap();
    // Renaming a file over a directory fails.
    fs::create_dir(dir.path().join("taken")).unwrap();
    write_atomically(dir.path(), "taken", b"a model").unwrap_err();
    let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|item| item.unwrap().file_name()).collect();
    assert_eq!(left, ["taken"]);
}

#[cfg(unix)]
#[test]
fn nobody_else_may_look_into_a_data_directory() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let opened = runtime().block_on(Control::open(Some(data.clone()))).unwrap();
    runtime().block_on(opened.blobs.put(Bytes::from_static(b"a model"))).unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let mut found = Vec::new();
    let mut dirs = vec![data];
    while let Some(dir) = dirs.pop() {
        assert_eq!(mode(&dir), 0o700, "{}", dir.display());
        for item in fs::read_dir(dir).unwrap() {
            let path = item.unwrap().path();
            if path.is_dir() { dirs.push(path) } else { found.push(path) }
        }
    }
    assert_eq!(found.len(), 4, "{found:?}");
    found.iter().for_each(|file| assert_eq!(mode(file), 0o600, "{}", file.display()));
}
