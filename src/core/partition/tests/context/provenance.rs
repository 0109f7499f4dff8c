//! The provenance of the values of `first`, `last` and `sequence` (protocol rule 95).

use embergrid_base::row::{RowRef, Scalar};
use embergrid_definitions::rolling::Tag;

use super::{Payments, ROLLING, SALES};

pub(super) const LAST_SHOP: &str = "[rolling]\nentity = 'card'\ntime = 'time'\nlateness = '2s'\n\
    features = [{ name = 'last_shop', agg = 'last', of = 'shop', over = '10s' }]\n";
pub(super) const FIRST_AMOUNT: &str = "[[context.windows]]\nentity = 'shop'\nfeatures = [\
    { name = 'first', agg = 'first', of = 'amount', over = '10s' }, { name = 'sum', agg = 'sum', of = 'amount', over = '10s' }]\n";

fn provenance(map: &Payments, row: &str, feature: &str) -> Vec<Tag> {
    let record = map.record(row).unwrap();
    let column = map.schema().require(&format!("__from_{feature}")).unwrap();
    let row = RowRef::new(map.schema(), record.value()).unwrap();
    Tag::unpack(row.variable_bytes(column).unwrap_or_default()).collect()
}

#[test]
fn a_copy_keeps_its_provenance_when_its_row_is_labelled() {
    let mut map = Payments::new(&[LAST_SHOP, FIRST_AMOUNT]);
    map.pay("a1", &[]);
    map.pay("b2", &[("shop", Scalar::Str("t"))]);
    map.pay("c3", &[]);
    assert_eq!(provenance(&map, "a1", "first"), []);

    map.update("c3", "SET loss = 2");
    assert_eq!(provenance(&map, "c3", "first"), [Tag::of("card", b"a"), Tag::of("shop", b"s")]);
}

#[test]
fn the_provenance_of_a_sequence_names_each_entity_of_its_events_once() {
    let windows = SALES.replace("'count'", "'sequence', of = ['amount'], n = 3");
    let mut map = Payments::new(&[ROLLING, &windows]);
    for row in ["a1", "b2", "a3", "c4"] {
        map.pay(row, &[]);
    }
    let mut tags = [Tag::of("card", b"a"), Tag::of("card", b"b"), Tag::of("shop", b"s")];
    tags.sort();
    assert_eq!(provenance(&map, "c4", "sales"), tags);
}

#[test]
fn the_longest_text_has_room_for_its_provenance() {
    let mut map = Payments::new(&[LAST_SHOP, FIRST_AMOUNT]);
    let shop = "s".repeat(254);
    map.pay("a1", &[("shop", Scalar::Str(&shop))]);
    assert!(map.pay("a2", &[])[0].contains(&format!(" {shop} ")));
    assert_eq!(provenance(&map, "a2", "last_shop"), [Tag::of("shop", shop.as_bytes())]);
}

#[test]
fn a_map_without_other_entities_has_no_provenance() {
    assert_eq!(Payments::new(&[LAST_SHOP]).schema().column("__from_last_shop"), None);
}
