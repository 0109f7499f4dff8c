//! Finds a command's access token in the environment. There is no flag, because other users can see a
//! process's arguments.

use std::{ffi::OsString, path::PathBuf};

use embergrid_types::{AccessToken, Error, Result};

const TOKEN: &str = "EMBERGRID_TOKEN";
const FILE: &str = "EMBERGRID_TOKEN_FILE";
/// The token file that the operator gave to the node in the same container.
const GIVEN: &str = "EMBERGRID_ADMIN_TOKEN_FILE";

/// The token in `EMBERGRID_TOKEN`, and the file that `EMBERGRID_TOKEN_FILE` names.
///
/// A container sets `EMBERGRID_TOKEN_FILE` to `admin.token`, where its node would write a generated token. If
/// the operator has supplied a token, the node writes no such file, and the operator's file is used instead.
pub(super) fn find(
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<(Option<AccessToken>, Option<PathBuf>)> {
    let non_empty = |name| variable(name).filter(|value| !value.is_empty());
    let token = non_empty(TOKEN)
        .map(|text| text.to_string_lossy().trim().parse().map_err(|error: Error| error.within(TOKEN)));

    let mut file = non_empty(FILE).map(PathBuf::from);
    let is_unwritten = file.as_ref().is_some_and(|file| !file.exists() && file.ends_with("admin.token"));
    if is_unwritten && let Some(given) = non_empty(GIVEN) {
        file = Some(PathBuf::from(given));
    }

    Ok((token.transpose()?, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_file_stands_in_for_a_missing_one() {
        let find = |token: &str, file: &str| {
            find(|name| {
                Some(
                    match name {
                        TOKEN => token,
                        FILE => file,
                        _ => "given",
                    }
                    .into(),
                )
            })
        };
        assert_eq!(find(&"0a".repeat(32), ""), Ok((Some(AccessToken::new([10; 32])), None)));
        assert_eq!(find("", "."), Ok((None, Some(".".into()))));
        assert_eq!(find("", "data/admin.token"), Ok((None, Some("given".into()))));
        assert_eq!(find("", "mistyped"), Ok((None, Some("mistyped".into()))));
        assert!(find("secret", "").unwrap_err().message.starts_with("EMBERGRID_TOKEN: this is not"));
    }
}
