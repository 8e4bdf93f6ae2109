// Package tracing exports a router's message spans to an OpenTelemetry collector, with OTLP over HTTP.
//
// An Exporter accepts spans without blocking. One goroutine sends them in batches. While the collector is slow or unreachable,
// spans wait in a bounded queue; those that do not fit are dropped and counted.
package tracing

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/internal/safetext"
	"qdrouter/router"
)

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
	// Endpoint is the URL of the collector. If it is empty, the environment decides; see [Endpoint].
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

	batchDelay, backoff time.Duration // tests override defaultBatchDelay and initialBackoff
}

// An Exporter sends spans to one collector.
type Exporter struct {
	o         Options
	url       string
	header    http.Header
	encoder   encoder
	client    http.Client
	nonEmpty  chan struct{}   // holds a token when the queue has a span
	batchFull chan struct{}   // holds a token when the queue has a full batch
	ctx       context.Context // cancelled by Close
	stop      context.CancelFunc
	done      chan struct{}
	sent      atomic.Uint64
	dropped   atomic.Uint64
	failure   atomic.Pointer[string]
	stopping  sync.Once

	mu    sync.Mutex // guards queue
	queue []*router.Span
}

// A Status holds the counters of an Exporter.
type Status struct {
	Endpoint      string // with its password masked
	Sent, Dropped uint64
	LastError     string // empty if the last attempt succeeded
}

// New starts an exporter.
func New(o Options) (*Exporter, error) {
	address, err := Endpoint(o.Endpoint, o.Environ)
	if err != nil {
		return nil, err
	}
	if address, err = restorePassword(address, o.Previous); err != nil {
		return nil, err
	}
	o.Previous = nil // do not keep a chain of exporters alive
	e := &Exporter{o: o, url: address, nonEmpty: make(chan struct{}, 1), batchFull: make(chan struct{}, 1), done: make(chan struct{}), header: http.Header{}}
	headers := cmp.Or(o.Environ("OTEL_EXPORTER_OTLP_TRACES_HEADERS"), o.Environ("OTEL_EXPORTER_OTLP_HEADERS"))
	for key, value := range parsePairs(headers) {
		e.header.Set(key, value)
	}
	e.header.Set("Content-Type", "application/x-protobuf")
	e.encoder = newEncoder(o)
	e.o.batchDelay, e.o.backoff = cmp.Or(o.batchDelay, defaultBatchDelay), cmp.Or(o.backoff, initialBackoff)
	t := &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConns: 1, IdleConnTimeout: time.Minute}
	if o.TLS != nil {
		t.DialTLSContext = e.dialTLS
	}
	e.client = http.Client{Transport: t, Timeout: sendTimeout}
	e.ctx, e.stop = context.WithCancel(context.Background())
	go e.run()
	return e, nil
}

// Endpoint returns the URL to which spans are sent: the configured one, or else the one that OpenTelemetry's environment variables
// select. A URL without a path gets OTLP's default path.
func Endpoint(configured string, environ func(string) string) (string, error) {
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

// restorePassword replaces a masked password, as Status shows it, with that of the previous exporter. The password is
// reused only for the same user at the same collector.
func restorePassword(address string, previous *Exporter) (string, error) {
	u, _ := url.Parse(address) // Endpoint has checked it
	if password, _ := u.User.Password(); password != safetext.Mask {
		return address, nil
	}
	if previous != nil {
		old, _ := url.Parse(previous.url)
		if _, ok := old.User.Password(); ok && old.Scheme == u.Scheme && old.Host == u.Host && old.User.Username() == u.User.Username() {
			u.User = old.User
			return u.String(), nil
		}
	}
	return "", fmt.Errorf("the password in the endpoint is the placeholder %s: give the real password", safetext.Mask)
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

func (e *Exporter) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	settings, err := e.o.TLS(host)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: settings}).DialContext(ctx, network, address)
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
	s := Status{Endpoint: safetext.RedactURLs(e.url), Sent: e.sent.Load(), Dropped: e.dropped.Load()}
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
	for pause := e.o.backoff; ; pause = min(2*pause, maxBackoff) {
		refused, again, err := e.post(ctx, body)
		refused = min(refused, uint64(len(spans)))
		if err == nil {
			e.sent.Add(uint64(len(spans)) - refused)
			e.dropped.Add(refused)
			e.encoder.spare = body // safe to reuse: the collector has read it
			if e.failure.Swap(nil) != nil {
				e.o.Note(nil)
			}
			return
		}
		if e.ctx.Err() == nil {
			e.recordFailure(err)
		}
		if !again {
			e.dropped.Add(uint64(len(spans)))
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			e.dropped.Add(uint64(len(spans)))
			return
		}
	}
}

// recordFailure stores the error, and calls Note only for the first of consecutive failures.
func (e *Exporter) recordFailure(err error) {
	why := err.Error()
	if e.failure.Swap(&why) == nil {
		e.o.Note(err)
	}
}

// post makes one attempt. again reports that a retry may succeed. refused is the number of spans that the collector rejected in a
// partial success.
func (e *Exporter) post(ctx context.Context, body []byte) (refused uint64, again bool, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(body))
	if err != nil {
		return 0, false, err
	}
	r.Header = e.header
	answer, err := e.client.Do(r)
	if err != nil {
		var in *url.Error
		if errors.As(err, &in) {
			err = in.Err // the method and URL add nothing
		}
		if strings.Contains(err.Error(), "invalid header field") { // it quotes the header, which may be a credential
			err = errors.New("a header in OTEL_EXPORTER_OTLP_HEADERS or OTEL_EXPORTER_OTLP_TRACES_HEADERS is invalid: use name=value,name=value")
		}
		return 0, true, err
	}
	defer answer.Body.Close()
	response, _ := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	switch answer.StatusCode {
	case http.StatusOK, http.StatusAccepted, http.StatusNoContent:
		return rejectedSpanCount(response), false, nil
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		again = true
	}
	return 0, again, fmt.Errorf("the collector answers %s", answer.Status)
}

// sortedPairs returns the entries of m in key order.
func sortedPairs(m map[string]string) (list [][2]string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		list = append(list, [2]string{key, m[key]})
	}
	return list
}
