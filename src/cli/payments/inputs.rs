//! Computes the inputs of the demo's fraud model from a simulated payment, without the grid.
//!
//! In a cluster, the SQL expressions of `cluster/payments.binding.toml` derive them from the payment and its
//! rolling features (aggregates over the card's earlier payments). This file mirrors those expressions, so
//! the two must change together.

use std::collections::HashMap;

use embergrid_base::row::Scalar::{self, Bool, F32, F64, I32, Null, Str};

use super::{DAY_MS, HOUR_MS, Ledger, Payment, Simulator};

/// The value of `seconds_since_last` for a card without a payment in 30 days: 30 days in seconds.
const LONG_AGO: f64 = 2_592_000.0;
/// The categories of merchants whose goods turn into cash easily.
const RESALABLE: [i32; 8] = [4511, 4829, 5311, 5651, 5732, 5816, 5944, 6051];

/// The model's inputs by name, in its order.
pub type Inputs<'a> = [(&'static str, Scalar<'a>); 30];

impl Payment {
    /// The model's inputs, given the payment's rolling features by column.
    pub(crate) fn inputs<'a>(&self, feature: impl Fn(&str) -> Scalar<'a>) -> Inputs<'a> {
        // NaN propagates through arithmetic like null in SQL.
        let number = |name| feature(name).as_f64().unwrap_or(f64::NAN);
        let coalesce = |value: f64, instead| if value.is_nan() { instead } else { value };
        let single = |name, value: f64| (name, F32(value as f32));
        let column = |name| (name, feature(name));
        let differs =
            |value: Scalar<'_>, name| Bool(value != Null && ![Null, value].contains(&feature(name)));

        let moved = self.distance([number("last_x"), number("last_y")]);
        let pause_ms = self.time as f64 - number("last_time");
        let amount = self.amount;
        let mean = number("mean_14d");
        let max = coalesce(number("max_7d"), 0.0);

        [
            ("amount", F64(amount)),
            ("hour", I32(self.hour)),
            ("merchant_category", I32(self.merchant_category)),
            ("card_present", Bool(self.device.is_none())),
            ("foreign", Bool(self.merchant_country != self.home_country)),
            ("country_changed", differs(Str(self.country), "last_country")),
            single("distance_from_home", self.distance(self.home.map(f64::from))),
            single("distance_from_last", coalesce(moved, 0.0)),
            single("speed_from_last", coalesce(moved / (pause_ms / HOUR_MS as f64 + 0.1), 0.0)),
            single("seconds_since_last", coalesce(pause_ms / 1000.0, LONG_AGO)),
            column("new_merchant"),
            column("new_category"),
            ("new_device", Bool(feature("new_device") == Bool(true))),
            ("other_device", differs(self.device.map_or(Null, Scalar::I64), "first_device")),
            column("count_1h"),
            column("count_24h"),
            column("count_7d"),
            single("sum_1h", number("sum_1h")),
            single("sum_24h", number("sum_24h")),
            single("sum_7d", number("sum_7d")),
            single("max_7d", max),
            single("amount_to_mean", coalesce(amount / mean, 1.0)),
            single("amount_to_max_7d", amount / (max + 1.0)),
            single("amount_deviation", coalesce((amount - mean) / (number("stddev_14d") + 1.0), 0.0)),
            column("small_1h"),
            column("merchants_24h"),
            column("countries_7d"),
            column("devices_7d"),
            single("card_age_days", (self.time - self.issued) as f64 / DAY_MS as f64),
            ("resalable", Bool(RESALABLE.contains(&self.merchant_category))),
        ]
    }

    /// The distance to a point, in kilometres.
    fn distance(&self, [x, y]: [f64; 2]) -> f64 {
        let dx = f64::from(self.place[0]) - x;
        let dy = f64::from(self.place[1]) - y;
        (dx * dx + dy * dy).sqrt()
    }
}

impl Simulator {
    /// Yields each payment with the model's inputs, as computed by a client that keeps the card ledgers
    /// itself.
    pub fn precomputed(self) -> impl Iterator<Item = (Payment, Inputs<'static>)> {
        let mut ledgers: HashMap<String, Ledger> = HashMap::new();
        self.map(move |payment| {
            let ledger = ledgers.entry(payment.card.clone()).or_default();
            let inputs = payment.inputs(ledger.features(&payment));
            ledger.add(payment.clone());
            (payment, inputs)
        })
    }
}
