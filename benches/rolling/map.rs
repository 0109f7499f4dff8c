//! The map of payments: its schema, its binding and its rows.

use bytes::Bytes;
use embergrid_base::row::{Builder, Scalar, Schema};
use embergrid_client::{IntoKey, LoadInput, LoadMode, LoadOptions, LoadValue, Loader, Map, Put};
use embergrid_types::{Key, Result, Timestamp};

use crate::{
    cards::{Payment, Samples},
    windows,
};

/// A binding file with these further lines under `[features]`. No write is acknowledged without its score.
pub(crate) fn binding(map: &str, features: &str) -> String {
    format!(
        "format = 1
        name = '{map}'
        map = '{map}'
        model = 'payments@1'
        deadline_ms = 60000
        on_deadline = 'store_unscored'

        [features]
        max_7d = 'coalesce(max_7d, 0)'
        amount_to_mean = 'coalesce(amount / mean_7d, 1)'
        amount_deviation = 'coalesce((amount - mean_7d) / (stddev_7d + 1), 0)'
        {features}

        [outputs]
        fraud = 'probabilities.fraud'"
    )
}

/// Packs a payment in the order of the columns of [`schema`]; without the 12 features if the grid derives
/// them.
pub(crate) fn pack(payment: &Payment, schema: &Schema, is_derived: bool) -> Result<(Key, Bytes)> {
    let Payment { id, card, event, device, others, features } = payment;
    let brought = if is_derived { &[][..] } else { &features[..] };
    let values = [Scalar::Str(card), Scalar::Timestamp(Timestamp(event.time)), Scalar::F64(event.amount)]
        .into_iter()
        .chain([event.merchant, event.country, *device].map(Scalar::I32))
        .chain(others.map(Scalar::F32))
        .chain(brought.iter().map(|value| if value.is_nan() { Scalar::Null } else { Scalar::F64(*value) }));

    let mut row = Builder::new(schema);
    for (column, value) in values.enumerate() {
        row.set(column, value)?;
    }
    Ok(((card, *id).into_key()?, row.finish()?.into()))
}

pub(crate) fn score(put: &Put) -> f32 {
    put.score("fraud").and_then(|score| score.as_f32()).expect("a score")
}

/// Writes the rows in one call. They are live, although their times are years ago.
pub(crate) async fn put(map: &Map, rows: &[(Key, Bytes)]) -> Vec<Put> {
    if let [(key, row)] = rows {
        return vec![map.set_raw(key, row.clone()).await.expect("stored")];
    }
    let live = LoadOptions { mode: LoadMode::Live, ..Default::default() };
    // `load_raw` would first fetch the map's description: a round trip for each call, in which calls overtake
    // each other.
    let plan = map.description().plan_load(live).expect("a live load");
    let mut rows = rows.iter().map(|(key, row)| Ok((key.clone(), LoadValue::Row(row.clone()))));
    let puts = Loader::new(map.clone(), plan, LoadInput::Rows).run(&mut rows).await;
    puts.expect("the node answers")
        .results
        .into_iter()
        .map(|put| put.and_then(|put| put.applied()).expect("stored"))
        .collect()
}

/// A schema file with these definitions of rolling features, which ends within `[rolling]`. Without any, the
/// client writes the 12 features.
pub(crate) fn schema(map: &str, samples: &Samples, rolling: Option<&str>) -> String {
    let others = samples.others.iter().map(|name| format!("{{ name = '{name}', type = 'f32' }},"));
    let brought = if rolling.is_some() { &[][..] } else { &windows::NAMES[..] };
    let brought =
        brought.iter().map(|(name, _)| format!("{{ name = '{name}', type = 'f64', nullable = true }},"));
    let columns: String = others.chain(brought).collect();

    let section = |features| format!("[rolling]\nentity = 'card'\ntime = 'time'\nfeatures = [{features}]");
    let rolling = rolling.map(section).unwrap_or_default();
    format!(
        "format = 1
        map = '{map}'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'card', type = 'str' }}, {{ name = 'time', type = 'timestamp' }}, {{ name = 'amount', type = 'f64' }},
            {{ name = 'merchant', type = 'i32' }}, {{ name = 'country', type = 'i32' }}, {{ name = 'device', type = 'i32' }},
            {columns}
        ]
        scores = [{{ name = 'fraud', type = 'f32' }}]
        {rolling}"
    )
}
