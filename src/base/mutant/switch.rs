//! The process-wide switch that selects the active mutant.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::Mutant;

/// The number of the mutant that is on, from 1; 0: none.
static ON: AtomicUsize = AtomicUsize::new(0);

/// Selects the active mutant, replacing the previous one.
pub fn switch(to: Option<Mutant>) {
    ON.store(to.map_or(0, |mutant| mutant as usize + 1), Ordering::SeqCst);
}

pub(super) fn is_off() -> bool {
    ON.load(Ordering::Relaxed) == 0
}

impl Mutant {
    /// Whether this fault is switched on.
    #[inline]
    pub fn is_on(self) -> bool {
        ON.load(Ordering::Relaxed) == self as usize + 1
    }

    /// The fault's name on the command line.
    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }
}
