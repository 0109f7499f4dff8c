//! [`Client`], the entry point of the SDK: connecting to a cluster, opening maps, and closing.
//!
//! A client reaches the cluster in two ways. Operations on rows go through a [`Connection`], which has a
//! stream to each node. All other requests are ordinary gRPC calls on the [`UnaryChannel`], which leads to
//! one node at a time.

use std::{pin::Pin, sync::Arc};

use embergrid_base::session::Operation;
use embergrid_types::{Error, Result};
use tokio::{
    sync::{OnceCell, watch},
    time::{sleep, timeout},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Description, Map, Options,
    connection::{Connection, EncodedOps},
    declined::Declined,
    load::OrderedRows,
    unary::{RETRY, UnaryChannel},
};

/// The body of an `async fn` is compiled in each crate that polls it. A function that returns this type is
/// compiled once, in the SDK, with the tasks that it spawns.
pub(super) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A client of a cluster. Cheap to clone: clones share their connections.
///
/// The client uses the addresses that you give it to discover the cluster, and then connects to every node.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    unary: UnaryChannel,
    /// At least one.
    connections: Vec<Connection>,
    options: Arc<Options>,
    /// Set once the channel and all connections have reached a node. From then on they reconnect by
    /// themselves.
    connected: OnceCell<()>,
    is_closed: watch::Sender<bool>,
    /// Limits the rows in flight of those bulk writes whose order the nodes must keep.
    ordered_rows: OrderedRows,
    /// The SQL statements that needed a stream of their own lately.
    declined: Declined,
}

impl Client {
    /// Connects to a cluster. `address` is `host:port`, or several of these separated by commas.
    ///
    /// The call tries each address once, and fails if no node answers. To start while the cluster is down,
    /// use [`new`](Self::new).
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example() -> embergrid_client::Result<()> {
    /// use embergrid_client::Client;
    ///
    /// let client = Client::connect("10.0.0.1:7700,10.0.0.2:7700").await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(address: impl AsRef<str>) -> Result<Self> {
        Client::with_options(Options::new(address.as_ref().split(',').map(str::trim))).await
    }

    /// Connects with custom options, such as TLS and an access token.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(ca_pem: &str, token: embergrid_client::AccessToken)
    /// # -> embergrid_client::Result<()> {
    /// use embergrid_client::{Client, Options, Tls};
    ///
    /// let client = Client::with_options(Options {
    ///     tls: Some(Tls::trusting(ca_pem)?),
    ///     token: Some(token.into()),
    ///     ..Options::new(["grid.example.com:7700"])
    /// })
    /// .await?;
    /// # Ok(()) }
    /// ```
    pub async fn with_options(options: Options) -> Result<Self> {
        let client = Client::new(options)?;
        client.try_connect().await?;
        Ok(client)
    }

    /// Creates a client that connects on first use, so the cluster may be down now.
    ///
    /// A call waits up to [`Options::timeout`] for a node. If the call fails, the next call tries to connect
    /// again.
    ///
    /// # Errors
    /// `invalid` if the token file is a pipe with a malformed token.
    pub fn new(options: Options) -> Result<Self> {
        let options = Arc::new(options.with_piped_token()?);
        let inner = Inner {
            unary: UnaryChannel::default(),
            ordered_rows: OrderedRows::new(&options),
            declined: Declined::default(),
            connections: (0..options.connections.max(1)).map(|_| Connection::new(options.clone())).collect(),
            options,
            connected: OnceCell::new(),
            is_closed: watch::Sender::new(false),
        };
        Ok(Client { inner: Arc::new(inner) })
    }

    pub(super) fn ordered_rows(&self) -> &OrderedRows {
        &self.inner.ordered_rows
    }

    pub(super) fn declined(&self) -> &Declined {
        &self.inner.declined
    }

    /// Closes the client and all its clones.
    ///
    /// The call waits for the row operations in flight, and ends all subscriptions and sessions. New calls
    /// fail with `invalid`. Dropping the last clone and its maps also ends the sessions, but does not wait.
    pub async fn close(&self) {
        self.inner.is_closed.send_replace(true);
        for connection in &self.inner.connections {
            connection.reject_new_calls();
        }
        self.inner.unary.close();

        for connection in &self.inner.connections {
            connection.close().await;
        }
    }

    /// Whether [`close`](Self::close) has been called.
    pub fn is_closed(&self) -> bool {
        *self.inner.is_closed.borrow()
    }

    /// Describes a map in order to decode an answer. The answer may be decoded after `close`, and a write
    /// that took effect must not fail then. So a closed client asks through a temporary one.
    pub(super) fn describe_for_answer<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Description>> {
        Box::pin(async move {
            match self.describe(name).await {
                Err(_) if self.is_closed() => {
                    let options = Options { connections: 1, ..Options::clone(self.options()) };
                    Client::new(options)?.describe(name).await
                }
                described => described,
            }
        })
    }

    /// Runs `work`, and cancels it when the client is closed.
    pub(super) async fn unless_closed<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut is_closed = self.inner.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Err(closed()),
            done = work => done,
        }
    }

    /// Makes the first connections unless that is done, with retries until the timeout.
    pub(super) fn connect_on_first_use(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.unless_closed(async move {
            let mut outage = None;
            let mut backoff = RETRY;
            let attempts = async {
                loop {
                    match self.try_connect().await {
                        Err(error) if error.is_transient() => outage = Some(error),
                        done => break done.copied(),
                    }
                    sleep(backoff.next_delay(fastrand::u64(..))).await;
                }
            };

            let connected = timeout(self.options().timeout, attempts).await;
            let silent =
                || Error::unavailable(format!("no node answers at {}", self.options().addresses.join(", ")));
            connected.unwrap_or_else(|_| Err(outage.unwrap_or_else(silent)))
        }))
    }

    /// Makes one attempt to open the first connections, unless they are open already.
    fn try_connect(&self) -> BoxFuture<'_, Result<&()>> {
        let Inner { unary, connections, options, connected, .. } = &*self.inner;
        Box::pin(connected.get_or_try_init(move || async move {
            for connection in connections {
                connection.open().await?;
            }
            unary.connect(options).await
        }))
    }

    /// Opens a map.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(client: embergrid_client::Client) -> embergrid_client::Result<()> {
    /// let customers = client.map("customers").await?;
    /// println!("{} rows", customers.size().await?);
    /// # Ok(()) }
    /// ```
    pub async fn map(&self, name: &str) -> Result<Map> {
        let description = self.describe(name).await?;
        Ok(Map::new(self.clone(), description))
    }

    pub(super) fn options(&self) -> &Arc<Options> {
        &self.inner.options
    }

    pub(super) fn unary(&self) -> &UnaryChannel {
        &self.inner.unary
    }

    /// Addresses of nodes: first those of connected nodes, then those that the user gave. Addresses that
    /// nodes advertise count only once a connection has shown that they are reachable from here.
    pub(super) fn known_addresses(&self) -> Vec<String> {
        let mut addresses = self.inner.connections.first().map(Connection::addresses).unwrap_or_default();
        for address in &self.inner.options.addresses {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// The connection for a call. Calls with the same first key share one, which keeps them in order.
    pub(super) fn connection(&self, ops: &EncodedOps) -> &Connection {
        let connections = &self.inner.connections;
        let at = match (ops.first(), connections.len()) {
            (Some(first), many) if many > 1 => (xxh3_64(first.key()) % many as u64) as usize,
            _ => 0,
        };
        &connections[at]
    }
}

/// The error of a call on a closed client.
#[cold]
pub(super) fn closed() -> Error {
    Error::invalid("the client is closed").hint("connect again")
}
