//! `EXPLAIN`: the steps of a query, as a result.

use embergrid_base::row::Column;
use embergrid_catalog::Map;
use embergrid_definitions::expr::{Direction, Expr};

use super::{Access, Batch, Plan};

/// Describes a query: a row for each step, with the text columns `step` and `detail`. `map` is none without
/// `FROM`.
pub fn explain(plan: &Plan, map: Option<&Map>, partition_count: u16) -> (Vec<Column>, Batch) {
    let select = plan.select();
    let mut steps = vec![match map {
        Some(map) => {
            read_step(&Access::choose(map, select.filter.as_ref(), partition_count), map, partition_count)
        }
        None => ("values", "one row".to_owned()),
    }];
    steps.extend(select.filter.iter().map(|filter| ("filter", filter.text().to_owned())));
    steps.extend(
        plan.predictors().map(|it| ("predict", format!("{}@{}", it.version.name, it.version.version))),
    );
    if let Some(grouping) = &select.grouping {
        let keys: Vec<_> = grouping.keys.iter().map(Expr::text).collect();
        steps.push(("group", if keys.is_empty() { "all rows".to_owned() } else { keys.join(", ") }));
        steps.extend(grouping.having.iter().map(|having| ("having", having.text().to_owned())));
    }
    steps.extend(select.has_distinct_groups.then(|| ("distinct", "all columns".to_owned())));
    if !select.order.is_empty() {
        steps.push(("sort", select.order.iter().map(sort_term).collect::<Vec<_>>().join(", ")));
    }
    steps.extend((select.offset > 0).then(|| ("offset", select.offset.to_string())));
    steps.extend(select.limit.map(|rows| ("limit", rows.to_string())));
    Batch::of_texts(
        ["step", "detail"],
        steps.iter().map(|(step, detail)| [Some(*step), Some(detail.as_str())]),
    )
}

fn read_step(access: &Access, map: &Map, partition_count: u16) -> (&'static str, String) {
    let partitions = format!("{} of {partition_count} partitions", access.partitions(partition_count).len());
    match access {
        Access::Entities(_) if map.has_affinity_index => ("index lookup", partitions),
        Access::Scan | Access::Entities(_) => ("scan", partitions),
        Access::Rows(_) => ("key lookup", partitions),
        Access::BareKeys(keys) => {
            let others = "but all are asked, and any that holds keys with an affinity is scanned";
            ("key lookup", format!("{} of {partition_count} partitions, {others}", keys.len()))
        }
    }
}

fn sort_term((expr, direction): &(Expr, Direction)) -> String {
    let order = if direction.is_descending { " DESC" } else { "" };
    format!("{}{order}{}", expr.text(), if direction.nulls_first { " NULLS FIRST" } else { "" })
}
