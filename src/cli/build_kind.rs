//! Debug and release builds: the README's first command makes a debug build, whose speed must not be taken
//! for the product's.

use super::output::Output;

/// The kind of a build, as far as its speed is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BuildKind {
    /// Not optimised, as by `cargo run` and `cargo test`.
    Debug,
    /// Optimised, as by `cargo run --release` and `cargo install`.
    Release,
}

impl BuildKind {
    /// The kind of this binary.
    pub(super) const CURRENT: BuildKind =
        if cfg!(debug_assertions) { BuildKind::Debug } else { BuildKind::Release };

    /// The warning of the commands whose speed matters; `None` in a release build.
    pub(super) fn warning(self) -> Option<&'static str> {
        match self {
            BuildKind::Debug => Some(
                "this is a debug build, which is many times slower than a release build; \
                 for production and for measurements, build with `cargo build --release`",
            ),
            BuildKind::Release => None,
        }
    }
}

/// Warns on stderr, before a benchmark, if this binary is a debug build.
pub(super) fn warn_if_debug(output: Output) {
    if let Some(warning) = BuildKind::CURRENT.warning() {
        output.note(format_args!("warning: {warning}"));
    }
}
