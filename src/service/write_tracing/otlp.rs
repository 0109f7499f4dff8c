//! The messages of the OpenTelemetry protocol (OTLP) that an export of spans needs.
//!
//! Their names and field numbers are those of <https://github.com/open-telemetry/opentelemetry-proto>, whose
//! traces are stable. `python/tests/test_tracing.py` decodes them with OpenTelemetry's own classes.

use prost::{Message, Oneof};

/// `SpanKind` for work within a node.
pub(super) const KIND_INTERNAL: i32 = 1;
/// `SpanKind` for the handling of a request.
pub(super) const KIND_SERVER: i32 = 2;
/// `SpanKind` for a request to another node.
pub(super) const KIND_CLIENT: i32 = 3;
/// `StatusCode` for a failure.
pub(super) const STATUS_ERROR: i32 = 2;

#[derive(Message)]
pub(super) struct ExportTraceServiceRequest {
    #[prost(message, repeated, tag = 1)]
    pub(super) resource_spans: Vec<ResourceSpans>,
}

#[derive(Message)]
pub(super) struct ExportTraceServiceResponse {
    #[prost(message, optional, tag = 1)]
    pub(super) partial_success: Option<ExportTracePartialSuccess>,
}

#[derive(Message)]
pub(super) struct ExportTracePartialSuccess {
    #[prost(int64, tag = 1)]
    pub(super) rejected_spans: i64,
}

#[derive(Message)]
pub(super) struct ResourceSpans {
    #[prost(message, required, tag = 1)]
    pub(super) resource: Resource,
    #[prost(message, repeated, tag = 2)]
    pub(super) scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = 1)]
    pub(super) attributes: Vec<KeyValue>,
}

#[derive(Message)]
pub(super) struct ScopeSpans {
    #[prost(message, required, tag = 1)]
    pub(super) scope: InstrumentationScope,
    #[prost(message, repeated, tag = 2)]
    pub(super) spans: Vec<Span>,
}

#[derive(Message)]
pub(super) struct InstrumentationScope {
    #[prost(string, tag = 1)]
    pub(super) name: String,
}

#[derive(Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = 1)]
    pub(super) trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = 2)]
    pub(super) span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = 4)]
    pub(super) parent_span_id: Vec<u8>,
    #[prost(string, tag = 5)]
    pub(super) name: String,
    #[prost(int32, tag = 6)]
    pub(super) kind: i32,
    #[prost(fixed64, tag = 7)]
    pub(super) start_time_unix_nano: u64,
    #[prost(fixed64, tag = 8)]
    pub(super) end_time_unix_nano: u64,
    #[prost(message, repeated, tag = 9)]
    pub(super) attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = 15)]
    pub(super) status: Option<Status>,
}

#[derive(Message)]
pub(super) struct Status {
    #[prost(int32, tag = 3)]
    pub(super) code: i32,
}

#[derive(Clone, Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(message, required, tag = 2)]
    value: AnyValue,
}

#[derive(Clone, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3")]
    value: Option<Value>,
}

#[derive(Clone, Oneof)]
enum Value {
    #[prost(string, tag = 1)]
    String(String),
    #[prost(int64, tag = 3)]
    Int(i64),
}

impl KeyValue {
    pub(super) fn string(key: &str, value: impl Into<String>) -> Self {
        KeyValue { key: key.to_owned(), value: AnyValue { value: Some(Value::String(value.into())) } }
    }

    pub(super) fn int(key: &str, value: impl Into<i64>) -> Self {
        KeyValue { key: key.to_owned(), value: AnyValue { value: Some(Value::Int(value.into())) } }
    }
}
