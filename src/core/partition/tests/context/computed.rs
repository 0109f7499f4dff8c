//! Rule 68: computed columns follow their inputs, and refuse no write.

use super::*;

#[test]
fn computed_columns_read_context_and_each_other_and_follow_an_update() {
    let computed =
        "computed = [{ name = 'y', expr = 'x + n' }, { name = 'x', expr = 'amount + 10 * sales' }]\n";
    let mut map = Payments::new(&[computed, ROLLING, SALES]);
    map.pay("a1", &[]);
    assert_eq!(map.pay("a2", &[]), ["a2 n=1 sales=1 x=11 y=12"]);
    assert_eq!(map.update("a2", "SET amount = 5"), ["a2 n=1 sales=1 x=15 y=16"]);
}

#[test]
fn an_error_gives_null_and_is_counted() {
    let computed = "computed = [
        { name = 'x', expr = '6 / amount' }, { name = 'y', expr = 'coalesce(x, -1)' }, { name = 'z', expr = 'amount + 1' },
    ]\n";
    let mut map = Payments::new(&[computed]);
    assert_eq!(map.pay("a1", &[]), ["a1 x=6 y=6 z=2"]);
    assert_eq!(map.update("a1", "SET amount = 0"), ["ComputeError(\"x\")", "a1 y=-1 z=1"]);
}
