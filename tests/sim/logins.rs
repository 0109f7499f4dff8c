//! The event map whose windows the purchases look up: the logins of merchants.
//!
//! Like a purchase, each login has a weight that no other event of its merchant has, so a sum of weights says
//! which logins were counted.

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::{Builder, Scalar, Schema};
use embergrid_catalog::Command;
use embergrid_types::Timestamp;

pub(crate) const MAP: &str = "logins";
/// The name of the purchases' lookup, and so of its `bool` column.
pub(crate) const LOOKUP: &str = "logins";
/// The sums of the weights in a purchase: one that it has from the start, and one that is added during a run.
pub(crate) const SUM: &str = "logins_sum";
pub(crate) const ADDED_SUM: &str = "logins_added_sum";

/// Defines the map. Its windows outlast a run, and no purchase is too late for them.
pub(crate) fn define() -> Command {
    let text = format!(
        "format = 1
        map = '{MAP}'
        key = {{ name = 'id', type = 'i64', affinity = 'merchant' }}
        columns = [
            {{ name = 'weight', type = 'i64' }},
            {{ name = 'merchant', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
        ]
        [rolling]
        entity = 'merchant'
        time = 'time'
        lateness = '10m'
        features = [
            {{ name = 'sum', agg = 'sum', of = 'weight', over = '1h' }},
            {{ name = 'added_sum', agg = 'sum', of = 'weight', over = '2h' }},
        ]"
    );
    Command::apply_map(&MapSpec::parse_file("logins.toml", &text).unwrap())
}

/// The table that defines the purchases' lookup, with the added column or without.
pub(crate) fn lookup(has_added: bool) -> String {
    let added = if has_added { ", 'added_sum'" } else { "" };
    format!(
        "[[context.lookups]]
        name = '{LOOKUP}'
        windows = '{MAP}.merchant'
        key = 'merchant'
        columns = ['sum'{added}]"
    )
}

/// The row of a login that has this digit among the events of its merchant.
pub(crate) fn pack(schema: &Schema, merchant: i64, digit: u32, time: Timestamp) -> Vec<u8> {
    let mut row = Builder::new(schema);
    row.set_named("weight", Scalar::I64(4_i64.pow(digit))).unwrap();
    row.set_named("merchant", Scalar::I64(merchant)).unwrap();
    row.set_named("time", Scalar::Timestamp(time)).unwrap();
    row.finish().unwrap()
}
