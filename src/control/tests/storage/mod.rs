//! Durability of the control database under crashes, bit flips and full disks.

mod crash;
mod files;
mod flips;
mod full;
mod history;
mod rng;
mod sim_disk;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}
