//! Access tokens: the secrets by which users identify themselves.

use std::{fmt, str::FromStr};

use super::{Digest, Error, from_hex};

const BYTES: usize = 32;

/// A user's access token: 32 random bytes, written as 64 hexadecimal digits. The cluster keeps its digest only.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken([u8; BYTES]);

impl AccessToken {
    /// A token of these random bytes.
    pub fn new(random: [u8; BYTES]) -> Self {
        AccessToken(random)
    }

    /// The digest that the cluster stores. It needs no salt and no slow hash: unlike a password, a token is random.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.0)
    }

    /// The token as text, for its user and for the `authorization` header. Never for a log.
    pub fn reveal(&self) -> String {
        self.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Shows nothing of the secret.
impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessToken(..)")
    }
}

impl FromStr for AccessToken {
    type Err = Error;

    /// The error does not repeat the text, which may be a mistyped secret.
    fn from_str(text: &str) -> Result<Self, Error> {
        let token = from_hex(text).and_then(|bytes| bytes.try_into().ok()).map(AccessToken);
        token.ok_or_else(|| {
            Error::invalid("this is not an access token").hint(format!(
                "a token has {} hexadecimal digits: `openssl rand -hex {BYTES}` makes one",
                2 * BYTES
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_as_it_is_written_and_hides_itself() {
        let token = AccessToken::new(std::array::from_fn(|at| (at * 37) as u8));
        let text = token.reveal();
        assert_eq!((text.len(), text.parse()), (64, Ok(token.clone())));
        assert_eq!(text.to_uppercase().parse(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), "AccessToken(..)");
        assert_eq!(token.digest(), Digest::of(&token.0));
    }

    #[test]
    fn what_is_no_token_is_refused_without_being_repeated() {
        let token = "0f".repeat(32);
        for text in ["", "secret", &token[1..], &format!("{token}0"), &token.replacen('f', "g", 1)] {
            let error = text.parse::<AccessToken>().unwrap_err();
            assert_eq!(error.message, "this is not an access token", "{text}");
            assert!(text.is_empty() || !error.to_string().contains(text), "{error}");
        }
    }
}
