//! The TLS settings of clients.

use std::sync::Arc;

use embergrid_api::resource::connection::Secret;
use embergrid_types::{Error, Result};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use crate::Options;

impl Options {
    /// A client that trusts `ca`, or else the system's certificates, and presents a certificate with its key
    /// if it has one.
    ///
    /// # Errors
    /// `invalid` if a secret is missing or is not PEM.
    pub(crate) fn tls(
        &self,
        ca: Option<&Secret>,
        identity: Option<(&Secret, &Secret)>,
    ) -> Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match ca {
            Some(ca) => self.certificates(ca)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let unusable = |error: rustls::Error| Error::invalid(format!("failed to set up TLS: {error}"));
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_root_certificates(roots);
        let Some((certificate, key)) = identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(self.secret(key)?.as_bytes())
            .map_err(|_| not_pem(key, "private key"))?;
        builder.with_client_auth_cert(self.certificates(certificate)?, key).map_err(unusable)
    }

    fn certificates(&self, secret: &Secret) -> Result<Vec<CertificateDer<'static>>> {
        let read: Option<Vec<_>> =
            CertificateDer::pem_slice_iter(self.secret(secret)?.as_bytes()).map(|one| one.ok()).collect();
        read.filter(|all| !all.is_empty()).ok_or_else(|| not_pem(secret, "certificate"))
    }
}

/// The parser's own error might quote the secret.
fn not_pem(secret: &Secret, what: &str) -> Error {
    Error::invalid(format!("the secret `{}` is not a {what} in PEM", secret.secret))
}
