//! The effect of each XGBoost objective, the loss that a model was trained with, on its predictions.
//!
//! A model adds the leaves of its trees to a base value, which gives the *margin*. The objective determines
//! the *link* function that turns the margin into a prediction. The file stores the base score as a
//! prediction, so the objective also determines how to convert it back to a margin.

use super::super::operators::Link;

/// The major and minor version of the XGBoost that wrote a file.
pub(super) type Version = (u32, u32);

/// The parts of an objective that affect predictions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Objective {
    pub(super) link: Option<Link>,
    base: Base,
    /// Whether it predicts the probability of class 1. `reg:logistic` has the same link, and is a regression.
    is_binary: bool,
}

/// The scale on which the file stores the base score: as a margin, or as a prediction.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Base {
    Margin,
    Probability,
    Exponential,
}

impl Objective {
    /// Looks up an objective by name; `None` if it is unknown.
    pub(super) fn find(name: &str) -> Option<Objective> {
        let (link, base) = match name {
            "reg:squarederror"
            | "reg:linear"
            | "reg:squaredlogerror"
            | "reg:pseudohubererror"
            | "reg:absoluteerror"
            | "reg:quantileerror"
            | "binary:logitraw"
            | "rank:pairwise"
            | "rank:ndcg"
            | "rank:map" => (None, Base::Margin),
            "binary:hinge" => (Some(Link::Step), Base::Margin),
            "reg:logistic" | "binary:logistic" => (Some(Link::Logistic { slope: 1.0 }), Base::Probability),
            "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => {
                (Some(Link::Exp), Base::Exponential)
            }
            "multi:softprob" => (Some(Link::Softmax), Base::Margin),
            "multi:softmax" => (Some(Link::Argmax), Base::Margin),
            _ => return None,
        };
        Some(Objective { link, base, is_binary: name == "binary:logistic" })
    }

    /// The number of classes, if the targets are class probabilities. Several binary targets are independent
    /// labels, not classes.
    pub(super) fn classes(self, targets: usize) -> Option<usize> {
        match targets {
            1 => self.is_binary.then_some(2),
            _ => (self.link == Some(Link::Softmax)).then_some(targets),
        }
    }

    /// Converts a base score to a margin, in `f32` as XGBoost does. Not finite if the score is out of range.
    pub(super) fn margin(self, score: f32, version: Version) -> f32 {
        match self.base {
            Base::Margin => score,
            Base::Exponential => score.ln(),
            Base::Probability if !(0.0..=1.0).contains(&score) => f32::NAN,
            Base::Probability => {
                // Since 3.2 the labels may be all of one class, which gives a score of 0 or 1. Clamping keeps
                // its logit finite.
                let least = if version < (3, 2) { 0.0 } else { 1e-6 };
                -(1.0 / score.clamp(least, 1.0 - least) - 1.0).ln()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_score_is_what_its_objective_predicts() {
        let margin = |name, score| Objective::find(name).expect("it is known").margin(score, (3, 2));
        assert_eq!(margin("reg:squarederror", 0.25), 0.25);
        assert_eq!(margin("binary:logistic", 0.5), 0.0);
        assert_eq!(margin("binary:logitraw", 0.5), 0.5);
        assert_eq!(margin("count:poisson", 1.0), 0.0);
        assert!(margin("reg:gamma", -1.0).is_nan());
        assert!([f32::NAN, -0.5, 1.5].iter().all(|score| margin("binary:logistic", *score).is_nan()));
    }

    #[test]
    fn a_probability_of_one_has_a_margin_since_3_2() {
        let logistic = Objective::find("reg:logistic").expect("it is known");
        assert_eq!(logistic.margin(1.0, (3, 1)), f32::INFINITY);
        assert!((13.0..14.0).contains(&logistic.margin(1.0, (3, 2))));
    }
}
