//! `EXPLAIN`: the steps of a query, as a result.

use super::{Access, Batch};
use crate::{
    catalog::Map,
    expr::{Direction, Expr, Select},
};
use embergrid_base::row::{Column, Kind, Scalar, tuple};

/// Describes a query: a row for each step, with the text columns `step` and `detail`.
pub fn explain(select: &Select, access: &Access, map: &Map, partition_count: u16) -> (Vec<Column>, Batch) {
    let mut steps = vec![read_step(access, map, partition_count)];
    steps.extend(select.filter.iter().map(|filter| ("filter", filter.text().to_owned())));
    if let Some(grouping) = &select.grouping {
        let keys: Vec<_> = grouping.keys.iter().map(Expr::text).collect();
        steps.push(("group", if keys.is_empty() { "all rows".to_owned() } else { keys.join(", ") }));
        steps.extend(grouping.having.iter().map(|having| ("having", having.text().to_owned())));
    }
    if !select.order.is_empty() {
        steps.push(("sort", select.order.iter().map(sort_term).collect::<Vec<_>>().join(", ")));
    }
    steps.extend(select.limit.map(|rows| ("limit", rows.to_string())));
    let mut batch = Batch::default();
    for (step, detail) in steps {
        let mut row = Vec::new();
        [step, &detail].into_iter().for_each(|text| tuple::push(&mut row, Scalar::Str(text)));
        batch.push(&row);
    }
    (["step", "detail"].map(|name| Column::new(name, Kind::Str).nullable()).into(), batch)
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
