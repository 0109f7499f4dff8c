//! The map whose entities are erased. Each visit has an address of its own, which `first` and `last` copy
//! wherever they can.

use embergrid_api::resource::map::MapSpec;
use embergrid_catalog::Command;

pub(crate) const MAP: &str = "visits";

/// With the long deadline, a write keeps the values of one section while it repeats the read of another.
const DEFINITION: &str = "format = 1
    map = 'visits'
    key = { name = 'id', type = 'i64', affinity = 'card' }
    columns = [
        { name = 'amount', type = 'i64' },
        { name = 'card', type = 'i64' },
        { name = 'time', type = 'timestamp' },
        { name = 'device', type = 'i64' },
        { name = 'shop', type = 'i64' },
        { name = 'address', type = 'str' },
        { name = 'is_fraud', type = 'bool', nullable = true, label = true },
    ]
    computed = [{ name = 'either', expr = 'coalesce(device_last, shop_first)' }]
    [rolling]
    entity = 'card'
    time = 'time'
    lateness = '10m'
    features = [{ name = 'card_first', agg = 'first', of = 'address', over = '1h' }]
    [context]
    deadline_ms = 1000
    [[context.windows]]
    entity = 'device'
    features = [{ name = 'device_last', agg = 'last', of = 'address', over = '1h' }]
    [[context.windows]]
    entity = 'shop'
    features = [{ name = 'shop_first', agg = 'first', of = 'address', over = '1h' }]
    [[context.windows]]
    entity = 'shop'
    on = 'is_fraud'
    features = [{ name = 'fraud_last', agg = 'last', of = 'address', over = '1h' }]";

pub(crate) fn birth() -> Command {
    Command::apply_map(&MapSpec::parse_file("visits.toml", DEFINITION).unwrap())
}

/// The address of the visit with this id.
pub(crate) fn address(id: i64) -> String {
    format!("{id:06}@mail")
}

/// The ids of the visits whose addresses are anywhere in some bytes.
pub(crate) fn addresses_in(bytes: &[u8]) -> impl Iterator<Item = i64> {
    bytes.windows(11).filter_map(|text| str::from_utf8(text.strip_suffix(b"@mail")?).ok()?.parse().ok())
}
