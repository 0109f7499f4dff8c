//! Adapts a librdkafka consumer or producer to async code.
//!
//! librdkafka runs its callbacks only while it is polled, its calls block, and destroying a client can hang.
//! So each [`Client`] has a thread of its own, which polls it and finally drops it, and blocking calls go
//! through `spawn_blocking`. The callbacks report to the async side through [`Events`].

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, TryRecvError},
    },
    time::Duration,
};

use embergrid_api::resource::connection::KafkaConnection;
use embergrid_types::{Error, Result};
use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, ClientContext,
    client::OAuthToken,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    consumer::ConsumerContext,
    error::{KafkaError, RDKafkaErrorCode as Code},
    producer::{DeliveryResult, ProducerContext},
};
use tokio::sync::Notify;

use super::{
    errors::{Failure, bad_settings},
    oauth::TokenSource,
    settings,
};
use crate::Options;

/// The longest time for which a client's thread waits for an event.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// Everything that is needed to create clients of a connection, with the values of its secrets.
#[derive(Clone)]
pub(super) struct Endpoint {
    config: ClientConfig,
    tokens: Option<Arc<TokenSource>>,
}

impl Endpoint {
    pub(super) fn new(options: &Options, connection: &KafkaConnection) -> Result<Self> {
        let tokens = TokenSource::new(options, connection)?.map(Arc::new);
        Ok(Endpoint { config: settings::config(options, connection)?, tokens })
    }

    /// The value of a setting. `None` if it is left at librdkafka's default.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.config.get(name)
    }

    /// Creates a client with additional `settings`, and starts its thread. The thread calls `poll`, which
    /// should block for about [`POLL`], until the [`Client`] is dropped. Then it calls `close`.
    pub(super) fn client<C: FromClientConfigAndContext<Callbacks> + Send + Sync + 'static>(
        &self,
        settings: &[(&str, &str)],
        mut poll: impl FnMut(&C) + Send + 'static,
        close: fn(&C),
    ) -> Result<Client<C>> {
        let mut config = self.config.clone();
        for (name, value) in settings {
            config.set(*name, *value);
        }
        let events = Arc::new(Events::default());
        let callbacks = Callbacks { events: events.clone(), tokens: self.tokens.clone() };
        let native: Arc<C> = Arc::new(config.create_with_context(callbacks).map_err(bad_settings)?);

        // Nothing is ever sent on this channel. The thread only watches for it to disconnect.
        let (alive, dropped) = mpsc::channel();
        let polled = native.clone();
        let serve = move || {
            while dropped.try_recv() == Err(TryRecvError::Empty) {
                poll(&polled);
            }
            close(&polled);
        };
        std::thread::Builder::new().name("kafka".to_owned()).spawn(serve).map_err(|error| {
            Error::internal(format!("failed to start the thread of a Kafka client: {error}"))
        })?;
        Ok(Client { native, events, _alive: alive })
    }
}

/// A consumer or a producer.
pub(super) struct Client<C> {
    /// Declared, and so dropped, before `_alive`. The thread then still holds its reference, so the
    /// destruction, which can hang, does not happen here.
    pub(super) native: Arc<C>,
    pub(super) events: Arc<Events>,
    /// Dropping this ends the client's thread.
    _alive: mpsc::Sender<Infallible>,
}

impl<C: Send + Sync + 'static> Client<C> {
    /// Makes a blocking call, which must have a timeout. `action` names it in the error: "failed to ACTION".
    pub(super) async fn call<T: Send + 'static>(
        &self,
        action: &str,
        call: impl FnOnce(&C) -> std::result::Result<T, Failure> + Send + 'static,
    ) -> Result<T> {
        let native = self.native.clone();
        let result = tokio::task::spawn_blocking(move || call(&native))
            .await
            .map_err(|error| Error::internal(format!("failed to {action}: {error}")))?;

        let value = result.map_err(|failure| self.events.explain(failure, action))?;
        // A broker has answered, so any earlier failure to connect is over.
        *self.events.cause.lock() = None;
        Ok(value)
    }
}

/// The state that a client's callbacks report.
#[derive(Default)]
pub(super) struct Events {
    /// The reason why connections fail. Calls merely time out in that case, and only the error callback tells
    /// a wrong password from a wrong CA or port.
    cause: Mutex<Option<Failure>>,
    /// The number of delivery reports, successful or not.
    pub(super) reports: AtomicUsize,
    /// The first failed delivery. It is set before its report is counted.
    pub(super) undelivered: Mutex<Option<Failure>>,
    /// Notified after each delivery report.
    pub(super) reported: Notify,
}

impl Events {
    /// Turns a failure into an error for the user. If the failure says only that the brokers did not answer,
    /// the recorded cause takes its place.
    pub(super) fn explain(&self, failure: Failure, action: &str) -> Error {
        match &*self.cause.lock() {
            Some(cause) if failure.is_unreachable() => cause.explain(action),
            _ => failure.explain(action),
        }
    }

    /// Records a failure as the cause, unless it is vaguer than the known one. For example, "all brokers
    /// down" must not replace the failed login that has led to it.
    fn note(&self, failure: Failure) {
        let mut cause = self.cause.lock();
        if let Some(known) = &*cause {
            let is_vaguer =
                failure.code == Code::AllBrokersDown || (failure.is_unreachable() && !known.is_unreachable());
            if is_vaguer {
                return;
            }
        }
        *cause = Some(failure);
    }
}

/// The callbacks of a client.
pub(super) struct Callbacks {
    events: Arc<Events>,
    tokens: Option<Arc<TokenSource>>,
}

impl ClientContext for Callbacks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(facility, "librdkafka: {message}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(%error, "librdkafka: {reason}");
        self.events.note(Failure { reason: reason.to_owned(), ..error.into() });
    }

    fn generate_oauth_token(
        &self,
        _: Option<&str>,
    ) -> std::result::Result<OAuthToken, Box<dyn std::error::Error>> {
        let tokens = self.tokens.as_ref().ok_or("the connection has no token endpoint")?;
        Ok(tokens.fetch_blocking()?)
    }
}

impl ConsumerContext for Callbacks {}

impl ProducerContext for Callbacks {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.events.undelivered.lock().get_or_insert_with(|| error.clone().into());
        }
        self.events.reports.fetch_add(1, Ordering::Release);
        self.events.reported.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_explained_by_the_most_specific_cause() {
        let events = Events::default();
        for code in [Code::BrokerTransportFailure, Code::Authentication, Code::AllBrokersDown, Code::Resolve]
        {
            events.note(code.into());
        }
        let hint = |code: Code| events.explain(code.into(), "connect").hint.unwrap();
        assert!(hint(Code::OperationTimedOut).contains("password"));
        assert!(hint(Code::TopicAuthorizationFailed).contains("grant"));
    }
}
