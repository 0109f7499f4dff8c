//! The fraud schemes of the payment simulator.
//!
//! An [`Attack`] is a short series of payments by a thief with one card. The simulator alternates between
//! [`Attack::purchase`] and [`Attack::next`] until it is over. Some fraudulent payments deliberately resemble
//! the owner's.

use super::{
    card::{Card, Purchase},
    draw::Draw,
    world::{COUNTRIES, Place, World, kind},
};

const MINUTE_MS: f64 = 60_000.0;

/// An ongoing attack on a card.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attack {
    scheme: Scheme,
    /// The number of payments that the thief has yet to make.
    left: u32,
    /// The location of the thief, or of the thief's device.
    place: Place,
    country: usize,
    /// The id of the thief's device, which is the time of its first use; `None` if the thief uses the
    /// owner's.
    device: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Scheme {
    /// A stolen card is used in shops near its home until the owner notices.
    Stolen,
    /// A leaked card number is tested with tiny amounts online, then used once or twice.
    Testing,
    /// The owner's account is taken over, and used for expensive online purchases over several days.
    Takeover,
    /// A copy of the card is used in another country while the owner pays at home.
    Clone,
}

const SCHEMES: [Scheme; 4] = [Scheme::Stolen, Scheme::Testing, Scheme::Takeover, Scheme::Clone];

impl Attack {
    /// Starts an attack on `card`, with a random scheme.
    pub(super) fn on(card: &Card, now: i64, draw: &mut Draw) -> Attack {
        let scheme = draw.one_of(&SCHEMES);
        let (min, max) = match scheme {
            Scheme::Stolen => (3, 12),
            Scheme::Testing => (5, 16),
            Scheme::Takeover => (2, 7),
            Scheme::Clone => (2, 6),
        };

        let abroad = match scheme {
            Scheme::Stolen => false,
            Scheme::Testing | Scheme::Takeover => draw.chance(0.5),
            Scheme::Clone => true,
        };
        let country = if abroad { draw.below(COUNTRIES.len()) } else { card.country };
        let place = if abroad { COUNTRIES[country].centre() } else { card.home };
        Attack {
            scheme,
            left: (min + draw.below(max - min + 1)) as u32,
            place: place.near(60.0, draw),
            country,
            device: (!draw.chance(0.25)).then_some(now),
        }
    }

    /// Draws the time of the thief's next payment; `None` when the attack is over.
    pub(super) fn next(&self, now: i64, draw: &mut Draw) -> Option<i64> {
        let minutes = match self.scheme {
            Scheme::Stolen => draw.between(2.0, 30.0),
            Scheme::Testing if self.left > 2 => draw.between(0.05, 1.5),
            Scheme::Testing => draw.between(5.0, 120.0),
            Scheme::Takeover => draw.between(20.0, 900.0),
            Scheme::Clone => draw.between(10.0, 120.0),
        };
        (self.left > 0).then_some(now + (minutes * MINUTE_MS) as i64)
    }

    /// Draws the thief's next purchase, and counts it as made.
    pub(super) fn purchase(&mut self, card: &Card, world: &World, draw: &mut Draw) -> Purchase {
        // These are merchant category codes (ISO 18245), which `kind` turns into indexes.
        const GOODS: [usize; 6] = [kind(5311), kind(5411), kind(5541), kind(5651), kind(5732), kind(5944)];
        const ONLINE: [usize; 5] = [kind(4829), kind(5732), kind(5816), kind(6051), kind(4511)];
        const TRIFLES: [usize; 3] = [kind(5816), kind(5968), kind(5942)];

        // All but the last two payments of this scheme are tiny tests.
        let testing = self.scheme == Scheme::Testing && self.left > 2;
        self.left -= 1;
        // `factor` scales the owner's usual amount, and `present` is false for an online payment.
        let (category, factor, present) = match self.scheme {
            Scheme::Stolen => (draw.one_of(&GOODS), draw.between(0.8, 3.5), draw.chance(0.85)),
            Scheme::Testing if testing => (draw.one_of(&TRIFLES), draw.between(0.02, 0.15), false),
            Scheme::Testing => (draw.one_of(&ONLINE), draw.between(1.5, 5.0), false),
            Scheme::Takeover => (draw.one_of(&ONLINE), draw.between(0.8, 4.0), false),
            Scheme::Clone => (draw.one_of(&GOODS), draw.between(0.8, 3.0), true),
        };

        let hub = if present || draw.chance(0.4) { self.country } else { draw.below(COUNTRIES.len()) };
        let merchant = world.close(self.place, hub, category, draw);
        Purchase {
            merchant,
            cents: card.cents(category, factor, draw),
            present,
            place: if present { world.place(merchant) } else { self.place },
            country: self.country,
            other_device: self.device,
            fraud: true,
        }
    }
}
