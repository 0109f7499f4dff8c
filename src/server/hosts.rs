//! The host names that a node accepts, as a defence against DNS rebinding.
//!
//! A web page can make its own host name resolve to the node, and so reach it through the visitor's browser.
//! Such a request still carries the attacker's name, so the node answers only to names that no stranger can
//! own.

use std::net::{IpAddr, SocketAddr};

use axum::http::uri::Authority;
use embergrid_node::runtime::Grid;

/// Suffixes outside public DNS, which an attacker cannot register: private networks, mDNS, Kubernetes.
const PRIVATE: [&str; 3] = [".internal", ".local", ".svc"];

/// The allowlist of host names for a node.
#[derive(Clone)]
pub(super) struct Hosts {
    /// The configured names, in addition to those that the cluster advertises.
    listed: Vec<String>,
    /// Whether the node listens on loopback only, in which case private network names are not accepted.
    is_on_loopback: bool,
    /// `None` before the node has started. It serves nothing sensitive then, so all names are accepted.
    grid: Option<Grid>,
}

impl Hosts {
    /// The allowlist for a node that listens on `address`.
    pub(super) fn of(grid: Grid, address: SocketAddr, listed: Vec<String>) -> Self {
        Hosts { listed, is_on_loopback: address.ip().is_loopback(), grid: Some(grid) }
    }

    /// Accepts all names, for a node that has not started yet.
    pub(super) fn any() -> Self {
        Hosts { listed: Vec::new(), is_on_loopback: true, grid: None }
    }

    /// Whether the node accepts this host. IP addresses are always accepted, because DNS rebinding needs a
    /// name.
    pub(super) fn contain(&self, host: &str) -> bool {
        let Some(grid) = &self.grid else { return true };
        if is_address(host)
            || self.listed.iter().any(|listed| is_named(host, listed))
            || (!self.is_on_loopback && is_private(host))
        {
            return true;
        }

        let catalog = grid.catalog();
        let mut advertised = catalog.members().filter_map(|member| member.node.address.parse().ok());
        advertised.any(|address: Authority| is_named(host, address.host()))
    }
}

fn is_address(host: &str) -> bool {
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    is_named(host, "localhost") || inner.unwrap_or(host).parse::<IpAddr>().is_ok()
}

/// Compares two host names, ignoring case and the trailing dot of a fully qualified name.
fn is_named(host: &str, name: &str) -> bool {
    host.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.'))
}

/// Whether the name belongs to a private network, such as a container or service name.
fn is_private(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    !host.contains('.') || PRIVATE.iter().any(|ending| host.ends_with(ending))
}

#[cfg(test)]
mod tests {
    use embergrid_node::runtime::{Node, Options};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_name_that_a_stranger_may_own_is_no_name_of_a_node() {
        let options =
            Options { partition_count: 1, advertise: "n1.example.org:7700".into(), ..Options::default() };
        let node = Node::start(options).await.unwrap();
        let hosts = |address: &str| {
            Hosts::of(node.grid(), address.parse().unwrap(), vec!["grid.example.org".to_owned()])
        };
        let on_loopback = hosts("127.0.0.1:7700");
        let elsewhere = hosts("10.0.0.1:7700");
        let cases = [
            ("127.0.0.1", true, true),
            ("[::1]", true, true),
            ("192.168.0.7", true, true),
            ("localhost", true, true),
            ("N1.example.org.", true, true),
            ("grid.example.org", true, true),
            ("example.org", false, false),
            ("127.0.0.1.evil.example", false, false),
            ("localhost.evil.example", false, false),
            // Container and service names, which clients do not use for a node on loopback.
            ("embergrid-1", false, true),
            ("embergrid.default.svc.cluster.local", false, true),
            ("embergrid.default.svc", false, true),
            ("embergrid.dev", false, false),
        ];
        for (host, is_known_on_loopback, is_known_elsewhere) in cases {
            let known = [&on_loopback, &elsewhere].map(|hosts| hosts.contain(host));
            assert_eq!(known, [is_known_on_loopback, is_known_elsewhere], "{host}");
        }
        assert!(Hosts::any().contain("evil.example"));
        drop((on_loopback, elsewhere));
        node.shutdown().await;
    }
}
