//! Point-in-time retrieval for Python: two columns of a frame in, and the columns of the features out.

use embergrid_base::row::to_timestamp;
use embergrid_client::{Map, Pairs, Result, RetrieveOptions, TimeUnit};
use pyo3::prelude::*;

use crate::{
    columns::{InputColumn, OutputColumn, in_column},
    sql::transpose,
};

/// The entities and the times of a frame, each with the name of its column.
#[derive(FromPyObject)]
pub(crate) struct PairColumns(usize, (String, InputColumn), (String, InputColumn));

/// A result for Python, where it is a dict of these fields.
#[derive(IntoPyObject)]
pub(crate) struct RetrievedColumns {
    columns: Vec<OutputColumn>,
    entity: String,
    time_column: String,
    warning: Option<String>,
}

/// Retrieves the features of a frame. Without one, it only describes them.
pub(crate) async fn retrieve(
    map: &Map,
    frame: Option<PairColumns>,
    options: &RetrieveOptions,
    time_unit: Option<TimeUnit>,
) -> Result<RetrievedColumns> {
    let pairs = match frame {
        Some(frame) => pairs(&frame, time_unit)?,
        None => Pairs::default(),
    };
    let retrieved = map.retrieve_features(pairs, options).await?;

    let values: Vec<_> = retrieved.rows().flatten().collect();
    Ok(RetrievedColumns {
        columns: transpose(retrieved.columns(), &values),
        entity: retrieved.entity().name.clone(),
        time_column: retrieved.time_column().to_owned(),
        warning: retrieved.caveats().warning(),
    })
}

fn pairs(frame: &PairColumns, time_unit: Option<TimeUnit>) -> Result<Pairs> {
    let PairColumns(rows, (entity_name, entities), (time_name, times)) = frame;
    let mut pairs = Pairs::default();
    for row in 0..*rows {
        let time = times.get(row).map_err(|error| in_column(error, time_name))?;
        let time = to_timestamp(time_name, time, time_unit)?;
        entities
            .get(row)
            .and_then(|entity| pairs.push(entity, time))
            .map_err(|error| in_column(error, entity_name))?;
    }
    Ok(pairs)
}
