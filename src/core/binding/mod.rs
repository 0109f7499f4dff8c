//! PURE: bindings, compiled for one version of the catalog.
//!
//! A binding says: when a row of this map is written, score it with this model, and store the results in
//! these columns. It may also have rules that turn the row and its scores into a decision, and may store the
//! reasons for a score.
//!
//! - [`compile`] resolves the names in a binding to positions, once: the column or expression for each
//!   element of the model's inputs, and the output element for each score column. The result is a
//!   [`Compiled`].
//! - [`Compiled::gather_all`] appends the features of rows to a batch ([`Features`]) without any look-up by
//!   name. The node runs the model on that batch, and the results are [`Scores`].
//! - A [`Decider`] evaluates the binding's rules, and a [`ReasonsPlan`] selects the rows that get reasons.
//! - [`admit()`] rejects a change of the catalog after which a binding would no longer compile.

mod admit;
mod adverse;
mod cast;
mod chain;
#[cfg(test)]
mod chain_tests;
mod codes;
mod compile;
mod compiled;
mod computed;
mod decider;
mod draft;
mod explained;
mod features;
mod feedback;
mod former;
mod gather;
mod observe;
mod outputs;
mod predictions;
mod reads;
mod reasons;
mod rollback;
#[cfg(test)]
mod rollout_tests;
mod scores;
mod sources;
mod split;
#[cfg(test)]
mod tests;
mod unbound;
mod unstored;
mod vectors;

pub use admit::{admit, compile_all, preview};
pub use codes::Codes;
pub use compile::{compile, compile_to_explain};
pub use compiled::{Compiled, ModelKey, OutputPlan};
pub use decider::{Decider, Decision};
pub use draft::draft_rules;
pub use explained::{explained_column, lacks_reference};
pub use features::{Features, Matrix};
pub use former::Former;
pub use observe::Observation;
pub use predictions::{JudgedPair, RolloutLabel, RowLosses};
pub use reasons::{ReasonsPlan, describe_reasons};
pub use rollback::{LostRollback, lost_rollbacks, rollbacks_lost_by_deletion};
pub use scores::{Score, ScoreValue, Scores};
pub use split::TrafficSplit;
pub use vectors::{MixedVectors, mixed_vectors};
