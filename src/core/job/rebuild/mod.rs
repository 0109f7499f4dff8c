//! Rebuilds live window states from rows, while writes go on (protocol rule 36).

pub(super) mod rolling;
mod swap;
