//! Prints an alert for each payment with a high fraud score, and resumes where it stopped when it is
//! restarted.
//!
//! Prepare a node as for the example `payments`, then run from the root of the repository:
//!
//! ```sh
//! cargo run -p embergrid-client --example alerts -- alerts.token
//! ```
//!
//! In another terminal, load simulated payments:
//!
//! ```sh
//! embergrid demo --write-payments payments.csv --rows 10000
//! embergrid map load payments payments.csv
//! ```

#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::{error::Error, io, path::Path};

use embergrid_client::{Client, EventKind, Sql, Subscribe};
use serde::Deserialize;
use tokio::fs;

#[derive(Deserialize)]
struct Alert {
    card: String,
    amount: f64,
    country: String,
    fraud: f32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let token_file = std::env::args_os().nth(1).ok_or("usage: alerts TOKEN_FILE")?;
    let token_file = Path::new(&token_file);

    let payments = Client::connect("127.0.0.1:7700").await?.map("payments").await?;
    let options = Subscribe {
        predicate: Some(Sql::new("fraud > :threshold").bind("threshold", 0.9)),
        kinds: vec![EventKind::Snapshot, EventKind::Added],
        from: load_token(token_file).await?,
        token_each: true,
        ..Subscribe::default()
    };
    let mut events = payments.subscribe(options).await?;
    loop {
        // Reconnects and resumes after a failover.
        let event = events.next().await?;
        if event.kind == EventKind::Overrun {
            println!("changes were missed; a new snapshot follows");
        }
        if let Some(row) = &event.row {
            let Alert { card, amount, country, fraud } = row.decode()?;
            println!("{card} pays {amount:.2} in {country}: fraud {fraud:.3}");
        }
        // Saved after the event is handled, so a crash may repeat alerts but never skips one.
        if let Some(token) = &event.token {
            save_token(token_file, token).await?;
        }
    }
}

/// The resume token of the previous run, if there was one.
async fn load_token(file: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        token => token.map(Some),
    }
}

/// Replaces the file atomically.
async fn save_token(file: &Path, token: &str) -> io::Result<()> {
    let temporary = file.with_added_extension("tmp");
    fs::write(&temporary, token).await?;
    fs::rename(&temporary, file).await
}
