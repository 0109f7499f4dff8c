//! Reads a node's settings from environment variables named `EMBERGRID_SECTION__KEY`, which override the
//! settings file. It also finds `EMBERGRID_*` variables that nothing reads, which are probably misspelled.

use std::ffi::OsString;

use embergrid_types::{Document, Error, Result, nearest};
use toml::{Table, Value};

use super::{Config, flags::set};

const PREFIX: &str = "EMBERGRID_";

/// The environment of a process: names and values.
pub(super) type Environment = Vec<(OsString, OsString)>;

/// Overrides `settings` with the values from the environment.
pub(super) fn lay_over(environment: &Environment, settings: &mut Table) -> Result<()> {
    for (name, value) in environment {
        let Some((name, section, key)) = name.to_str().and_then(split) else { continue };
        let value = value
            .to_str()
            .ok_or_else(|| Error::invalid(format!("the environment variable {name} is not UTF-8")))?;
        set(settings, &section, &key, read(name, &section, &key, value)?);
    }
    Ok(())
}

/// Splits `EMBERGRID_NODE__DATA_DIR` into the full name, `node` and `data_dir`.
fn split(name: &str) -> Option<(&str, String, String)> {
    let (section, key) = name.strip_prefix(PREFIX)?.split_once("__")?;
    let plain = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    (plain(section) && plain(key)).then(|| (name, section.to_lowercase(), key.to_lowercase()))
}

/// Parses a value: as a string if the setting accepts one, otherwise as TOML.
fn read(name: &str, section: &str, key: &str, value: &str) -> Result<Value> {
    // A variable has no type, so each reading is tried as a settings file with only this key. For example,
    // `7` is a string for `node.name`, but a number for `node.workers`.
    let document = |written: &str| format!("[{section}]\n{key} = {written}\n");
    let text = Value::String(value.to_owned());
    let as_text = check(name, &document(&text.to_string()));
    if as_text.is_ok() {
        return Ok(text);
    }

    let table = toml::from_str::<Table>(&document(value)).ok();
    let written = table.and_then(|mut table| table.remove(section)?.as_table_mut()?.remove(key));
    match written {
        Some(written) => check(name, &document(value)).map(|()| written),
        None => as_text.map(|()| text),
    }
}

/// Validates one setting. The error omits the line number, because the document is synthetic.
fn check(name: &str, document: &str) -> Result<()> {
    let place = format!("the environment variable {name}");
    Document::generated(&place, document)?.read::<Config>().map(drop)
}

/// The variables that are not settings, without the prefix. The last four belong to the Python package and
/// the compose files.
const OTHERS: [&str; 16] = [
    "ADDR",
    "ADMIN_TOKEN_FILE",
    "CA",
    "CLIENT_CERT",
    "CLIENT_KEY",
    "CLUSTER_SECRET",
    "CLUSTER_SECRET_FILE",
    "CONFIG",
    "PREVIOUS_SECRET",
    "PREVIOUS_SECRET_FILE",
    "TOKEN",
    "TOKEN_FILE",
    "BINARY",
    "COMPOSE",
    "IMAGE",
    "TLS",
];

/// A warning for each variable `EMBERGRID_*` that nothing reads.
pub(crate) fn unread_variables(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> impl Iterator<Item = String> {
    environment.filter_map(|(name, value)| {
        let name = name.to_str().filter(|name| split(name).is_none())?;
        let rest = name.strip_prefix(PREFIX)?;
        let is_read = OTHERS.contains(&rest) || rest.starts_with("SECRET_") || rest.starts_with("TEST_");
        // Kubernetes sets such variables for each service whose name begins with `embergrid`.
        let is_link = name.contains("_SERVICE_")
            || name.contains("_PORT_")
            || (name.ends_with("_PORT") && value.to_string_lossy().contains("://"));

        let hint = match nearest(rest, OTHERS) {
            Some(near) => format!("did you mean {PREFIX}{near}?"),
            None => "a setting is written EMBERGRID_SECTION__KEY, as in EMBERGRID_NODE__DATA_DIR".to_owned(),
        };
        (!is_read && !is_link).then(|| format!("the variable {name} has no effect: {hint}"))
    })
}
