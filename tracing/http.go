package tracing

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"qdrouter/internal/base/safetext"
)

const (
	maxRetryAfter = time.Hour // a longer Retry-After is probably a mistake, and would stop all exports
	maxRedirects  = 10
	maxAnswer     = 64 << 10    // bytes that are read of a response
	idleTimeout   = time.Minute // of connections to the collector
)

// A result is the outcome of one attempt to send a batch.
type result struct {
	err        error         // nil if the collector took the request
	retry      bool          // another attempt may succeed
	retryAfter time.Duration // the pause that the collector asks for, or 0
	rejected   uint64        // spans rejected in a partial success
	remark     string        // the collector's reason for that
}

// setting returns an OTEL_EXPORTER_OTLP_ variable. The one for traces takes precedence.
func (o *Options) setting(name string) string {
	return cmp.Or(o.Environ("OTEL_EXPORTER_OTLP_TRACES_"+name), o.Environ("OTEL_EXPORTER_OTLP_"+name))
}

// post makes one attempt.
func (e *Exporter) post(ctx context.Context, body []byte) result {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(body))
	if err != nil {
		return result{err: err}
	}
	r.Header = e.header
	answer, err := e.client.Do(r)
	if err != nil {
		if in, ok := errors.AsType[*url.Error](err); ok {
			err = in.Err // the method and URL add nothing
		}
		if strings.Contains(err.Error(), "invalid header field") { // it quotes the header, which may be a credential
			err = errors.New("a header in OTEL_EXPORTER_OTLP_HEADERS or OTEL_EXPORTER_OTLP_TRACES_HEADERS is invalid: use name=value,name=value")
		}
		return result{err: err, retry: true}
	}
	defer answer.Body.Close()
	content, _ := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	return interpret(answer, content, time.Now())
}

// interpret applies the rules of OTLP/HTTP to a response.
func interpret(answer *http.Response, content []byte, now time.Time) (r result) {
	contentType := answer.Header.Get("Content-Type")
	switch answer.StatusCode {
	case http.StatusOK, http.StatusAccepted, http.StatusNoContent:
		if strings.HasPrefix(contentType, "text/html") && len(content) > 0 {
			return result{err: errors.New("the endpoint answers with a web page, such as a login page, and not as a collector")}
		}
		r.rejected, r.remark = partialSuccess(content)
		return r
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		r.retry, r.retryAfter = true, parseRetryAfter(answer.Header.Get("Retry-After"), now)
	}
	text := "the collector answers " + shorten(answer.Status)
	if to, err := answer.Location(); err == nil {
		to.User, to.RawQuery, to.Fragment = nil, "", "" // they may hold credentials
		text += fmt.Sprintf(", a redirect to %s that is not followed; correct the endpoint or its credentials", shorten(to.String()))
	} else if why := statusText(content); why != "" && contentType == protobufType {
		text += ": " + why
	}
	r.err = errors.New(text)
	return r
}

// shorten makes text from a collector fit for the log.
func shorten(text string) string { return safetext.Valid(safetext.Truncate(text, maxStringLen)) }

// parseRetryAfter parses seconds or a date (RFC 9110 §10.2.3). It returns 0 for anything else.
func parseRetryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	if at, err := http.ParseTime(text); err == nil {
		return min(max(at.Sub(now), 0), maxRetryAfter)
	}
	return 0
}

// checkRedirect follows only redirects that repeat the POST, which are 307 and 308, and none from https to http. The configured
// headers are often credentials, so they do not go to another host.
func checkRedirect(next *http.Request, via []*http.Request) error {
	if next.Method != http.MethodPost || len(via) > maxRedirects || (via[len(via)-1].URL.Scheme == "https" && next.URL.Scheme != "https") {
		return http.ErrUseLastResponse
	}
	if next.URL.Hostname() != via[0].URL.Hostname() {
		for name := range next.Header {
			if !strings.HasPrefix(name, "Content-") {
				next.Header.Del(name)
			}
		}
	}
	return nil
}

func compress(body []byte) []byte {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // the level is valid, and a Buffer takes every write
	w.Write(body)
	w.Close()
	return out.Bytes()
}

// A transport applies the exporter's TLS settings with and without a proxy. net/http asks for the settings of each connection only
// when it dials the collector itself; through a proxy it takes fixed ones. Only the exporter's goroutine uses a transport.
type transport struct {
	tls    func(host string) (*tls.Config, error) // nil for the system's defaults
	direct *http.Transport

	tunnel        *http.Transport // for https through a proxy; nil until it is needed, and after a failure
	tunnelHost    string
	tunnelExpires time.Time // when to pick up renewed certificates
}

func newTransport(o Options) *transport {
	t := &transport{tls: o.TLS, direct: &http.Transport{Proxy: o.proxy, MaxIdleConns: 1, IdleConnTimeout: idleTimeout}}
	if o.proxy == nil {
		t.direct.Proxy = http.ProxyFromEnvironment
	}
	if o.TLS != nil {
		t.direct.DialTLSContext = t.dialTLS
	}
	return t
}

func (t *transport) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	settings, err := t.tls(host)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: settings}).DialContext(ctx, network, address)
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if proxy, _ := t.direct.Proxy(r); proxy == nil || t.tls == nil || r.URL.Scheme != "https" {
		return t.direct.RoundTrip(r)
	}
	if host := r.URL.Hostname(); t.tunnel == nil || t.tunnelHost != host || time.Now().After(t.tunnelExpires) {
		t.closeTunnel()
		settings, err := t.tls(host)
		if err != nil {
			return nil, err
		}
		t.tunnel, t.tunnelHost, t.tunnelExpires = t.direct.Clone(), host, time.Now().Add(idleTimeout)
		t.tunnel.TLSClientConfig = settings
	}
	answer, err := t.tunnel.RoundTrip(r)
	if err != nil {
		t.closeTunnel()
	}
	return answer, err
}

func (t *transport) closeTunnel() {
	if t.tunnel != nil {
		t.tunnel.CloseIdleConnections()
		t.tunnel = nil
	}
}

// CloseIdleConnections is called by the method of that name of http.Client.
func (t *transport) CloseIdleConnections() {
	t.direct.CloseIdleConnections()
	t.closeTunnel()
}
