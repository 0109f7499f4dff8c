//! Reads a command's access token from the environment. There is no flag, because other users can see a
//! process's arguments.

use std::{ffi::OsString, fs, io, path::Path};

use super::rows::unreadable;
use embergrid_base::types::{Error, Result};
use embergrid_client::AccessToken;

const TOKEN: &str = "EMBERGRID_TOKEN";
const FILE: &str = "EMBERGRID_TOKEN_FILE";
/// The token file that the operator gave to the node in the same container.
const GIVEN: &str = "EMBERGRID_ADMIN_TOKEN_FILE";

/// Reads the token from `EMBERGRID_TOKEN`, or else from the file named by `EMBERGRID_TOKEN_FILE`.
///
/// A missing file is not an error: a container sets the variable to the path where its node would write a
/// token, and the node writes none if the operator supplied one. The operator's token is used in that case.
pub(super) fn read(variable: impl Fn(&str) -> Option<OsString>) -> Result<Option<AccessToken>> {
    let set = |name| variable(name).filter(|value| !value.is_empty());
    let parse = |name, text: &str| text.trim().parse().map(Some).map_err(|error: Error| error.within(name));
    if let Some(token) = set(TOKEN) {
        return parse(TOKEN, &token.to_string_lossy());
    }
    for name in [FILE, GIVEN] {
        let Some(path) = set(name) else { break };
        match fs::read_to_string(&path) {
            Ok(text) => return parse(name, &text),
            Err(error) if name == FILE && error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unreadable(Path::new(&path), &error).within(name)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_counts_before_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        fs::write(&file, format!("{}\n", "0b".repeat(32))).unwrap();
        let read = |token: &str, file: &Path| {
            read(|name| match name {
                TOKEN => Some(token.into()),
                FILE => Some(file.into()),
                _ => None,
            })
        };
        let token = |digits: &str| Ok(Some(digits.repeat(32).parse().unwrap()));
        assert_eq!(read(&"0a".repeat(32), &file), token("0a"));
        assert_eq!(read("", &file), token("0b"));
        assert_eq!(read("", &directory.path().join("none")), Ok(None));
        assert_eq!(read("", Path::new("")), Ok(None));
        assert!(read("secret", &file).unwrap_err().message.starts_with("EMBERGRID_TOKEN: this is not"));
        assert!(read("", directory.path()).unwrap_err().message.starts_with("EMBERGRID_TOKEN_FILE: "));
    }
}
