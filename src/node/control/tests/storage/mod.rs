//! Durability of the control database under crashes, bit flips and full disks.

mod crash;
mod dice;
mod files;
mod flips;
mod full;
mod history;
mod platter;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}
