//! The maps that consecutive views share.

use embergrid_api::resource::map::MapSpec;

use super::*;

#[test]
fn a_catalog_change_recompiles_only_the_maps_that_depend_on_it() {
    let mut bench = Bench::bound("");
    bench.apply(payments(&[ROLLING, BLOCKED]));
    let mut view = View::compile(&bench.catalog).unwrap();
    let mut recompiled = |catalog: &Catalog| {
        let next = view.recompile(catalog).unwrap();
        assert_eq!(format!("{next:?}"), format!("{:?}", View::compile(catalog).unwrap()));
        let changed = next.maps.values().filter(|map| !Arc::ptr_eq(map, &view.maps[&map.map.id]));
        let names = Vec::from_iter(changed.map(|map| map.map.name.clone()));
        view = next;
        names
    };
    assert_eq!(recompiled(&bench.catalog), NOTHING);
    bench.deploy(2);
    assert_eq!(recompiled(&bench.catalog), ["cards"]);
    bench.bind("other", "");
    assert_eq!(recompiled(&bench.catalog), ["cards"]);
    bench.apply(payments(&[ROLLING, BLOCKED, SALES]));
    assert_eq!(recompiled(&bench.catalog), ["payments"]);
    let plain = "format = 1\nmap = 'plain'\nkind = 'plain'\nkey = { name = 'id', type = 'str' }\nttl = '1h'";
    bench.apply(Command::apply_map(&MapSpec::parse_file("plain.toml", plain).unwrap()));
    assert_eq!(recompiled(&bench.catalog), ["plain", "payments"]);
}
