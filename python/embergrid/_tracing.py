"""Passes the current OpenTelemetry span on to the nodes, without depending on OpenTelemetry."""

import sys


def current_traceparent() -> str | None:
    """The W3C `traceparent` of the current span, if there is one and it is sampled."""
    # An application that has not imported OpenTelemetry has no span, and should not pay for the import. The function
    # is also missing while another thread is in the middle of that import.
    get_current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if get_current_span is None:
        return None

    context = get_current_span().get_span_context()
    if not context.trace_flags.sampled:
        return None
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-01"
