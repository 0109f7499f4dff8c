//! XGBoost models in JSON or UBJSON. The two have the same schema and are distinguished by their second byte.
//!
//! The output equals that of `Booster.predict` and is computed the same way: features are compared in `f32`,
//! leaf values are added to the base score in `f32` in file order, and the objective turns the sum into a
//! prediction. NaN is a missing value. Categorical features hold category codes; negative, unseen and
//! infinite codes go where XGBoost sends them. The data frame categories that the codes stand for are read
//! from the file too. A scikit-learn estimator that stopped early uses the trees up to its best iteration, as
//! its `predict` does; a `Booster` uses all.
//!
//! Only the XGBoost versions whose source this was checked against are accepted, since a newer one may change
//! the meaning of a key. `gblinear` and trees with vector leaves are not supported.

mod categories;
mod document;
mod ensemble;
mod json;
mod objective;
#[cfg(test)]
mod tests;
mod tree;
mod ubj;

use super::{Decoded, Error, Format, Limits};

/// Reads a file.
pub(super) fn decode(bytes: &[u8], limits: &Limits) -> Result<Decoded, Error> {
    Error::limit("the file's length in bytes", bytes.len(), limits.bytes)?;

    let document = match bytes.trim_ascii_start() {
        [] => return Err(unreadable("the file is empty")),
        _ if is_ubjson(bytes) => ubj::read(bytes, limits)?,
        [b'{', ..] => json::read(bytes, limits)?,
        [b'[', ..] => {
            return Err(unreadable(
                "it is a JSON array: a tree dump lacks the objective and cannot be loaded",
            ));
        }
        _ => {
            return Err(unreadable("it is neither JSON nor UBJSON"));
        }
    };
    Ok(ensemble::boosted(document)?.decoded())
}

/// Whether the file is UBJSON: the opening brace is followed by a length marker, where JSON has a quote.
pub(super) fn is_ubjson(bytes: &[u8]) -> bool {
    matches!(bytes, [b'{', b'i' | b'U' | b'I' | b'l' | b'L', ..])
}

fn unreadable(reason: impl Into<String>) -> Error {
    Error::decode(Format::Xgboost, reason)
}
