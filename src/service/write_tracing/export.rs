//! Exports spans to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! Writes never wait for the export. They put their spans into a bounded queue, or drop them if it is full.
//! One task sends the queue in batches, one request at a time. A batch that fails is not sent again, because
//! newer spans would be dropped meanwhile. The metrics count every span under one of these three outcomes.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use embergrid_net::http_client::Http;
use embergrid_node::runtime::Grid;
use embergrid_telemetry::Counter;
use embergrid_types::{Error, Result};
use prost::Message;
use tokio::sync::mpsc;

use super::otlp::{
    ExportTraceServiceRequest, ExportTraceServiceResponse, InstrumentationScope, KeyValue, Resource,
    ResourceSpans, ScopeSpans, Span,
};

/// The capacity of the queue. An item has the spans of one group of writes, and takes at most about 4 KiB.
const QUEUE_ITEMS: usize = 2_048;
/// The most items in one request. Encoding them briefly blocks a thread that may also serve writes.
const BATCH_ITEMS: usize = 128;
/// The pause after a request that has failed or was not full, in which the next batch accumulates.
const PAUSE: Duration = Duration::from_millis(200);

/// The destination of a node's spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceExport {
    /// The URL to which spans are posted, such as `http://localhost:4318/v1/traces`.
    pub url: String,
    /// Further HTTP headers, such as an API key.
    pub headers: BTreeMap<String, String>,
    /// Certificates to trust besides those of the system, in PEM.
    pub ca: Option<String>,
    /// The attributes that describe this node, such as `service.name`. They override the defaults.
    pub resource: BTreeMap<String, String>,
}

/// The writers' end of the queue.
pub(crate) struct SpanQueue {
    sender: mpsc::Sender<Vec<Span>>,
    dropped: Arc<Counter>,
}

impl SpanQueue {
    /// Queues the `count` spans that `build` returns. If the queue is full, they count as dropped, and are not
    /// built.
    pub(super) fn push(&self, count: usize, build: impl FnOnce() -> Vec<Span>) {
        match self.sender.try_reserve() {
            Ok(place) => place.send(build()),
            Err(_) => self.dropped.add(count as u64),
        }
    }
}

/// The task that sends the queued spans.
pub(crate) struct Exporter {
    receiver: mpsc::Receiver<Vec<Span>>,
    http: Http,
    url: String,
    resource: Resource,
    exported: Arc<Counter>,
    failed: Arc<Counter>,
}

impl Exporter {
    /// Creates an exporter and its queue.
    ///
    /// # Errors
    /// `invalid` if a header is malformed.
    pub(crate) fn new(grid: &Grid, options: TraceExport) -> Result<(Exporter, SpanQueue)> {
        let mut http = Http::new(options.ca.as_deref(), None)?;
        for (name, value) in &options.headers {
            http.set_header(name, value)?;
        }
        http.set_header("content-type", "application/x-protobuf")?;

        let mut attributes = BTreeMap::from([
            ("service.name".to_owned(), "embergrid".to_owned()),
            ("service.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id".to_owned(), super::spans::node_name(grid, grid.me())),
        ]);
        attributes.extend(options.resource);
        let attributes = attributes.into_iter().map(|(key, value)| KeyValue::string(&key, value)).collect();

        let metrics = grid.metrics();
        let (sender, receiver) = mpsc::channel(QUEUE_ITEMS);
        let exporter = Exporter {
            receiver,
            http,
            url: options.url,
            resource: Resource { attributes },
            exported: metrics.trace_spans("exported"),
            failed: metrics.trace_spans("failed"),
        };
        Ok((exporter, SpanQueue { sender, dropped: metrics.trace_spans("dropped") }))
    }

    /// Exports spans until the task is aborted.
    pub(crate) async fn run(mut self) {
        let mut items = Vec::new();
        let mut was_failing = false;

        while self.receiver.recv_many(&mut items, BATCH_ITEMS).await > 0 {
            let is_full = items.len() == BATCH_ITEMS;
            let spans = Vec::from_iter(items.drain(..).flatten());
            let count = spans.len() as u64;

            let result = self.send(spans).await;
            let failed = result.as_ref().map_or(count, |rejected| count.min(*rejected));
            self.failed.add(failed);
            self.exported.add(count - failed);

            // An outage of the collector is logged once.
            if let Err(error) = &result
                && !was_failing
            {
                tracing::warn!(
                    %error,
                    "failed to export spans; check that the collector is running, and that the endpoint is its \
                     port for OTLP over HTTP (usually 4318)"
                );
            }
            was_failing = result.is_err();

            if was_failing || !is_full {
                tokio::time::sleep(PAUSE).await;
            }
        }

        // The service has been dropped. The end of a background task would be taken for a failure.
        pending().await
    }

    /// Sends one request. Returns the number of spans that the collector has rejected.
    async fn send(&self, spans: Vec<Span>) -> Result<u64> {
        let scope_spans =
            vec![ScopeSpans { scope: InstrumentationScope { name: "embergrid".to_owned() }, spans }];
        let resource_spans = vec![ResourceSpans { resource: self.resource.clone(), scope_spans }];
        let request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();

        let (status, body) = self.http.post(&self.url, request.into()).await?;
        if !status.is_success() {
            return Err(Error::unavailable(format!("the collector answered with {status}")));
        }

        // Some collectors confirm with a body that is not protobuf. They have accepted all spans.
        let response = ExportTraceServiceResponse::decode(body).unwrap_or_default();
        let rejected = response.partial_success.unwrap_or_default().rejected_spans;
        Ok(u64::try_from(rejected).unwrap_or_default())
    }
}
