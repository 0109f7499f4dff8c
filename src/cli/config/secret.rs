//! Secrets from the environment: the cluster secret and the first administrator's token.
//!
//! They are kept apart from the settings, so that `--print-config` never shows them.

use std::{
    ffi::{OsStr, OsString},
    fs,
    path::Path,
};

use embergrid_types::{AccessToken, Error, Result};

use super::environment::Environment;

/// The variables for the cluster secret: its value, and the path of its file.
pub(super) const SECRET: [&str; 2] = ["EMBERGRID_CLUSTER_SECRET", "EMBERGRID_CLUSTER_SECRET_FILE"];
/// The variables for the previous secret, which is used during a rotation.
pub(super) const PREVIOUS: [&str; 2] = ["EMBERGRID_PREVIOUS_SECRET", "EMBERGRID_PREVIOUS_SECRET_FILE"];
const ADMIN_FILE: &str = "EMBERGRID_ADMIN_TOKEN_FILE";

/// A shorter secret could be guessed.
const MIN_BYTES: usize = 16;
const MAX_BYTES: usize = 4096;

/// Reads a cluster secret from the variable `plain`, or from the file named by the variable `file`. Returns
/// `None` if neither is set.
pub(super) fn read(environment: &Environment, [plain, file]: [&str; 2]) -> Result<Option<Vec<u8>>> {
    let secret = match (value(environment, plain), value(environment, file)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => {
            return Err(Error::invalid(format!("both {plain} and {file} are set")).hint("set one of them"));
        }
        (Some(secret), None) => secret.as_encoded_bytes().to_vec(),
        (None, Some(path)) => read_file(file, Path::new(path))?,
    };

    let secret = secret.trim_ascii();
    if !(MIN_BYTES..=MAX_BYTES).contains(&secret.len()) {
        return Err(Error::invalid(format!("the cluster secret has {} bytes", secret.len()))
            .hint(format!("expected {MIN_BYTES} to {MAX_BYTES}; generate one with `openssl rand -hex 32`")));
    }
    Ok(Some(secret.to_vec()))
}

/// Reads the first administrator's access token for bootstrap. It must be the same on all nodes.
pub(super) fn administrator(environment: &Environment) -> Result<Option<AccessToken>> {
    let Some(path) = value(environment, ADMIN_FILE) else { return Ok(None) };
    let text = read_file(ADMIN_FILE, Path::new(path))?;
    let token = String::from_utf8_lossy(text.trim_ascii()).parse();
    token.map(Some).map_err(|error: Error| error.within(format_args!("the file of {ADMIN_FILE}")))
}

/// The value of a variable. An empty one counts as unset.
fn value<'a>(environment: &'a Environment, name: &str) -> Option<&'a OsString> {
    let found = environment.iter().find(|(present, _)| present == OsStr::new(name));
    found.map(|(_, value)| value).filter(|value| !value.is_empty())
}

fn read_file(variable: &str, path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| {
        Error::invalid(format!("the file `{}` of {variable} cannot be read: {error}", path.display()))
    })
}
