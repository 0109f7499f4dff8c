//! The files of a data folder.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use crate::harness::run;

/// Their total length. A file that the node deletes meanwhile counts as empty.
pub(crate) fn bytes(folder: &Path) -> u64 {
    list(folder).iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
}

/// Reads them into the page cache.
pub(crate) fn cache(folder: &Path) {
    for path in list(folder) {
        File::open(path).and_then(|mut file| std::io::copy(&mut file, &mut std::io::sink())).expect("a file");
    }
}

/// Evicts them from the page cache.
pub(crate) fn evict(folder: &Path) {
    for path in list(folder) {
        // The kernel does not evict dirty pages.
        File::open(&path).and_then(|file| file.sync_all()).expect("a file");
        let input = format!("if={}", path.display());
        run(Command::new("dd").args([&input, "iflag=nocache", "count=0", "status=none"]));
    }
}

fn list(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).expect("a folder").flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { list(&path) } else { vec![path] }).collect()
}
