//! Models, and the bindings that score rows with them.
//!
//! A *binding* ties a model to a map, whose rows it scores as they are written. Each of its definitions is a
//! *revision*: the *stable* one serves, and a *candidate* is tried beside it.
//!
//! - [`versions`] deploys and removes the versions of a model, and [`fetch`] hands out their files.
//! - [`inference`] runs and explains a model on request.
//! - [`rollouts`] takes a binding's candidate through shadow and canary to promotion, and [`comparison`]
//!   compares it with the stable revision.
//! - [`drift`] reports how far a binding's rows have moved from its reference.
//! - [`guards`] and [`revision_sweep`] are background tasks of the leader of the catalog's Raft group. The
//!   first judges the steps of a guarded rollout, and the second drops the revisions that no row names.

pub(crate) mod comparison;
mod drift;
pub(crate) mod fetch;
pub(crate) mod guards;
pub mod inference;
pub(crate) mod revision_sweep;
pub(crate) mod rollouts;
mod versions;
