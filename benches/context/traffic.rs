//! The payments of the `rolling` bench, spread over many merchants and devices, and the context that they
//! read.

use std::fmt::Write;

use embergrid_types::Timestamp;

use crate::cards::{self, Cards, Payment, Samples};

/// Cards, and so customers. Together they pay about 1,100 times an hour.
pub(crate) const CARDS: u64 = 20_000;
const MERCHANTS: i32 = 10_000;

/// Inputs of the model, and the context columns that they are bound to. The model was not trained on these,
/// which costs no time.
pub(crate) const INPUTS: [(&str, &str); 3] = [
    ("distance_from_last", "merchant_count_24h"),
    ("devices_7d", "device_count_24h"),
    ("card_age_days", "customer_age_days"),
];

/// The definition of a map, and the traffic that it gets.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Variant {
    /// The card's 12 rolling features.
    Plain,
    /// Also three features each of the merchant and the device, and a lookup of the customer.
    Context,
    /// Also the merchant's distinct cards. Every fifth payment goes to one merchant.
    Hot,
}

impl Variant {
    /// The rest of a schema file that ends within `[rolling]`.
    ///
    /// The payments in flight span up to three hours, so the default lateness would make some of them miss
    /// their reads.
    pub(crate) fn definition(self, deadline_ms: u64) -> String {
        const LATENESS: &str = "lateness = '12h'";
        let distinct = match self {
            Self::Plain => return LATENESS.to_owned(),
            Self::Context => "",
            Self::Hot => "{ name = 'merchant_cards_24h', agg = 'distinct', of = 'card', over = '24h' },",
        };
        format!(
            "{LATENESS}
            [context]
            deadline_ms = {deadline_ms}
            [[context.windows]]
            entity = 'merchant'
            features = [
                {{ name = 'merchant_count', agg = 'count', over = ['1h', '24h'] }},
                {{ name = 'merchant_sum_24h', agg = 'sum', of = 'amount', over = '24h' }},
                {distinct}
            ]
            [[context.windows]]
            entity = 'device'
            features = [
                {{ name = 'device_count', agg = 'count', over = ['1h', '24h'] }},
                {{ name = 'device_sum_24h', agg = 'sum', of = 'amount', over = '24h' }},
            ]
            [[context.lookups]]
            name = 'customer'
            map = 'customers'
            key = 'card'
            columns = ['age_days']
            static = true"
        )
    }

    /// Further lines under `[features]` of the binding. Without context, the model reads as many columns of
    /// the payment.
    pub(crate) fn bound_inputs(self) -> String {
        if self == Self::Plain {
            return String::new();
        }
        INPUTS.iter().map(|(input, column)| format!("{input} = '{column}'")).collect::<Vec<_>>().join("\n")
    }
}

/// Endless payments in order of time, the same for the same arguments.
pub(crate) struct Traffic<'a> {
    cards: Cards<'a>,
    variant: Variant,
}

impl<'a> Traffic<'a> {
    pub(crate) fn new(samples: &'a Samples, variant: Variant) -> Self {
        Self { cards: Cards::new(samples, CARDS, cards::SPREAD), variant }
    }

    /// The expected number of payments in so many days.
    pub(crate) fn payments_in(&self, days: u32) -> usize {
        self.cards.payments_in(days)
    }

    /// The next payments. All [`Cards`] share their usual merchants and devices, so here each card gets its
    /// own.
    pub(crate) fn take(&mut self, count: usize) -> Vec<Payment> {
        let spread = |mut payment: Payment| {
            let card: i32 = payment.card.trim_start_matches("card-").parse().expect("a number");
            let is_hot = self.variant == Variant::Hot && payment.id % 5 == 0;
            payment.event.merchant =
                if is_hot { MERCHANTS } else { (13 * card + payment.event.merchant) % MERCHANTS };
            payment.device += 2 * card;
            payment
        };
        self.cards.by_ref().take(count).map(spread).collect()
    }
}

/// The card of each customer, and its age in days.
pub(crate) fn customers() -> impl Iterator<Item = (String, f32)> {
    (0..CARDS).map(|card| (format!("card-{card:07}"), (card % 2_000) as f32))
}

/// The payments as a file for `map load`.
pub(crate) fn csv(samples: &Samples, payments: &[Payment]) -> String {
    let mut text = format!("id,card,time,amount,merchant,country,device,{}\n", samples.others.join(","));
    for Payment { id, card, event, device, others, .. } in payments {
        let time = Timestamp(event.time);
        let others = others.map(|value| value.to_string()).join(",");
        writeln!(
            text,
            "{id},{card},{time},{},{},{},{device},{others}",
            event.amount, event.merchant, event.country
        )
        .expect("a string");
    }
    text
}
