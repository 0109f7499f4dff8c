//! Errors on the wire: as the result of one operation, or as the gRPC status of a whole call.
//!
//! A status has a standard code and a text, which any gRPC client understands. A binary trailer adds the
//! whole error, so that the SDK recovers its exact class and hint. A status without that trailer, such as one
//! from the transport, is classified by its code.

use embergrid_types::{Class, Error};
use prost::Message;
use tonic::{Code, Status, metadata::MetadataValue};

use super::v1;

/// The trailer that carries the class, the message and the hint of a rejected call.
const TRAILER: &str = "embergrid-error-bin";
/// A trailer must fit into a header frame: longer texts are truncated.
const MAX_TEXT_BYTES: usize = 2048;

/// A header of a rejection: the call has had no effect, and may be sent to another node.
pub const NOT_EXECUTED: &str = "embergrid-not-executed";

impl From<Class> for v1::ErrorClass {
    fn from(class: Class) -> Self {
        match class {
            Class::Invalid => v1::ErrorClass::Invalid,
            Class::NotFound => v1::ErrorClass::NotFound,
            Class::Conflict => v1::ErrorClass::Conflict,
            Class::NotPrimary => v1::ErrorClass::NotPrimary,
            Class::Overloaded => v1::ErrorClass::Overloaded,
            Class::Unavailable => v1::ErrorClass::Unavailable,
            Class::Deadline => v1::ErrorClass::Deadline,
            Class::Unauthenticated => v1::ErrorClass::Unauthenticated,
            Class::Denied => v1::ErrorClass::Denied,
            Class::Internal => v1::ErrorClass::Internal,
            Class::Outdated => v1::ErrorClass::Outdated,
            Class::Queued => v1::ErrorClass::Queued,
        }
    }
}

impl From<v1::ErrorClass> for Class {
    fn from(class: v1::ErrorClass) -> Self {
        match class {
            v1::ErrorClass::Invalid => Class::Invalid,
            v1::ErrorClass::NotFound => Class::NotFound,
            v1::ErrorClass::Conflict => Class::Conflict,
            v1::ErrorClass::NotPrimary => Class::NotPrimary,
            v1::ErrorClass::Overloaded => Class::Overloaded,
            v1::ErrorClass::Unavailable => Class::Unavailable,
            v1::ErrorClass::Deadline => Class::Deadline,
            v1::ErrorClass::Unauthenticated => Class::Unauthenticated,
            v1::ErrorClass::Denied => Class::Denied,
            v1::ErrorClass::Internal => Class::Internal,
            v1::ErrorClass::Outdated => Class::Outdated,
            v1::ErrorClass::Queued => Class::Queued,
        }
    }
}

impl From<Error> for v1::Error {
    fn from(error: Error) -> Self {
        v1::Error {
            class: v1::ErrorClass::from(error.class).into(),
            message: error.message.into_owned(),
            hint: error.hint.map(Into::into),
            detail: error.detail.and_then(|detail| serde_json::to_string(&detail).ok()).unwrap_or_default(),
        }
    }
}

impl From<v1::Error> for Error {
    fn from(error: v1::Error) -> Self {
        let class = error.class().into();
        // The detail of a later release may be unknown.
        let detail = serde_json::from_str(&error.detail).ok();
        Error { class, message: error.message.into(), hint: error.hint.map(Into::into), detail }
    }
}

/// Encodes an error as the status of a call. The trailer carries its class, message and hint.
pub fn to_status(error: Error) -> Status {
    let code = match error.class {
        Class::Invalid => Code::InvalidArgument,
        Class::NotFound => Code::NotFound,
        Class::Conflict => Code::Aborted,
        Class::NotPrimary | Class::Unavailable => Code::Unavailable,
        Class::Overloaded => Code::ResourceExhausted,
        Class::Deadline => Code::DeadlineExceeded,
        Class::Unauthenticated => Code::Unauthenticated,
        Class::Denied => Code::PermissionDenied,
        Class::Internal => Code::Internal,
        Class::Outdated | Class::Queued => Code::FailedPrecondition,
    };

    let mut wire = v1::Error::from(error.clone());
    cut(&mut wire.message);
    if let Some(hint) = &mut wire.hint {
        cut(hint);
    }
    let mut message = error.to_string();
    cut(&mut message);

    let mut status = Status::new(code, message);
    status.metadata_mut().insert_bin(TRAILER, MetadataValue::from_bytes(&wire.encode_to_vec()));
    status
}

/// Truncates a text to [`MAX_TEXT_BYTES`], at a character boundary.
fn cut(text: &mut String) {
    let end = (0..=MAX_TEXT_BYTES.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
}

/// Decodes the error from a call's status.
pub fn from_status(status: Status) -> Error {
    let trailer = status.metadata().get_bin(TRAILER).and_then(|value| value.to_bytes().ok());
    if let Some(wire) = trailer.and_then(|bytes| v1::Error::decode(bytes).ok()) {
        return wire.into();
    }

    let class = match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => Class::Invalid,
        Code::NotFound => Class::NotFound,
        Code::Aborted | Code::AlreadyExists | Code::FailedPrecondition => Class::Conflict,
        Code::ResourceExhausted => Class::Overloaded,
        Code::DeadlineExceeded => Class::Deadline,
        Code::Unauthenticated => Class::Unauthenticated,
        Code::PermissionDenied => Class::Denied,
        Code::Ok | Code::Cancelled | Code::Unknown | Code::Unavailable => Class::Unavailable,
        // tonic reports a connection that is closing as an internal error, with the transport as its source.
        Code::Internal if std::error::Error::source(&status).is_some() => Class::Unavailable,
        Code::Internal | Code::DataLoss => Class::Internal,
    };
    match status.message() {
        "" => Error::new(class, format!("the call ended with {:?}", status.code())),
        message => Error::new(class, message.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::ErrorDetail;

    use super::*;

    #[test]
    fn an_error_survives_the_wire_whole() {
        let error = Error::not_found("there is no map `a`").hint("did you mean `b`?");
        let error = error.detail(ErrorDetail::Unknown { kind: "map".into(), name: "a".into() });
        assert_eq!(Error::from(v1::Error::from(error.clone())), error);
        let status = to_status(error.clone());
        assert_eq!(status.code(), Code::NotFound);
        assert_eq!(status.message(), "there is no map `a` (did you mean `b`?)");
        assert_eq!(from_status(status), error);
    }

    #[test]
    fn every_class_survives_a_status() {
        for class in [
            Class::Invalid,
            Class::NotFound,
            Class::Conflict,
            Class::NotPrimary,
            Class::Overloaded,
            Class::Unavailable,
            Class::Deadline,
            Class::Unauthenticated,
            Class::Denied,
            Class::Internal,
            Class::Outdated,
            Class::Queued,
        ] {
            assert_eq!(from_status(to_status(Error::new(class, "x"))).class, class);
        }
    }

    #[test]
    fn a_long_text_is_cut_at_a_character() {
        let status = to_status(Error::invalid("ä".repeat(5000) + "x"));
        assert_eq!(status.message().len(), MAX_TEXT_BYTES);
        let odd = from_status(to_status(Error::invalid(format!("x{}", "ä".repeat(5000)))));
        assert_eq!(odd.message.len(), MAX_TEXT_BYTES - 1);
    }

    #[test]
    fn a_frame_past_the_limit_is_a_request_that_can_never_succeed() {
        assert_eq!(from_status(Status::out_of_range("too large")).class, Class::Invalid);
    }
}
