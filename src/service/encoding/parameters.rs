//! Replaces the placeholders in SQL conditions and updates, such as `:value`, with the request's parameters.
//!
//! This happens at the node that a client asks. So forwarding, jobs, idempotency and the audit log all see a
//! plain text with literals.

use embergrid_base::row::Parameters;
use embergrid_client::wire::{decode_parameters, v1};
use embergrid_definitions::expr;
use embergrid_types::Result;

/// Binds the parameters of a protobuf request.
///
/// # Errors
/// `invalid` if they are malformed, a placeholder has none, or the result exceeds the limits of an
/// expression.
pub fn bind_encoded(text: &str, parameters: Vec<v1::Parameter>) -> Result<String> {
    Ok(expr::bind(text, &decode_parameters(parameters)?)?.into_owned())
}

/// Binds the parameters of an optional field of an administrative call.
pub(crate) fn bind_field(text: Option<&str>, parameters: &Parameters) -> Result<Option<String>> {
    text.map(|text| Ok(expr::bind(text, parameters)?.into_owned())).transpose()
}
