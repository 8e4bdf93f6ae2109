// Package tracing exports a router's message spans to an OpenTelemetry collector, with OTLP over HTTP.
//
// An Exporter accepts spans without blocking. One goroutine sends them in batches. While the collector is slow or unreachable,
// spans wait in a bounded queue; those that do not fit are dropped and counted.
package tracing

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/timing"
	"qdrouter/router"
)

const protobufType = "application/x-protobuf"

const (
	maxQueued         = 8192
	maxBatch          = 2048
	defaultBatchDelay = time.Second      // how long the first span of a batch waits for more
	sendTimeout       = 10 * time.Second // OTLP's default timeout for one attempt
	initialBackoff    = time.Second      // after a failure; doubles up to maxBackoff
	maxBackoff        = 30 * time.Second
	closeTimeout      = 500 * time.Millisecond // for sending the queued spans at Close
)

// Options configure an Exporter.
type Options struct {
	// Endpoint is the URL of the collector. If it is empty, the environment decides; see the function endpoint.
	Endpoint string
	// TLS returns the configuration for the next https connection. If it is nil, the system's defaults apply.
	TLS func(host string) (*tls.Config, error)
	// Router and Version are the router's id and version.
	Router, Version string
	// Environ returns an environment variable. The standard OTEL_* variables, such as OTEL_SERVICE_NAME, are honoured.
	Environ func(string) string
	// Previous is the exporter that this one replaces, or nil. It supplies the password if Endpoint has a masked one.
	Previous *Exporter
	// Note is called with the error when exporting starts to fail, and with nil when it recovers.
	Note func(error)

	// For tests, which replace defaultBatchDelay, initialBackoff, time.After and http.ProxyFromEnvironment.
	batchDelay, backoff time.Duration
	after               func(time.Duration) <-chan time.Time
	proxy               func(*http.Request) (*url.URL, error)
}

// An Exporter sends spans to one collector.
type Exporter struct {
	o            Options
	url          string
	header       http.Header
	gzip         bool
	protocolHint string // appended to errors if the environment asks for a protocol that is not supported
	encoder      encoder
	client       http.Client
	nonEmpty     chan struct{}   // holds a token when the queue has a span
	batchFull    chan struct{}   // holds a token when the queue has a full batch
	ctx          context.Context // cancelled by Close
	stop         context.CancelFunc
	done         chan struct{}
	sent         atomic.Uint64
	dropped      atomic.Uint64
	failure      atomic.Pointer[string]
	stopping     sync.Once

	mu    sync.Mutex // guards queue
	queue []*router.Span
}

// A Status holds the counters of an Exporter.
type Status struct {
	Endpoint      string // with its password and query masked
	Sent, Dropped uint64
	LastError     string // empty if the last attempt succeeded
}

// New starts an exporter.
func New(o Options) (*Exporter, error) {
	address, err := endpoint(o.Endpoint, o.Environ)
	if err != nil {
		return nil, err
	}
	if address, err = restoreSecrets(address, o.Previous); err != nil {
		return nil, err
	}
	o.Previous = nil // do not keep a chain of exporters alive
	e := &Exporter{o: o, url: address, nonEmpty: make(chan struct{}, 1), batchFull: make(chan struct{}, 1), done: make(chan struct{}), header: http.Header{}}
	for key, value := range parsePairs(o.setting("HEADERS")) {
		e.header.Set(key, value)
	}
	e.header.Set("Content-Type", protobufType)
	e.gzip = strings.EqualFold(o.setting("COMPRESSION"), "gzip")
	if e.gzip {
		e.header.Set("Content-Encoding", "gzip")
	}
	if strings.EqualFold(o.setting("PROTOCOL"), "grpc") {
		e.protocolHint = " (the environment selects OTLP over gRPC, but the router uses OTLP over HTTP, usually on port 4318)"
	}
	e.encoder = newEncoder(o)
	e.o.batchDelay, e.o.backoff = cmp.Or(o.batchDelay, defaultBatchDelay), cmp.Or(o.backoff, initialBackoff)
	if o.after == nil {
		e.o.after = time.After
	}
	e.client = http.Client{Transport: newTransport(o), Timeout: sendTimeout, CheckRedirect: checkRedirect}
	e.ctx, e.stop = context.WithCancel(context.Background())
	go e.run()
	return e, nil
}

// endpoint returns the URL to which spans are sent: the configured one, or else the one that OpenTelemetry's environment variables
// select. A URL without a path gets OTLP's default path.
func endpoint(configured string, environ func(string) string) (string, error) {
	text, exact := configured, false
	if text == "" {
		text = environ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
		exact = text != ""
		text = cmp.Or(text, environ("OTEL_EXPORTER_OTLP_ENDPOINT"), "http://localhost:4318")
	}
	u, err := url.Parse(text)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return "", fmt.Errorf("%q is not a URL of the form http://host:4318", safetext.RedactURL(text))
	}
	if !exact && (u.Path == "" || u.Path == "/" || configured == "") {
		u = u.JoinPath("v1/traces")
	}
	return u.String(), nil
}

// redact returns a valid URL as Status shows it.
func redact(address string) string {
	before, query, _ := strings.Cut(address, "?")
	if before = safetext.RedactURLs(before); query != "" {
		return before + "?" + safetext.Mask
	}
	return before
}

// restoreSecrets replaces a masked password or query, as Status shows them, with that of the previous exporter. They are
// reused only for the same user at the same collector.
func restoreSecrets(address string, previous *Exporter) (string, error) {
	u, _ := url.Parse(address) // Endpoint has checked it
	old := new(url.URL)
	if previous != nil {
		old, _ = url.Parse(previous.url)
	}
	isSame := old.Scheme == u.Scheme && old.Host == u.Host && old.User.Username() == u.User.Username()
	if password, _ := u.User.Password(); password == safetext.Mask {
		if _, hadPassword := old.User.Password(); !isSame || !hadPassword {
			return "", fmt.Errorf("the password in the endpoint is the placeholder %s: give the real password", safetext.Mask)
		}
		u.User = old.User
	}
	if u.RawQuery == safetext.Mask {
		if !isSame {
			return "", fmt.Errorf("the query in the endpoint is the placeholder %s: give the real query", safetext.Mask)
		}
		u.RawQuery = old.RawQuery
	}
	return u.String(), nil
}

// parsePairs parses key=value,key=value. The values may be percent-encoded.
func parsePairs(text string) map[string]string {
	m := map[string]string{}
	for pair := range strings.SplitSeq(text, ",") {
		key, value, ok := strings.Cut(pair, "=")
		if key = strings.TrimSpace(key); !ok || key == "" {
			continue
		}
		value = strings.TrimSpace(value)
		if plain, err := url.PathUnescape(value); err == nil {
			value = plain
		}
		m[key] = value
	}
	return m
}

// Take queues a span and takes ownership of it. It never blocks, and wakes the sending goroutine at most twice per batch.
func (e *Exporter) Take(s *router.Span) {
	e.mu.Lock()
	n := len(e.queue) + 1
	if n <= maxQueued {
		e.queue = append(e.queue, s)
	}
	e.mu.Unlock()
	switch n {
	case 1:
		signal(e.nonEmpty)
	case maxBatch:
		signal(e.batchFull)
	case maxQueued + 1:
		e.dropped.Add(1)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signalled
	}
}

// Status returns the exporter's counters and its last error.
func (e *Exporter) Status() Status {
	s := Status{Endpoint: redact(e.url), Sent: e.sent.Load(), Dropped: e.dropped.Load()}
	if why := e.failure.Load(); why != nil {
		s.LastError = *why
	}
	return s
}

// Close makes a brief attempt to send the queued spans, and stops the exporter.
func (e *Exporter) Close() {
	e.stopping.Do(e.stop)
	<-e.done
}

func (e *Exporter) run() {
	defer close(e.done)
	defer e.client.CloseIdleConnections()
	for e.ctx.Err() == nil {
		for spans := range slices.Chunk(e.waitForBatch(), maxBatch) {
			e.send(e.ctx, spans)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for spans := range slices.Chunk(e.takeQueued(), maxBatch) {
		e.send(ctx, spans)
	}
}

// waitForBatch waits for a span and then for a full batch or the batch delay. It returns nil when the exporter is closing.
func (e *Exporter) waitForBatch() []*router.Span {
	select {
	case <-e.nonEmpty:
	case <-e.ctx.Done():
		return nil
	}
	enough := time.NewTimer(e.o.batchDelay)
	defer enough.Stop()
	select {
	case <-e.batchFull:
	case <-enough.C:
	case <-e.ctx.Done():
		return nil
	}
	return e.takeQueued()
}

// takeQueued empties the queue and returns its spans.
func (e *Exporter) takeQueued() []*router.Span {
	e.mu.Lock()
	defer e.mu.Unlock()
	list := e.queue
	e.queue = nil
	return list
}

// send sends spans, and retries until the collector accepts or rejects them or ctx ends.
func (e *Exporter) send(ctx context.Context, spans []*router.Span) {
	body := e.encoder.encodeRequest(spans)
	for _, s := range spans {
		s.Release()
	}
	payload, count := body, uint64(len(spans))
	if e.gzip {
		payload = compress(body)
	}
	backoff := timing.Backoff{First: e.o.backoff, Max: maxBackoff}
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		r := e.post(ctx, payload)
		if r.err == nil {
			e.encoder.spare = body // safe to reuse: the collector has read it
			e.recordSuccess(count, min(r.rejected, count), r.remark)
			return
		}
		if e.ctx.Err() == nil {
			e.recordFailure(fmt.Errorf("%w%s", r.err, e.protocolHint))
		}
		if !r.retry {
			e.dropped.Add(count)
			return
		}
		// The jitter keeps the routers of a network from retrying at the same moment.
		select {
		case <-e.o.after(max(pause, r.retryAfter) + rand.N(pause/4+1)):
		case <-ctx.Done():
			e.dropped.Add(count)
			return
		}
	}
}

// recordSuccess counts the spans of a request that the collector took. OTLP forbids a retry of those that it rejected.
func (e *Exporter) recordSuccess(count, rejected uint64, remark string) {
	switch {
	case rejected > 0:
		e.recordFailure(fmt.Errorf("the collector rejects %d of %d spans: %s", rejected, count, cmp.Or(remark, "it gives no reason")))
	case e.failure.Swap(nil) != nil:
		e.o.Note(nil)
	}
	e.sent.Add(count - rejected)
	e.dropped.Add(rejected)
}

// recordFailure stores the error, and calls Note only for the first of consecutive failures.
func (e *Exporter) recordFailure(err error) {
	why := err.Error()
	if e.failure.Swap(&why) == nil {
		e.o.Note(err)
	}
}

// sortedPairs returns the entries of m in key order.
func sortedPairs(m map[string]string) (list [][2]string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		list = append(list, [2]string{key, m[key]})
	}
	return list
}
