package tracing

import (
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"qdrouter/router"
)

// exportOne exports one span, and returns the status after it has been counted.
func exportOne(t *testing.T, o Options, environ map[string]string) Status {
	t.Helper()
	e := start(t, o, environ)
	defer e.Close()
	e.Take(&router.Span{Address: "a"})
	eventually(t, "the span is counted", func() bool { s := e.Status(); return s.Sent+s.Dropped == 1 })
	return e.Status()
}

func serve(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

func TestAnswersOfACollector(t *testing.T) {
	partial, _ := proto.Marshal(&collector.ExportTraceServiceResponse{PartialSuccess: &collector.ExportTracePartialSuccess{RejectedSpans: 1, ErrorMessage: "too old"}})
	for _, tt := range []struct {
		status              int
		header, value, body string
		lastError           string // "" if the span counts as sent
	}{
		{302, "Location", "/next?token=secret", "", "/next that is not followed"},
		{307, "Location", "/next", "", ""},
		{308, "Location", "/v1/traces", "", "not followed"},
		{200, "Content-Type", "text/html", "<html>Log in</html>", "login page"},
		{200, "Content-Type", protobufType, string(partial), "rejects 1 of 1 spans: too old"},
		{400, "Content-Type", protobufType, "\x08\x03\x12\x06no key", "400 Bad Request: no key"},
	} {
		s := exportOne(t, Options{Endpoint: serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/next" {
				w.Header().Set(tt.header, tt.value)
				w.WriteHeader(tt.status)
				io.WriteString(w, tt.body)
			}
		})}, nil)
		if (s.Sent == 1) != (tt.lastError == "") || !strings.Contains(s.LastError, tt.lastError) {
			t.Errorf("%d with %s: %+v, want the error %q", tt.status, tt.value, s, tt.lastError)
		}
	}
}

func TestRedirectsKeepCredentialsSafe(t *testing.T) {
	request := func(address string) *http.Request {
		r := httptest.NewRequest(http.MethodPost, address, nil)
		r.Header = http.Header{"Api-Key": {"secret"}, "Content-Type": {protobufType}}
		return r
	}
	for to, want := range map[string]int{"https://a.invalid/x": 2, "https://b.invalid/": 1, "http://a.invalid/": 0} {
		next, headers := request(to), 0
		if checkRedirect(next, []*http.Request{request("https://a.invalid/")}) == nil {
			headers = len(next.Header)
		}
		if headers != want {
			t.Errorf("%d headers go to %s, want %d", headers, to, want)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"20": 20 * time.Second, "Tue, 01 Jan 2030 00:01:00 GMT": time.Minute, "Mon, 01 Jan 2029 00:00:00 GMT": 0,
		"99999999999999": maxRetryAfter, "-1": 0, "soon": 0, "": 0,
	} {
		if got := parseRetryAfter(text, now); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}

	pauses := make(chan time.Duration, 1)
	endpoint := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if len(pauses) == 0 {
			w.Header().Set("Retry-After", "20")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})
	s := exportOne(t, Options{Endpoint: endpoint, after: func(d time.Duration) <-chan time.Time { pauses <- d; return time.After(0) }}, nil)
	if pause := <-pauses; pause < 20*time.Second || s.Sent != 1 {
		t.Errorf("a pause of %v and then %+v, want at least 20s and one span sent", pause, s)
	}
}

func TestSettingsFromTheEnvironment(t *testing.T) {
	s := exportOne(t, Options{Endpoint: serve(t, func(w http.ResponseWriter, r *http.Request) {
		if _, err := gzip.NewReader(r.Body); err != nil || r.Header.Get("Content-Encoding") != "gzip" {
			t.Errorf("headers %v, body: %v", r.Header, err)
		}
		w.WriteHeader(http.StatusUnsupportedMediaType)
	})}, map[string]string{"OTEL_EXPORTER_OTLP_COMPRESSION": "gzip", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"})
	if !strings.Contains(s.LastError, "gRPC") {
		t.Errorf("the error %q does not mention gRPC", s.LastError)
	}
}

func TestTLSSettingsApplyBehindAProxy(t *testing.T) {
	target := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer target.Close()
	tunnels := make(chan string, 100)
	proxy, _ := url.Parse(serve(t, func(w http.ResponseWriter, r *http.Request) {
		far, err := net.Dial("tcp", target.Listener.Addr().String())
		if err != nil {
			t.Error(err)
			return
		}
		defer far.Close()
		tunnels <- r.Method
		near, _, _ := http.NewResponseController(w).Hijack()
		defer near.Close()
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(near, far)
		io.Copy(far, near)
	}))
	roots := x509.NewCertPool()
	roots.AddCert(target.Certificate())
	s := exportOne(t, Options{Endpoint: target.URL, proxy: http.ProxyURL(proxy),
		TLS: func(host string) (*tls.Config, error) { return &tls.Config{RootCAs: roots, ServerName: host}, nil }}, nil)
	if s.Sent != 1 || len(tunnels) != 1 {
		t.Errorf("%+v through %d tunnels, want one span through one", s, len(tunnels))
	}
}
