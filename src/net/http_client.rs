//! A small HTTP client, for OpenID Connect providers, and for the schema registry and the token endpoint of
//! Kafka.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use embergrid_types::{Error, Result};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, StatusCode, header};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

const TIMEOUT: Duration = Duration::from_secs(4);
const MAX_BODY_BYTES: usize = 1 << 20;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// A client with optional basic authentication. It follows no redirects.
pub struct Http {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<String>,
}

impl Http {
    /// Trusts the system's certificates and those in the PEM text `ca`. It reads files, and so blocks
    /// briefly.
    pub fn new(ca: Option<&str>, login: Option<(&str, &str)>) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if let Some(ca) = ca {
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        }

        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::internal(format!("failed to set up TLS: {error}")))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();

        Ok(Http {
            client: Client::builder(TokioExecutor::new()).build(connector),
            authorization: login
                .map(|(user, password)| format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))),
        })
    }

    /// Sends a GET, or with a form a POST. Returns the status, and the body as JSON: null if it is not.
    pub async fn request(&self, url: &str, form: Option<String>) -> Result<(StatusCode, serde_json::Value)> {
        let answer = tokio::time::timeout(TIMEOUT, self.exchange(url, form)).await;
        answer.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            // Report the innermost cause, such as a refused connection.
            let mut cause: &dyn std::error::Error = &*error;
            while let Some(source) = cause.source() {
                cause = source;
            }
            Error::unavailable(cause.to_string())
        })
    }

    async fn exchange(
        &self,
        url: &str,
        form: Option<String>,
    ) -> std::result::Result<(StatusCode, serde_json::Value), AnyError> {
        // The firewalls in front of some providers refuse a request without a user agent.
        let mut request = Request::builder()
            .uri(url)
            .header(header::USER_AGENT, concat!("embergrid/", env!("CARGO_PKG_VERSION")));
        if form.is_some() {
            request = request
                .method(Method::POST)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Full::from(form.unwrap_or_default()))?;

        let (head, body) = self.client.request(request).await?.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await?.to_bytes();
        Ok((head.status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}

/// Percent-encodes a path segment or the value of a form.
pub fn escape(text: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}
