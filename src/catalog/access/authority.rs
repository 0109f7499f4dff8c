//! The cluster's certificate authority (CA), for TLS connections from clients.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The cluster's own CA. Clients trust its certificate; every node has its key, and signs its own certificate
/// with it. Connections between nodes do not accept it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// Its certificate, in PEM.
    pub certificate: String,
    /// Its private key: PKCS #8, in PEM. No client gets to see it.
    pub key: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority(..)")
    }
}
