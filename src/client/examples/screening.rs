//! Loads 569 tumours in one batch, finds those where the model contradicts the diagnosis, and corrects a
//! measurement.
//!
//! Start `embergrid node`, then run from the root of the repository:
//!
//! ```sh
//! embergrid map create screening --schema cluster/screening.schema.toml
//! embergrid model deploy breast-cancer models/breast-cancer/1 --alias champion
//! embergrid binding apply cluster/screening.binding.toml
//! cargo run -p embergrid-client --example screening
//! ```

#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::{collections::BTreeMap, error::Error};

use embergrid_client::{Client, Sql};
use serde::Deserialize;
use serde_json::{Value, json};

/// A row whose columns are known only at run time.
type Columns<'a> = BTreeMap<&'a str, Value>;

#[derive(Deserialize)]
struct Finding {
    diagnosis: String,
    malignant: f32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let screening = Client::connect("127.0.0.1:7700").await?.map("screening").await?;

    // Each row of a batch has its own result.
    let csv = tokio::fs::read_to_string("models/breast-cancer/data.csv").await?;
    let mut scored = 0;
    for put in screening.put_all(parse(&csv)?).await? {
        scored += usize::from(put?.is_scored());
    }
    println!("{scored} rows stored and scored");

    // The predicate is evaluated on the nodes.
    let contradicted = Sql::new("malignant < :threshold AND diagnosis = :diagnosis")
        .bind("threshold", 0.5)
        .bind("diagnosis", "malignant");
    let mut missed = screening.query(contradicted, None).await?;
    while let Some((id, row)) = missed.next().await? {
        let Finding { diagnosis, malignant } = row.decode()?;
        println!("tumour {id} is {diagnosis}, but scored {malignant:.3}");
    }

    // An update keeps the other columns. The row is scored again, because an input of the model changed.
    let before: Finding = screening.get(41).await?.ok_or("tumour 41 is missing")?;
    for updated in screening.update_all([(41, json!({ "worst_radius": 21.0 }))]).await? {
        updated?;
    }
    let after: Finding = screening.get(41).await?.ok_or("tumour 41 is missing")?;
    println!("with a larger radius, tumour 41 goes from {:.3} to {:.3}", before.malignant, after.malignant);
    Ok(())
}

/// Parses CSV without quotes whose first column is the key.
fn parse(csv: &str) -> Result<Vec<(i64, Columns<'_>)>, Box<dyn Error>> {
    let mut lines = csv.lines();
    let names: Vec<&str> = lines.next().ok_or("the file is empty")?.split(',').skip(1).collect();
    let value = |cell: &str| cell.parse::<f64>().map_or_else(|_| json!(cell), |number| json!(number));
    let mut rows = Vec::new();
    for line in lines {
        let (id, cells) = line.split_once(',').ok_or("a row has only a key")?;
        let columns: Columns<'_> = names.iter().copied().zip(cells.split(',').map(value)).collect();
        rows.push((id.parse::<i64>()?, columns));
    }
    Ok(rows)
}
