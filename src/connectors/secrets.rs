//! Secrets: the catalog has their names, and each node reads their values whenever it connects.

use std::{
    fs::File,
    io::{ErrorKind, Read},
};

use embergrid_api::resource::connection::Secret;
use embergrid_types::{Error, Result, check_name};

use crate::Options;

/// The longest secret, in bytes. A bundle of certificates fits.
const MAX_BYTES: u64 = 1 << 20;

impl Options {
    /// The value of a secret, without a final line break: from its file in `secrets_dir`, or else from the
    /// environment.
    ///
    /// # Errors
    /// `invalid` if this node does not have it.
    pub(crate) fn secret(&self, Secret { secret: name }: &Secret) -> Result<String> {
        // A name has no slash, so it cannot leave the directory.
        check_name("secret", name)?;
        let variable = format!("EMBERGRID_SECRET_{}", name.to_uppercase().replace(['-', '.'], "_"));
        let value = self.secret_file(name)?.or_else(|| std::env::var(&variable).ok()).ok_or_else(|| {
            Error::invalid(format!("the node does not have the secret `{name}`")).hint(format!(
                "on every node, put it into the file `{name}` in `connectors.secrets_dir`, or set {variable}"
            ))
        })?;
        Ok(value.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// The value of a secret that a connection may leave out.
    #[cfg(feature = "kafka")]
    pub(crate) fn optional_secret(&self, secret: Option<&Secret>) -> Result<Option<String>> {
        secret.map(|secret| self.secret(secret)).transpose()
    }

    fn secret_file(&self, name: &str) -> Result<Option<String>> {
        let Some(path) = self.secrets_dir.as_ref().map(|directory| directory.join(name)) else {
            return Ok(None);
        };
        let mut value = String::new();
        match File::open(&path).and_then(|file| file.take(MAX_BYTES).read_to_string(&mut value)) {
            Ok(_) => Ok(Some(value)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => {
                Err(Error::invalid(format!("failed to read the secret {}: {error}", path.display())))
            }
        }
    }
}
