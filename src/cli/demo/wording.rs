//! Stored decisions and reasons in the words of a fraud analyst.
//!
//! The reasons of a payment are the groups of features that raised its fraud score most. The demo's alerts
//! turn each into a short phrase, such as "new device".

use embergrid_api::{
    report::reasons::{Reason, StoredReasons},
    resource::decision::FALLBACK_SUFFIX,
};

use super::bundle::DECLINE;
use crate::figures::whole;

/// The longest sentence on a terminal of 80 columns, after the name of the step.
const WIDTH: usize = 66;

/// For example "declined: 13th payment in an hour, new device". Weaker reasons are left out if they do not
/// fit, or have no phrase.
pub(super) fn sentence(decision: &str, why: &StoredReasons) -> String {
    let mut sentence = if decision == DECLINE { "declined" } else { "held for review" }.to_owned();
    for (rank, reason) in why.reasons.iter().enumerate() {
        let Some(phrase) = phrase(reason).or_else(|| (rank == 0).then(|| reason.name.clone())) else {
            continue;
        };
        let longer = format!("{sentence}{} {phrase}", if rank == 0 { ':' } else { ',' });
        if longer.len() > WIDTH {
            break;
        }
        sentence = longer;
    }
    sentence
}

/// The name of the rule in a stored value such as `high@1`. Returns `None` for a fallback: a late score has
/// caused that decision, so neither the rule nor the reasons explain it.
pub(super) fn matched_rule(stored: &str) -> Option<&str> {
    if stored.ends_with(FALLBACK_SUFFIX) {
        return None;
    }
    stored.split('@').next()
}

/// The most telling value among the features of a reason; none if no value stands out.
fn phrase(reason: &Reason) -> Option<String> {
    PHRASES.iter().find_map(|(feature, least, phrase)| {
        let value = reason.values.get(*feature)?;
        value.as_f64().or(value.as_bool().map(f64::from)).filter(|value| value >= least).map(phrase)
    })
}

/// A feature, its least value that is worth a mention, and the words for that value.
type Phrase = (&'static str, f64, fn(f64) -> String);

/// The phrases, in order of preference. A feature counts only the earlier payments, so an ordinal adds one
/// for the payment itself.
const PHRASES: [Phrase; 19] = [
    ("small_1h", 2.0, |count| format!("{count} tiny payments just before")),
    ("count_1h", 1.0, |count| format!("{} payment in an hour", ordinal(count as u64 + 1))),
    ("count_24h", 2.0, |count| format!("{} payment in a day", ordinal(count as u64 + 1))),
    ("amount_to_mean", 2.0, |ratio| format!("{}x the usual amount", whole(ratio))),
    ("amount", 200.0, |_| "large amount".into()),
    ("sum_1h", 100.0, |sum| format!("{} spent in an hour", whole(sum))),
    ("sum_24h", 100.0, |sum| format!("{} spent in a day", whole(sum))),
    ("new_device", 1.0, |_| "new device".into()),
    ("other_device", 1.0, |_| "not the usual device".into()),
    ("devices_7d", 2.0, |count| format!("{count} devices in a week")),
    ("speed_from_last", 1_000.0, |_| "impossible travel".into()),
    ("distance_from_home", 20.0, |km| format!("{} km from home", whole(km))),
    ("country_changed", 1.0, |_| "change of country".into()),
    ("foreign", 1.0, |_| "foreign merchant".into()),
    ("resalable", 1.0, |_| "goods easy to resell".into()),
    ("new_category", 1.0, |_| "new kind of merchant".into()),
    ("new_merchant", 1.0, |_| "new merchant".into()),
    ("hour", 0.0, |hour| format!("around {hour:02}:30")),
    ("card_age_days", 0.0, |days| format!("card {} days old", whole(days))),
];

fn ordinal(number: u64) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sentence_says_only_what_the_values_show_and_fits_a_line() {
        let why = |count_1h: u32, new_device: bool| {
            let reasons = [
                ("pace", json!({ "count_1h": count_1h })),
                ("device", json!({ "new_device": new_device })),
                ("location", json!({ "speed_from_last": null, "distance_from_home": 12_000.4 })),
            ];
            let reasons =
                reasons.map(|(name, values)| json!({ "name": name, "contribution": 1, "values": values }));
            serde_json::from_value(json!({ "revision": 1, "reasons": reasons })).unwrap()
        };
        assert_eq!(
            sentence("decline", &why(12, true)),
            "declined: 13th payment in an hour, new device, 12,000 km from home"
        );
        assert_eq!(
            sentence("review", &why(21, false)),
            "held for review: 22nd payment in an hour, 12,000 km from home"
        );
    }

    #[test]
    fn a_fallback_has_matched_no_rule() {
        assert_eq!(["high@1", "high@1:fallback"].map(matched_rule), [Some("high"), None]);
    }

    #[test]
    fn every_phrase_is_for_a_feature_of_the_model() {
        let manifest = super::super::bundle::manifest().unwrap();
        for (feature, ..) in PHRASES {
            assert!(manifest.inputs[0].features.iter().any(|name| name == feature), "{feature}");
        }
    }
}
