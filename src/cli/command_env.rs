//! The environment that all commands share: output settings and cluster addresses.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use embergrid_client::{Client, Map, Tls, TokenSource};
use embergrid_row_files::unreadable;
use embergrid_types::Error;

use super::{failure::Result, output::Output, token, trust};
use crate::config::is_loopback;

/// The environment passed to every command.
#[derive(Clone, Debug)]
pub(super) struct CommandEnv {
    /// The destination of data, hints and progress.
    pub(super) output: Output,
    /// The addresses to connect to, in the order of preference.
    addresses: Arc<[String]>,
    /// The file with the trusted CA certificates.
    ca: Option<PathBuf>,
}

impl CommandEnv {
    pub(super) fn new(output: Output, addresses: Vec<String>, ca: Option<PathBuf>) -> Self {
        CommandEnv { output, addresses: addresses.into(), ca }
    }

    /// Connects to the first address that responds.
    pub(super) async fn connect(&self) -> Result<Client> {
        self.connect_by(1).await
    }

    /// Connects with several connections, which the callers share.
    pub(super) async fn connect_by(&self, connections: usize) -> Result<Client> {
        Ok(Client::with_options(embergrid_client::Options { connections, ..self.client_options()? }).await?)
    }

    /// The addresses, the token and the trusted certificates of a client.
    pub(super) fn client_options(&self) -> Result<embergrid_client::Options> {
        let options = embergrid_client::Options::new(self.addresses.iter().cloned());
        let (token, token_file) = token::find(|name| std::env::var_os(name))?;
        let token = token.map(TokenSource::Fixed).or(token_file.map(TokenSource::File));
        let tls = self.tls()?;
        Ok(embergrid_client::Options { token, tls, ..options })
    }

    fn tls(&self) -> embergrid_types::Result<Option<Tls>> {
        trust::read(self.ca.as_deref(), |name| std::env::var_os(name))
    }

    /// Whether the server's identity is assured, either by TLS or because it runs on this machine.
    pub(super) fn is_verified(&self) -> embergrid_types::Result<bool> {
        Ok(self.tls()?.is_some() || self.addresses.iter().all(|address| is_loopback(address)))
    }

    /// Connects and opens a map.
    pub(super) async fn map(&self, name: &str) -> Result<Map> {
        Ok(self.connect().await?.map(name).await?)
    }

    /// The preferred address.
    pub(super) fn first_address(&self) -> &str {
        self.addresses.first().map_or("", String::as_str)
    }

    /// Runs a command that talks to the cluster.
    pub(super) fn block_on<T>(&self, command: impl Future<Output = Result<T>>) -> Result<T> {
        run(tokio::runtime::Builder::new_multi_thread(), command)
    }

    /// Runs a command on `threads` threads. A single thread avoids cross-core wakeups.
    pub(super) fn block_on_threads<T>(
        &self,
        threads: usize,
        command: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut builder = match threads {
            1 => tokio::runtime::Builder::new_current_thread(),
            _ => tokio::runtime::Builder::new_multi_thread(),
        };
        builder.worker_threads(threads);
        run(builder, command)
    }
}

fn run<T>(mut builder: tokio::runtime::Builder, command: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|error| Error::internal(format!("failed to start the runtime: {error}")))?;
    runtime.block_on(command)
}

/// Reads a text file that the user named.
pub(super) fn read_text(path: &Path) -> embergrid_types::Result<String> {
    fs::read_to_string(path).map_err(|error| unreadable(path, &error))
}
