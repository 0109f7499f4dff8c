//! The names by which a subscriber selects kinds of events.

use embergrid_types::{Error, Result, shown_name};

use super::v1::EventKind;

/// Parses the name of an event kind that a subscriber can ask for.
pub fn event_kind(name: &str) -> Result<EventKind> {
    match name.trim() {
        "snapshot" => Ok(EventKind::Snapshot),
        "added" => Ok(EventKind::Added),
        "updated" => Ok(EventKind::Updated),
        "removed" => Ok(EventKind::Removed),
        other => Err(Error::invalid(format!(
            "a subscription cannot ask for events of the kind `{}`",
            shown_name(other)
        ))
        .hint("the kinds are `snapshot`, `added`, `updated` and `removed`")),
    }
}
