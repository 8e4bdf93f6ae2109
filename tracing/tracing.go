// Package tracing sends what a router tells of traced messages to an OpenTelemetry collector, by OTLP over HTTP.
//
// An Exporter takes spans without ever waiting. One goroutine sends them, some at a time; while the collector is slow or gone they
// wait in a queue of a fixed length, and what does not fit is dropped and counted.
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
	mostQueued  = 8192
	mostAtOnce  = 2048
	gatherFor   = time.Second      // the first span of a batch waits so long for others
	sendLimit   = 10 * time.Second // what OTLP has for an attempt
	firstPause  = time.Second      // after a failure; each further one is twice as long, up to
	longestWait = 30 * time.Second
	lastWords   = 500 * time.Millisecond // for what is queued at the end
)

// Options say where spans go.
type Options struct {
	// Endpoint is the URL of the collector; "" is what the environment says. See [Endpoint].
	Endpoint string
	// TLS gives the settings of the next connection, for https. nil: the system's.
	TLS func(host string) (*tls.Config, error)
	// Router and Version are those of the router.
	Router, Version string
	// Environ gives a variable of the environment, of which the standard ones count: OTEL_SERVICE_NAME and the like.
	Environ func(string) string
	// Previous is the exporter that this one replaces, or nil. It supplies the password if Endpoint has a masked one.
	Previous *Exporter
	// Note is told when the collector is lost, and with nil when it is there again.
	Note func(error)

	gather, pause time.Duration // gatherFor and firstPause but in tests
}

// An Exporter sends spans to one collector.
type Exporter struct {
	o        Options
	url      string
	header   http.Header
	encoder  encoder
	client   http.Client
	some     chan struct{}   // holds a token when there is a span
	many     chan struct{}   // and when there are enough for a request
	ctx      context.Context // ends with Close
	stop     context.CancelFunc
	done     chan struct{}
	sent     atomic.Uint64
	dropped  atomic.Uint64
	failure  atomic.Pointer[string]
	stopping sync.Once

	mu    sync.Mutex // guards queue
	queue []*router.Span
}

// A Status is what became of the spans so far.
type Status struct {
	Endpoint      string // with its password masked
	Sent, Dropped uint64
	LastError     string // "" since an attempt succeeded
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
	e := &Exporter{o: o, url: address, some: make(chan struct{}, 1), many: make(chan struct{}, 1), done: make(chan struct{}), header: http.Header{}}
	headers := cmp.Or(o.Environ("OTEL_EXPORTER_OTLP_TRACES_HEADERS"), o.Environ("OTEL_EXPORTER_OTLP_HEADERS"))
	for key, value := range pairs(headers) {
		e.header.Set(key, value)
	}
	e.header.Set("Content-Type", "application/x-protobuf")
	e.encoder = newEncoder(o)
	e.o.gather, e.o.pause = cmp.Or(o.gather, gatherFor), cmp.Or(o.pause, firstPause)
	t := &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConns: 1, IdleConnTimeout: time.Minute}
	if o.TLS != nil {
		t.DialTLSContext = e.dialTLS
	}
	e.client = http.Client{Transport: t, Timeout: sendLimit}
	e.ctx, e.stop = context.WithCancel(context.Background())
	go e.run()
	return e, nil
}

// Endpoint is the URL to which spans go: that of the configuration or else of the environment, as OpenTelemetry has it. Where it
// has no path, it gets that of OTLP.
func Endpoint(configured string, environ func(string) string) (string, error) {
	text, exact := configured, false
	if text == "" {
		text = environ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
		exact = text != ""
		text = cmp.Or(text, environ("OTEL_EXPORTER_OTLP_ENDPOINT"), "http://localhost:4318")
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return "", fmt.Errorf("%q is no URL as http://host:4318", safetext.RedactURL(text))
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

// pairs reads key=value,key=value, whose values may be escaped as in URLs.
func pairs(text string) map[string]string {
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

// Take takes a span for good. It never waits, and wakes the goroutine that sends only once for many.
func (e *Exporter) Take(s *router.Span) {
	e.mu.Lock()
	n := len(e.queue) + 1
	if n <= mostQueued {
		e.queue = append(e.queue, s)
	}
	e.mu.Unlock()
	switch n {
	case 1:
		signal(e.some)
	case mostAtOnce:
		signal(e.many)
	case mostQueued + 1:
		e.dropped.Add(1)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // it is known
	}
}

// Status tells how it goes.
func (e *Exporter) Status() Status {
	s := Status{Endpoint: safetext.RedactURLs(e.url), Sent: e.sent.Load(), Dropped: e.dropped.Load()}
	if why := e.failure.Load(); why != nil {
		s.LastError = *why
	}
	return s
}

// Close sends what is queued, if the collector takes it at once, and ends the exporter.
func (e *Exporter) Close() {
	e.stopping.Do(e.stop)
	<-e.done
}

func (e *Exporter) run() {
	defer close(e.done)
	defer e.client.CloseIdleConnections()
	for e.ctx.Err() == nil {
		for spans := range slices.Chunk(e.gather(), mostAtOnce) {
			e.send(e.ctx, spans)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastWords)
	defer cancel()
	for spans := range slices.Chunk(e.take(), mostAtOnce) {
		e.send(ctx, spans)
	}
}

// gather waits for the first span, and then for others to go with it. It gives none when the exporter is to end.
func (e *Exporter) gather() []*router.Span {
	select {
	case <-e.some:
	case <-e.ctx.Done():
		return nil
	}
	enough := time.NewTimer(e.o.gather)
	defer enough.Stop()
	select {
	case <-e.many:
	case <-enough.C:
	case <-e.ctx.Done():
		return nil
	}
	return e.take()
}

// take empties the queue.
func (e *Exporter) take() []*router.Span {
	e.mu.Lock()
	defer e.mu.Unlock()
	list := e.queue
	e.queue = nil
	return list
}

// send sends spans, over and over until the collector has them, does not want them, or there is no more time.
func (e *Exporter) send(ctx context.Context, spans []*router.Span) {
	body := e.encoder.request(spans)
	for _, s := range spans {
		s.Release()
	}
	for pause := e.o.pause; ; pause = min(2*pause, longestWait) {
		refused, again, err := e.post(ctx, body)
		refused = min(refused, uint64(len(spans)))
		if err == nil {
			e.sent.Add(uint64(len(spans)) - refused)
			e.dropped.Add(refused)
			e.encoder.room = body // the collector has read it
			if e.failure.Swap(nil) != nil {
				e.o.Note(nil)
			}
			return
		}
		if e.ctx.Err() == nil {
			e.fail(err)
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

// fail notes what is wrong, and says it once.
func (e *Exporter) fail(err error) {
	why := err.Error()
	if e.failure.Swap(&why) == nil {
		e.o.Note(err)
	}
}

// post makes one attempt. again says that the next one may succeed; refused is how many spans the collector did not want
// of those it took.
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
			err = in.Err // the rest is known
		}
		if strings.Contains(err.Error(), "invalid header field") { // it quotes the header, which may be a credential
			err = errors.New("a header in OTEL_EXPORTER_OTLP_HEADERS or OTEL_EXPORTER_OTLP_TRACES_HEADERS is invalid: use name=value,name=value")
		}
		return 0, true, err
	}
	defer answer.Body.Close()
	said, _ := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	switch answer.StatusCode {
	case http.StatusOK, http.StatusAccepted, http.StatusNoContent:
		return refusedSpans(said), false, nil
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		again = true
	}
	return 0, again, fmt.Errorf("the collector answers %s", answer.Status)
}

// sorted gives pairs in the order of their keys.
func sorted(m map[string]string) (list [][2]string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		list = append(list, [2]string{key, m[key]})
	}
	return list
}
