package io.embergrid;

import java.net.URI;
import java.time.Duration;
import java.util.List;
import javax.net.ssl.SSLContext;

/**
 * The values of a {@link ClientBuilder}.
 *
 * @param tls null without TLS
 */
record Settings(
        List<URI> addresses, TokenSource token, SSLContext tls, Duration timeout, Duration attemptTimeout, int maxPendingBytes, ValueMapper mapper) {}
