//! `EXPLAIN`: lists the steps of a query in the order of their execution, without running it.

use embergrid_base::row::Column;
use embergrid_catalog::Map;
use embergrid_definitions::expr::{Direction, Expr};

use super::{Access, Batch, Join, Plan};

/// The name of a step, and its detail.
type Step = (&'static str, String);

/// Describes a query as a result with a row for each step, and the text columns `step` and `detail`. `map` is
/// `None` for a query without `FROM`. If `plan` is that of a subquery, `outer` is that of the statement
/// around it.
pub fn explain(
    plan: &Plan,
    outer: Option<&Plan>,
    map: Option<&Map>,
    partition_count: u16,
) -> (Vec<Column>, Batch) {
    let first_step = match map {
        Some(map) => {
            let access = Access::choose(map, plan.select().filter.as_ref(), partition_count);
            read_step(&access, map, partition_count)
        }
        None => ("values", "one row".to_owned()),
    };

    let mut steps = vec![first_step];
    steps.extend(steps_on_rows(plan));
    if let Some(outer) = outer {
        steps.push(("key lookup", "the rows of the subquery".to_owned()));
        steps.extend(steps_on_rows(outer));
    }

    let rows = steps.iter().map(|(step, detail)| [Some(*step), Some(detail.as_str())]);
    Batch::of_texts(["step", "detail"], rows)
}

/// The steps that follow the one that reads the rows.
fn steps_on_rows(plan: &Plan) -> Vec<Step> {
    let select = plan.select();
    let mut steps = Vec::new();

    // All parts of a condition have its whole text, which only the last of them shows.
    let before_models = select.scored_filter.as_ref().map(|_| "the terms that read no prediction");
    let before_join = select.joined_filter.as_ref().map(|_| "the terms that read only stored columns");

    if let Some(filter) = &select.filter {
        steps.push(("filter", before_join.or(before_models).unwrap_or(filter.text()).to_owned()));
    }
    for windows in plan.join().into_iter().flat_map(Join::windows) {
        let features: Vec<_> = windows.features().map(|feature| feature.name.as_str()).collect();
        if !features.is_empty() {
            steps.push(("join windows", format!("{}: {}", windows.name, features.join(", "))));
        }
    }
    if let Some(filter) = &select.joined_filter {
        steps.push(("filter", before_models.unwrap_or(filter.text()).to_owned()));
    }
    for predictor in plan.predictors() {
        steps.push(("predict", format!("{}@{}", predictor.version.name, predictor.version.version)));
    }
    if let Some(filter) = &select.scored_filter {
        steps.push(("filter", filter.text().to_owned()));
    }
    if let Some(grouping) = &select.grouping {
        let keys: Vec<_> = grouping.keys.iter().map(Expr::text).collect();
        steps.push(("group", if keys.is_empty() { "all rows".to_owned() } else { keys.join(", ") }));
        if let Some(having) = &grouping.having {
            steps.push(("having", having.text().to_owned()));
        }
    }
    if select.has_distinct_groups {
        steps.push(("distinct", "all columns".to_owned()));
    }
    if !select.order.is_empty() {
        let terms: Vec<_> = select.order.iter().map(sort_term).collect();
        steps.push(("sort", terms.join(", ")));
    }
    if select.offset > 0 {
        steps.push(("offset", select.offset.to_string()));
    }
    if let Some(limit) = select.limit {
        steps.push(("limit", limit.to_string()));
    }
    steps
}

/// The name and the detail of the step that reads the rows. An *affinity* is the part of a key that chooses
/// its partition, and names an entity such as a card.
fn read_step(access: &Access, map: &Map, partition_count: u16) -> Step {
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

/// One term of `ORDER BY`, as SQL.
fn sort_term((expr, direction): &(Expr, Direction)) -> String {
    let order = if direction.is_descending { " DESC" } else { "" };
    format!("{}{order}{}", expr.text(), if direction.nulls_first { " NULLS FIRST" } else { "" })
}
