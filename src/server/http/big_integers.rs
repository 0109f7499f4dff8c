//! Big integers as strings, for clients that parse every JSON number as a float.
//!
//! JavaScript would round an integer from 2^53 on, so a client can ask for this with the parameter
//! `big_integers_as_text`. The finished response is rewritten, so no encoder knows of it, and other requests
//! do not pay for it.

use axum::{body::Body, response::Response};
use embergrid_base::row::{is_big_integer, quote_numbers};
use embergrid_service::offload::offload;
use embergrid_types::Error;
use futures_util::TryStreamExt;

/// Rewrites JSON or server-sent events. Each chunk of a stream must end between tokens, as pages and events
/// do.
pub(super) fn as_text(response: Response) -> Response {
    response.map(|body| {
        let chunks = body.into_data_stream().map_err(|error| Error::internal(error.to_string()));
        Body::from_stream(chunks.and_then(|chunk| offload(chunk.len(), move || Ok(quote(&chunk)))))
    })
}

fn quote(chunk: &[u8]) -> Vec<u8> {
    // A big integer has at least 16 digits, and gains two quotes.
    let mut quoted = Vec::with_capacity(chunk.len() + chunk.len() / 8);
    for line in chunk.split_inclusive(|byte| *byte == b'\n') {
        // The id of an event is not JSON.
        if line.starts_with(b"id:") {
            quoted.extend_from_slice(line);
        } else {
            quote_numbers(line, is_big_integer, &mut quoted);
        }
    }
    quoted
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn only_integers_beyond_the_safe_range_are_quoted() {
        assert_eq!(
            quote(b"[-9007199254740992,18446744073709551615]"),
            br#"["-9007199254740992","18446744073709551615"]"#
        );
        for kept in [
            "9007199254740991",
            "9007199254740992.0",
            r#""\" 9007199254740993""#,
            "data: {}\nid: 9007199254740993\n",
        ] {
            assert_eq!(quote(kept.as_bytes()), kept.as_bytes());
        }
    }
}
