//! Dates, months and local days.

use super::*;

#[test]
fn the_calendar_is_that_of_postgresql_and_duckdb() {
    for text in [
        "at + INTERVAL '1 year' = '2025-02-28 23:59:58.25' AND INTERVAL 1 MONTH + at = '2024-03-29 23:59:58.25'",
        "DATE '2025-03-31' - INTERVAL '1 month 1 day' = '2025-02-27' AND at + -INTERVAL '1 month' < '2024-01-30'",
        "at::DATE - small * INTERVAL '1 month' = '2023-07-29' AND at::DATE + '1 year'::INTERVAL = '2025-02-28'",
        "DATE '1968-03-31' + (INTERVAL '-1 month') = '1968-02-29' AND '2 days'::INTERVAL = INTERVAL (1 + 1) DAY",
        "date(at) = '2024-02-29' AND date('2024-02-29 10:00') = at::DATE",
        "(at AT TIME ZONE 'Europe/Paris')::DATE = '2024-03-01'",
        "date_trunc('day', at AT TIME ZONE 'Europe/Paris') = '2024-03-01'",
        "date_trunc('day', at, 'Europe/Paris') = '2024-02-29 23:00'",
        "date_trunc('hour', at, coalesce(gone, 'Asia/Kolkata')) = '2024-02-29 23:30'",
        "date_trunc('hour', TIMESTAMPTZ '2024-10-27 00:30', 'Europe/Paris') = '2024-10-27 00:00'",
        "date_part('dow', at) = 4 AND year(at) = 2024 AND month(at) = 2 AND day(at) = 29 AND hour(at) = 23",
        "date_diff('day', at, DATE '2024-03-01') = 1 AND date_diff('months', at, DATE '2023-12-31') = -2",
        "date_diff('week', at, DATE '2024-03-06') = 0 AND date_diff('year', DATE '2023-12-31', at) = 1",
        "strftime(at, '%a %-m/%d/%Y %X.%g, 100%%') = 'Thu 2/29/2024 23:59:58.250, 100%'",
        "strftime('%y', DATE '1924-01-01') = '24'",
        "at - NULL IS NULL AND NULL - at IS NULL AND NULL + INTERVAL '1 month' IS NULL",
    ] {
        assert_eq!(value(text), "true", "{text}");
    }
}

#[test]
fn months_only_shift_times() {
    for (text, expected) in [
        ("at - at > INTERVAL '1 month'", "no fixed length"),
        ("at + 2 * INTERVAL '1 month 1 day'", "no fixed length"),
        ("small + INTERVAL '1' YEAR", "not to integer"),
        ("at + 1.5 * INTERVAL '1 month'", "by an integer"),
        ("at + big * INTERVAL '1 month'", "outside of the years"),
        ("at - INTERVAL '2024 years'", "outside of the years"),
        ("date_trunc('day', at, 'Paris')", "no time zone"),
        ("strftime(at, '%Q')", "`%Q` is not supported"),
    ] {
        assert!(value(text).contains(expected), "{text}: {}", value(text));
    }
}

#[test]
fn the_current_date_is_that_of_now() {
    let scope = Scope::plain(None).with_now(Some(Timestamp(86_400_005)));
    let expr =
        Expr::parse("current_date - 1 = '1970-01-01' AND current_timestamp - today() = 5", &scope).unwrap();
    assert_eq!(
        expr.eval(&RowInput::plain(&[], KeyRef::I64(1), &StepBudget::for_row())),
        Ok(Value::Bool(true))
    );
    assert!(value("at < current_date").starts_with("current_date at column 6 would change the result"));
}
