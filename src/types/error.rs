//! The error that reaches a user: a class, what happened, and what to do about it.

use std::{borrow::Cow, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ErrorDetail,
    text::{cut, shown_name},
};

/// The longest message and the longest hint, in bytes: an error does not repeat a whole request.
const MAX_TEXT_BYTES: usize = 2048;

/// The longest name for which a similar one is looked up, in bytes.
const MAX_MISSPELT_BYTES: usize = 128;
/// The most pairs of bytes that are compared for one suggestion, which takes a few milliseconds at most.
const MAX_COMPARISONS: usize = 1 << 20;

/// The class of a failure. Every interface (gRPC, HTTP, exit codes) maps from this one enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ErrorClass")]
pub enum Class {
    /// The request can never succeed as it stands.
    Invalid,
    /// The named object does not exist.
    NotFound,
    /// The state is not what the request requires.
    Conflict,
    /// This node does not hold the partition; the hint names the one that does.
    NotPrimary,
    /// Out of capacity. The operation had no effect, and may be retried after a pause.
    Overloaded,
    /// The partition or node cannot serve now.
    Unavailable,
    /// Not finished in time.
    Deadline,
    /// The caller is not authenticated.
    Unauthenticated,
    /// The caller lacks the permission.
    Denied,
    /// An internal error.
    Internal,
    /// The row or the request was made for an older schema of its map, and had no effect.
    Outdated,
    /// The SQL update of an archived event was accepted, and is applied when its row has been recalled. There
    /// is no row to return yet.
    Queued,
}

impl Class {
    /// The name used in JSON and messages.
    pub fn name(self) -> &'static str {
        match self {
            Class::Invalid => "invalid",
            Class::NotFound => "not_found",
            Class::Conflict => "conflict",
            Class::NotPrimary => "not_primary",
            Class::Overloaded => "overloaded",
            Class::Unavailable => "unavailable",
            Class::Deadline => "deadline",
            Class::Unauthenticated => "unauthenticated",
            Class::Denied => "denied",
            Class::Internal => "internal",
            Class::Outdated => "outdated",
            Class::Queued => "queued",
        }
    }
}

/// A rejection as the user sees it.
///
/// The message says what and where; the hint says what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// The class of the failure.
    pub class: Class,
    /// The description of the failure, with its location.
    pub message: Cow<'static, str>,
    /// Advice on how to resolve it.
    pub hint: Option<Box<str>>,
    /// The facts that other code acts on. It and the hint are boxed, because every result has the size of an
    /// error.
    pub detail: Option<Box<ErrorDetail>>,
}

/// A result whose error a user can read.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// A rejection of the given class.
    pub fn new(class: Class, message: impl Into<Cow<'static, str>>) -> Self {
        Error { class, message: bounded(message.into()), hint: None, detail: None }
    }

    /// The request can never succeed as it stands.
    pub fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Invalid, message)
    }

    /// The named object does not exist.
    pub fn not_found(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::NotFound, message)
    }

    /// The state is not what the request requires.
    pub fn conflict(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Conflict, message)
    }

    /// Out of capacity; retry after a pause.
    pub fn overloaded(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Overloaded, message)
    }

    /// Cannot serve now.
    pub fn unavailable(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Unavailable, message)
    }

    /// Cannot serve, because this node is stopping. Another node may.
    pub fn shutting_down() -> Self {
        Error::unavailable("the node is shutting down")
    }

    /// Not finished in time.
    pub fn deadline(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Deadline, message)
    }

    /// An internal error.
    pub fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Error::new(Class::Internal, message)
    }

    /// Whether the cause is momentary: the same work may succeed later, here or at another node.
    ///
    /// It does not say whether the attempt took effect; a [`CallError`] does.
    pub fn is_transient(&self) -> bool {
        matches!(self.class, Class::NotPrimary | Class::Overloaded | Class::Unavailable | Class::Deadline)
    }

    /// The number of the pending change, if the request waits for a second approver.
    pub fn held_change(&self) -> Option<u32> {
        match self.detail.as_deref() {
            Some(ErrorDetail::Held(change)) => Some(*change),
            _ => None,
        }
    }

    /// Whether the row itself caused the failure of its write, so that a load or a job can skip it and
    /// continue.
    ///
    /// A model that fails on one row gives `Internal`. A missing model or grant would fail all later rows
    /// too.
    pub fn concerns_row(&self) -> bool {
        matches!(self.class, Class::Invalid | Class::Conflict | Class::Internal)
    }

    /// The more informative of two connection errors: a rejection says more than an unreachable node.
    pub fn more_telling(before: Option<Error>, later: Error) -> Error {
        before.filter(|before| !before.is_transient()).unwrap_or(later)
    }

    /// Whether this answer holds for every retry of the request. A client numbers its writes, and repeats the
    /// number in a retry.
    ///
    /// Partitions record final answers alone, and clients retry a request only after an answer that is not
    /// final. A missed deadline is final: the request was given up.
    pub fn is_final(&self) -> bool {
        !matches!(self.class, Class::NotPrimary | Class::Overloaded | Class::Unavailable)
    }

    /// Adds what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<Cow<'static, str>>) -> Self {
        self.hint = Some(bounded(hint.into()).into());
        self
    }

    /// Adds the facts that other code acts on.
    #[must_use]
    pub fn detail(mut self, detail: ErrorDetail) -> Self {
        self.detail = Some(Box::new(detail));
        self
    }

    /// Prefixes the message with the context of the failure.
    #[must_use]
    pub fn within(mut self, context: impl fmt::Display) -> Self {
        self.message = bounded(format!("{context}: {}", self.message).into());
        self
    }

    /// Prefixes the message with the kind and the name of what failed, such as a lookup. The name may come
    /// from a request, so it is cut and escaped.
    #[must_use]
    pub fn within_named(self, kind: &str, name: &str) -> Self {
        self.within(format_args!("{kind} `{}`", shown_name(name)))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {}

/// The error of a call, and whether the call may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// It has had no effect and will have none: it is safe to send again.
    NotDone(Error),
    /// It may have taken effect, or may do so later: only an idempotent call is safe to send again.
    Unknown(Error),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotDone(error) | CallError::Unknown(error) => error,
        }
    }
}

/// Cuts a text to [`MAX_TEXT_BYTES`].
fn bounded(text: Cow<'static, str>) -> Cow<'static, str> {
    if text.len() <= MAX_TEXT_BYTES { text } else { cut(&text, MAX_TEXT_BYTES).into_owned().into() }
}

/// The candidate closest to `name`, for "did you mean" hints; none if all are far off, or `name` is longer
/// than names are.
///
/// The time is bounded: of very many long candidates only the first ones are compared.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_MISSPELT_BYTES {
        return None;
    }

    let mut comparisons = 0_usize;
    candidates
        .into_iter()
        .take_while(|candidate| {
            comparisons = comparisons.saturating_add(name.len().saturating_mul(candidate.len()));
            comparisons <= MAX_COMPARISONS
        })
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(likeness, _)| *likeness > 0.7)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_suggests_only_what_is_close() {
        assert_eq!(nearest("mean_radus", ["mean_texture", "mean_radius"]), Some("mean_radius"));
        assert_eq!(nearest("zzz", ["mean_texture", "mean_radius"]), None);
    }

    #[test]
    fn suggestions_take_bounded_work() {
        let long = "x".repeat(MAX_MISSPELT_BYTES);
        assert_eq!(nearest(&long, [long.as_str()]), Some(long.as_str()));
        let longer = format!("{long}x");
        assert_eq!(nearest(&longer, [longer.as_str()]), None);
        // The one that fits comes after more than may be compared.
        let candidates = vec!["y".repeat(MAX_MISSPELT_BYTES); 65];
        let candidates = candidates.iter().map(String::as_str).chain([long.as_str()]);
        assert_eq!(nearest(&long, candidates), None);
        let endless = "y".repeat(MAX_COMPARISONS);
        assert_eq!(nearest("xx", [endless.as_str(), "xx"]), None);
    }

    #[test]
    fn an_error_does_not_repeat_a_whole_request() {
        let request = "ä".repeat(1 << 20);
        let error = Error::invalid(request.clone()).hint(request.clone()).within(request);
        assert_eq!(error.message.len(), MAX_TEXT_BYTES);
        assert!(error.message.ends_with("ä.."));
        assert_eq!(error.hint.map(|hint| hint.len()), Some(MAX_TEXT_BYTES));
    }

    #[test]
    fn what_may_be_retried_under_its_number_is_transient() {
        let classes = [
            (Class::Invalid, false, true),
            (Class::NotFound, false, true),
            (Class::Conflict, false, true),
            (Class::NotPrimary, true, false),
            (Class::Overloaded, true, false),
            (Class::Unavailable, true, false),
            (Class::Deadline, true, true),
            (Class::Unauthenticated, false, true),
            (Class::Denied, false, true),
            (Class::Internal, false, true),
            (Class::Outdated, false, true),
            (Class::Queued, false, true),
        ];
        for (class, is_transient, is_final) in classes {
            let error = Error::new(class, "x");
            assert_eq!(
                (error.is_transient(), error.is_final()),
                (is_transient, is_final),
                "{}",
                class.name()
            );
        }
    }

    #[test]
    fn display_shows_the_hint() {
        let error = Error::invalid("no column `a`").hint("did you mean `b`?").within("row 3");
        assert_eq!(error.to_string(), "row 3: no column `a` (did you mean `b`?)");
    }
}
