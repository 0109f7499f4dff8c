//! The map whose entities are erased. Each visit has an address of its own, which `first` and `last` copy
//! wherever they can. In a run with an archive, the map also has scores, counts and a `ttl`.

use embergrid_api::resource::{ResourceFile, map::MapSpec};
use embergrid_catalog::{ChangeSet, Command, Map};

use crate::grid;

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

/// The same map with an archive, and a binding whose scores may come late.
pub(crate) fn archived_birth() -> [Command; 2] {
    [define_archived(false), Command::apply_binding(&grid::binding(MAP, "store_unscored"))]
}

/// Defines the archived map, with the column and the copies of features that are added during a run, or without.
pub(crate) fn define_archived(has_grown: bool) -> Command {
    // A condition, though always true, keeps a copy from sharing the events of its original.
    let copy = |name| format!("{{ name = '{name}', agg = 'count', over = '1h', where = 'amount > 0' }},");
    let added = [
        "{ name = 'tip', type = 'i64', nullable = true },".to_owned(),
        copy("card_copy"),
        copy("device_copy"),
    ];
    let [tip, card_copy, device_copy] = if has_grown { added } else { Default::default() };
    let text = format!(
        "[connection.lake]
        type = 'files'
        directory = '/lake'
        shared = true
        serves = 'archives'
        [map.{MAP}]
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        ttl = '2s'
        archive = {{ connection = 'lake', max_age = '1s' }}
        columns = [
            {{ name = 'amount', type = 'i64' }},
            {{ name = 'card', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'device', type = 'i64' }},
            {{ name = 'shop', type = 'i64' }},
            {{ name = 'address', type = 'str' }},
            {{ name = 'is_fraud', type = 'bool', nullable = true, label = true }},
            {{ name = 'review', type = 'i64', nullable = true, label = true }},
            {tip}
        ]
        scores = [{{ name = 'risk', type = 'f32' }}]
        [map.{MAP}.rolling]
        entity = 'card'
        time = 'time'
        lateness = '10m'
        features = [
            {{ name = 'card_first', agg = 'first', of = 'address', over = '1h' }},
            {{ name = 'card_count', agg = 'count', over = '1h' }},
            {card_copy}
        ]
        [[map.{MAP}.context.windows]]
        entity = 'device'
        features = [
            {{ name = 'device_last', agg = 'last', of = 'address', over = '1h' }},
            {{ name = 'device_count', agg = 'count', over = '1h' }},
            {device_copy}
        ]
        [[map.{MAP}.context.windows]]
        entity = 'shop'
        on = 'is_fraud'
        features = [{{ name = 'fraud_count', agg = 'count', over = '1h' }}]"
    );
    Command::Apply(ChangeSet::parse(&[ResourceFile { place: "visits.toml".into(), text }], None).unwrap())
}

/// Whether the archived map has got its added columns.
pub(crate) fn has_grown(map: &Map) -> bool {
    map.schema().unwrap().column("tip").is_some()
}

/// The address of the visit with this id.
pub(crate) fn address(id: i64) -> String {
    format!("{id:06}@mail")
}

/// The ids of the visits whose addresses are anywhere in some bytes.
pub(crate) fn addresses_in(bytes: &[u8]) -> impl Iterator<Item = i64> {
    bytes.windows(11).filter_map(|text| str::from_utf8(text.strip_suffix(b"@mail")?).ok()?.parse().ok())
}
