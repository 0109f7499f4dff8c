//! A card in the payment simulator, and its owner's habits: home, waking hours, preferred shops and spending.
//!
//! The habits are drawn once per card, and then shape the time, merchant and amount of each legitimate
//! payment. Countries and categories are indexes into [`COUNTRIES`] and [`CATEGORIES`], and times are
//! milliseconds since the Unix epoch.

use super::{
    DAY_MS, HOUR_MS,
    draw::Draw,
    world::{CATEGORIES, COUNTRIES, Merchant, Place, World, kind},
};

/// A card and its owner's profile.
#[derive(Clone, Debug)]
pub(super) struct Card {
    pub(super) country: usize,
    pub(super) home: Place,
    /// Multiplies every category's usual amount.
    pub(super) wealth: f64,
    /// The mean time between payments, in milliseconds.
    pace: f64,
    /// The local hour at which the owner gets up.
    rises: i64,
    /// The owner's weight for each category.
    taste: [f64; CATEGORIES.len()],
    /// Two merchants near home for each category, in the order of the categories.
    favourites: Vec<Merchant>,
    trip: Option<Trip>,
    pub(super) issued: i64,
}

#[derive(Clone, Copy, Debug)]
struct Trip {
    country: usize,
    stay: Place,
    until: i64,
}

/// A payment about to be made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purchase {
    pub(super) merchant: Merchant,
    pub(super) cents: i64,
    /// Whether the card is physically present; false for an online payment.
    pub(super) present: bool,
    /// The location of the card, or of the device for an online payment.
    pub(super) place: Place,
    /// The country of that place.
    pub(super) country: usize,
    /// The id of the device for an online payment, unless it is the owner's usual one. The id is the time of
    /// the device's first use.
    pub(super) other_device: Option<i64>,
    pub(super) fraud: bool,
}

/// The owner's spending pattern for one payment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mood {
    /// Ordinary spending.
    Usual,
    /// A shopping spree: several shops, with higher amounts.
    Spree,
    /// A series of small purchases, such as games or fares.
    Small,
}

impl Card {
    pub(super) fn new(since: i64, country: usize, world: &World, draw: &mut Draw) -> Card {
        let home = COUNTRIES[country].centre().near(200.0, draw);
        let taste = CATEGORIES.each_ref().map(|category| category.share * draw.skewed());
        let favourites = (0..CATEGORIES.len()).flat_map(|category| [category; 2]);
        let favourites = favourites.map(|category| world.close(home, country, category, draw)).collect();
        Card {
            country,
            home,
            wealth: 0.5 + 0.7 * draw.skewed(),
            pace: DAY_MS as f64 / draw.between(1.5, 6.0),
            rises: 5 + draw.below(6) as i64,
            taste,
            favourites,
            trip: None,
            issued: since - draw.below(1000) as i64 * DAY_MS,
        }
    }

    /// Draws the time of the owner's next payment, mostly within waking hours.
    pub(super) fn next(&self, now: i64, draw: &mut Draw) -> i64 {
        let pause = self.pace * (0.01 + 0.64 * draw.skewed());
        let then = now + pause as i64;
        let country = self.trip.map_or(self.country, |trip| trip.country);
        let awake = (local_hour(then, country) as i64 - self.rises).rem_euclid(24);
        if awake < 16 || draw.chance(0.05) {
            return then;
        }

        // The owner is asleep 16 hours after rising: postpone the payment to the next morning.
        then + (24 - awake) * HOUR_MS + (draw.between(0.0, 4.0) * HOUR_MS as f64) as i64
    }

    pub(super) fn purchase(&mut self, now: i64, mood: Mood, world: &World, draw: &mut Draw) -> Purchase {
        self.travel(now, draw);
        let category = self.category(mood, draw);

        let (country, around) = self.trip.map_or((self.country, self.home), |trip| (trip.country, trip.stay));
        let present = !draw.chance(CATEGORIES[category].online);
        let merchant = if !present && draw.chance(0.25) {
            world.merchant(draw.weighted(COUNTRIES.iter().map(|country| country.share)), category, draw)
        } else if self.trip.is_none() && draw.chance(0.7) {
            self.favourites[2 * category + draw.below(2)]
        } else {
            world.close(around, country, category, draw)
        };

        let factor = match mood {
            Mood::Usual if draw.chance(0.015) => draw.between(3.0, 12.0),
            Mood::Usual => 1.0,
            Mood::Spree => draw.between(0.8, 3.0),
            Mood::Small => draw.between(0.05, 0.4),
        };
        Purchase {
            merchant,
            cents: self.cents(category, factor, draw),
            present,
            place: if present { world.place(merchant) } else { around.near(15.0, draw) },
            country,
            other_device: (!present && draw.chance(0.02)).then_some(now),
            fraud: false,
        }
    }

    /// Draws the owner's price for a purchase in this category, multiplied by `factor`.
    pub(super) fn cents(&self, category: usize, factor: f64, draw: &mut Draw) -> i64 {
        let spread = 0.4 + 0.6 * draw.skewed();
        let cents = CATEGORIES[category].cents * self.wealth.sqrt() * spread * factor;
        // Many prices end in 99.
        let cents = cents as i64;
        if draw.chance(0.3) { (cents / 100 * 100 - 1).max(49) } else { cents.max(25) }
    }

    fn category(&self, mood: Mood, draw: &mut Draw) -> usize {
        // These are merchant category codes (ISO 18245), which `kind` turns into indexes.
        const SHOPS: [usize; 5] = [kind(5311), kind(5651), kind(5732), kind(5942), kind(5944)];
        const TRIFLES: [usize; 3] = [kind(4111), kind(5814), kind(5816)];
        match mood {
            Mood::Usual => draw.weighted(self.taste.iter().copied()),
            Mood::Spree => draw.one_of(&SHOPS),
            Mood::Small => draw.one_of(&TRIFLES),
        }
    }

    /// Ends a trip that is over, or occasionally starts one.
    fn travel(&mut self, now: i64, draw: &mut Draw) {
        match self.trip {
            Some(trip) if now > trip.until => self.trip = None,
            None if draw.chance(0.004) => {
                let country = draw.below(COUNTRIES.len());
                let stay = COUNTRIES[country].centre().near(150.0, draw);
                let until = now + (draw.between(1.0, 12.0) * DAY_MS as f64) as i64;
                self.trip = Some(Trip { country, stay, until });
            }
            Some(_) | None => {}
        }
    }
}

/// The local hour of the day in a country.
pub(super) fn local_hour(time: i64, country: usize) -> usize {
    ((time.div_euclid(HOUR_MS) + COUNTRIES[country].utc_hours).rem_euclid(24)) as usize
}
