//! The cluster's certificate authority (CA) for the TLS connections of clients.
//!
//! The CA is kept in the catalog, the replicated metadata, so every node can issue its own certificate. It is
//! rotated in two steps: a new CA is announced first, so that clients can come to trust it, and is activated
//! later.

use std::{net::IpAddr, sync::Arc};

use embergrid_catalog::{Authority, Command};
use embergrid_net::{Certified, generate_authority, issue};
use embergrid_types::{Error, Result};

use super::Grid;

impl Grid {
    /// Returns the active CA. If there is none, creates it, unless another node does so first.
    pub async fn authority(&self) -> Result<Arc<Authority>> {
        let in_force = || self.catalog().authorities().first().cloned();
        if let Some(authority) = in_force() {
            return Ok(authority);
        }

        self.add_authority(true).await?;
        in_force().ok_or_else(|| Error::internal("the new CA is missing from the catalog"))
    }

    /// Announces a new CA. Nodes keep using the active one until they are [switched](Self::switch_authority).
    pub async fn renew_authority(&self) -> Result<()> {
        self.add_authority(false).await
    }

    /// Generates a CA and proposes it. `is_first` asks for the cluster's initial CA rather than a successor.
    async fn add_authority(&self, is_first: bool) -> Result<()> {
        let Certified { certificate, key } = generate_authority()?;
        self.change_access(Command::AddAuthority { authority: Authority { certificate, key }, is_first })
            .await
            .map(drop)
    }

    /// Activates the announced CA: from now on, all nodes present certificates that it has signed.
    pub async fn switch_authority(&self) -> Result<()> {
        self.change_access(Command::SwitchAuthority).await.map(drop)
    }

    /// Issues a certificate for this node. It covers `localhost`, the loopback addresses, the host name, the
    /// node name, the advertised host, and `more`.
    pub fn issue_certificate(&self, authority: &Authority, more: &[String]) -> Result<Certified> {
        let catalog = self.catalog();
        let node = catalog.member(self.me()).map(|member| &member.node);
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();

        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned(), machine];
        if let Some(node) = node {
            names.push(node.name.clone());
            if let Some(advertised) = host(&node.address) {
                names.push(advertised.to_owned());
            }
        }
        names.extend(more.iter().cloned());

        names.retain(|name| is_host(name));
        names.sort_unstable();
        names.dedup();

        issue(&authority.key, names)
    }
}

/// The host of `host:port`, without the brackets of IPv6.
fn host(address: &str) -> Option<&str> {
    Some(address.rsplit_once(':')?.0.trim_matches(['[', ']']))
}

/// Whether `name` is an IP address or a DNS name that is valid in a certificate.
fn is_host(name: &str) -> bool {
    let is_name = |name: &str| {
        let mut labels = name.split('.');
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        };
        name.len() <= 253 && labels.all(is_label)
    };
    name.parse::<IpAddr>().is_ok() || is_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_no_certificate_can_have_are_left_out() {
        for name in ["n1", "embergrid-1.peers", "10.0.0.7", "::1", "a_b"] {
            assert!(is_host(name), "{name}");
        }
        for name in ["", "a node", "naïve", "a..b", &"a".repeat(254)] {
            assert!(!is_host(name), "{name}");
        }
        let hosts = ["grid:7700", "[::1]:7700", "10.0.0.7:1"].map(host);
        assert_eq!(hosts, [Some("grid"), Some("::1"), Some("10.0.0.7")]);
    }
}
