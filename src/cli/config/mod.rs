//! Node settings, with one section per component. Only the command line crate reads them.
//!
//! Precedence, from lowest to highest: the defaults, the TOML file, `EMBERGRID_SECTION__KEY` environment
//! variables, flags. An unknown key is an error in every source. The result is [`Settings`], which holds each
//! component's options.

mod environment;
mod file;
mod flags;
mod otlp;
mod ranges;
#[cfg(test)]
mod reference;
mod safety;
mod secret;
mod settings;
#[cfg(test)]
mod tests;

pub(crate) use environment::unread_variables;
pub use file::{Config, LogFormat, TelemetrySection};
pub use flags::Flags;
pub use safety::Exposure;
pub(crate) use safety::is_loopback;
pub use settings::Settings;
