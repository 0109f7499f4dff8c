//! The node settings that have command-line flags. A flag is written into the TOML table of the settings
//! last, so it overrides the file and the environment, and is validated with them.

use std::path::PathBuf;

use clap::Args;
use toml::{Table, Value};

use super::file::TlsMode;

/// The flags of `embergrid node`.
#[derive(Clone, Debug, Default, Args)]
pub struct Flags {
    /// A TOML file with the node's settings.
    #[arg(long, value_name = "FILE", env = "EMBERGRID_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Store rows, maps, models, bindings and the node's id in this directory; without it they are lost on
    /// exit.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// When to acknowledge a write: at once (off), after write() (async), or after fsync (sync) [default:
    /// async with a data directory].
    #[arg(long, value_name = "MODE", value_parser = ["off", "async", "sync"])]
    pub durability: Option<String>,
    /// Address to listen on for clients [default: 127.0.0.1:7700].
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address to listen on for peers [default: 127.0.0.1:7701].
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_listen: Option<String>,
    /// Serve clients on other machines even if the cluster has no users. Anyone who can reach the node then
    /// has full access.
    #[arg(long)]
    pub insecure: bool,
    /// Whether clients must use TLS [default: required for clients on other machines, unless `--insecure`].
    #[arg(long, value_name = "MODE")]
    pub tls: Option<TlsMode>,
    /// Present the certificate in this file to clients, instead of one signed by the cluster CA.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Address advertised to clients [default: the `--listen` address].
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Address advertised to peers [default: the `--peer-listen` address].
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,
    /// Peer addresses of the cluster to join.
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    pub seeds: Option<Vec<String>>,
    /// Bootstrap a new cluster once this many nodes have found each other.
    #[arg(long, value_name = "N")]
    pub expect: Option<u32>,
    /// Run no sources or sinks on this node.
    #[arg(long)]
    pub no_connectors: bool,
    /// Print the effective settings as TOML and exit.
    #[arg(long)]
    pub print_config: bool,
}

impl Flags {
    /// Overrides `settings` with the flags that were given.
    pub(super) fn lay_over(&self, settings: &mut Table) {
        let text = |text: &String| Value::String(text.clone());
        let path = |path: &PathBuf| Value::String(path.to_string_lossy().into_owned());
        let list = |list: &Vec<String>| Value::Array(list.iter().map(text).collect());
        let given = [
            ("node", "data_dir", self.data_dir.as_ref().map(path)),
            ("storage", "durability", self.durability.as_ref().map(text)),
            ("node", "listen", self.listen.as_ref().map(text)),
            ("node", "peer_listen", self.peer_listen.as_ref().map(text)),
            ("node", "advertise", self.advertise.as_ref().map(text)),
            ("node", "peer_advertise", self.peer_advertise.as_ref().map(text)),
            ("node", "seeds", self.seeds.as_ref().map(list)),
            ("node", "expect", self.expect.map(|count| Value::Integer(count.into()))),
            ("node", "insecure", self.insecure.then_some(Value::Boolean(true))),
            ("connectors", "enabled", self.no_connectors.then_some(Value::Boolean(false))),
            ("tls", "mode", self.tls.and_then(|mode| Value::try_from(mode).ok())),
            ("tls", "certificate", self.tls_cert.as_ref().map(path)),
            ("tls", "key", self.tls_key.as_ref().map(path)),
        ];

        for (section, key, value) in given {
            if let Some(value) = value {
                set(settings, section, key, value);
            }
        }
    }
}

/// Replaces one setting.
pub(super) fn set(settings: &mut Table, section: &str, key: &str, value: Value) {
    let table = settings.entry(section).or_insert_with(|| Value::Table(Table::new()));
    if let Value::Table(table) = table {
        table.insert(key.to_owned(), value);
    }
}
