//! A section that counts by one column, and is read by another. Here a card pays a shop, which may pay in
//! turn.

use super::*;

fn section(entity: &str, read_by: &str) -> String {
    format!(
        "[[context.windows]]\nentity = '{entity}'\nread_by = '{read_by}'\n\
         features = [{{ name = 'other', agg = 'count', over = '10s' }}]\n"
    )
}

fn to(shop: &str) -> [(&str, Scalar<'_>); 1] {
    [("shop", Scalar::Str(shop))]
}

#[test]
fn a_sender_sees_what_it_has_received() {
    let mut map = Payments::new(&[ROLLING, SALES, &section("shop", "card")]);
    assert_eq!(map.pay("a1", &to("m")), ["a1 n=0 other=0 sales=0"]);
    assert_eq!(map.pay("b1", &to("m")), ["b1 n=0 other=0 sales=1"]);
    assert_eq!(map.pay("m1", &to("m")), ["m1 n=0 other=2 sales=2"], "a transfer does not count itself");
    assert_eq!(map.pay("m2", &[("shop", Scalar::Null)]), ["m2 n=1 other=3"]);
}

#[test]
fn a_row_without_a_key_to_read_still_counts() {
    let mut map = Payments::new(&[ROLLING, &section("card", "shop")]);
    assert_eq!(map.pay("a1", &[("shop", Scalar::Null)]), ["a1 n=0"]);
    assert_eq!(map.pay("b1", &to("a")), ["b1 n=0 other=1"]);
}
