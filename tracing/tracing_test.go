package tracing

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"qdrouter/router"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A receiver is a minimal collector, which passes the requests that it receives to got.
type receiver struct {
	*httptest.Server
	got     chan *collector.ExportTraceServiceRequest
	headers chan http.Header
}

// newReceiver starts a collector that answers with the statuses in turn, and then with 200.
func newReceiver(t *testing.T, statuses ...int) *receiver {
	r := &receiver{got: make(chan *collector.ExportTraceServiceRequest, 100), headers: make(chan http.Header, 100)}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body)
		if len(statuses) > 0 {
			status := statuses[0]
			statuses = statuses[1:]
			w.WriteHeader(status)
			return
		}
		m := &collector.ExportTraceServiceRequest{}
		if err := proto.Unmarshal(body, m); err != nil || q.URL.Path != "/v1/traces" || q.Method != http.MethodPost {
			t.Errorf("%s %s: %v", q.Method, q.URL, err)
		}
		r.headers <- q.Header
		r.got <- m
	}))
	t.Cleanup(r.Close)
	return r
}

func start(t *testing.T, o Options, environ map[string]string) *Exporter {
	o.Router, o.Version, o.batchDelay, o.backoff = "A", "1.0", time.Millisecond, time.Millisecond
	o.Environ = func(name string) string { return environ[name] }
	if o.Note == nil {
		o.Note = func(error) {}
	}
	e, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	return e
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

func attributes(list []*common.KeyValue) (texts []string) {
	for _, a := range list {
		value := a.Value.GetStringValue()
		if n, ok := a.Value.Value.(*common.AnyValue_IntValue); ok {
			value = strings.Repeat("I", int(n.IntValue))
		}
		texts = append(texts, a.Key+"="+value)
	}
	return texts
}

// A collector receives every field of a span.
func TestSpanAsOTLP(t *testing.T) {
	r := newReceiver(t)
	e := start(t, Options{Endpoint: r.URL}, map[string]string{
		"OTEL_RESOURCE_ATTRIBUTES": "deployment.environment.name=a%20test", "OTEL_EXPORTER_OTLP_HEADERS": "api-key=secret",
	})
	begin := time.Unix(1000, 0)
	e.Take(&router.Span{
		TraceContext: router.TraceContext{Trace: [16]byte{1}, Parent: [8]byte{2}, State: "k=v"},
		Start:        begin, Took: 3 * time.Second, Address: "orders", Hop: 1, Copies: 1, To: []string{"B"}, Outcome: "rejected", Reason: "full",
		Waits: []router.Wait{{For: "B", Why: "no credit", After: time.Second, Took: 2 * time.Millisecond}},
	})
	m := <-r.got
	about := m.ResourceSpans[0]
	if got, want := attributes(about.Resource.Attributes), []string{"deployment.environment.name=a test", "service.instance.id=A", "service.name=qdrouter", "service.version=1.0"}; !slices.Equal(got, want) {
		t.Errorf("resource %q, want %q", got, want)
	}
	s := about.ScopeSpans[0].Spans[0]
	if s.TraceId[0] != 1 || s.ParentSpanId[0] != 2 || len(s.SpanId) != 8 || s.TraceState != "k=v" || s.Name != "forward orders" {
		t.Errorf("span %v", s)
	}
	if s.StartTimeUnixNano != 1000e9 || s.EndTimeUnixNano != 1003e9 || s.Status.Code != trace.Status_STATUS_CODE_ERROR || s.Status.Message != "full" {
		t.Errorf("span %v", s)
	}
	want := []string{"messaging.system=amqp", "messaging.operation.name=forward", "messaging.destination.name=orders", "qdrouter.hop=I", "qdrouter.to=B", "qdrouter.outcome=rejected"}
	if got := attributes(s.Attributes); !slices.Equal(got, want) {
		t.Errorf("attributes %q, want %q", got, want)
	}
	if w := s.Events[0]; w.Name != "wait: no credit" || w.TimeUnixNano != 1001e9 || !slices.Equal(attributes(w.Attributes), []string{"qdrouter.for=B", "qdrouter.milliseconds=II"}) {
		t.Errorf("event %v", w)
	}
	if h := <-r.headers; h.Get("api-key") != "secret" {
		t.Errorf("headers %v", h)
	}
}

// While the collector does not answer, spans are queued up to a bound, and Take never blocks.
func TestCollectorThatHangs(t *testing.T) {
	release := make(chan struct{})
	hanging := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		_, _ = io.Copy(io.Discard, q.Body)
		select {
		case <-release:
		case <-q.Context().Done():
		}
	}))
	defer hanging.Close()
	defer close(release)
	e := start(t, Options{Endpoint: hanging.URL}, nil)
	const all = 5 * maxQueued
	for range all { // would hang if Take blocked
		e.Take(&router.Span{Address: "a"})
	}
	if s := e.Status(); s.Sent != 0 || s.Dropped < all-2*maxQueued {
		t.Errorf("%+v of %d", s, all)
	}
	e.Close() // must return although the collector hangs
	if s := e.Status(); s.Dropped != all {
		t.Errorf("at the end %+v, want %d dropped", s, all)
	}
}

// After an outage the collector receives the spans that it missed. Spans that it rejected are not resent.
func TestCollectorThatComesBack(t *testing.T) {
	tests := []struct {
		name     string
		statuses []int
		sent     uint64
	}{
		{"busy", []int{503, 429, 502}, 1},
		{"refuses", []int{400}, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newReceiver(t, tt.statuses...)
			notes := make(chan error, 10)
			e := start(t, Options{Endpoint: r.URL, Note: func(err error) { notes <- err }}, nil)
			e.Take(&router.Span{Address: "a"})
			if err := <-notes; err == nil || !strings.Contains(err.Error(), "the collector answers") {
				t.Errorf("said %v", err)
			}
			eventually(t, "the span is sent or dropped", func() bool { s := e.Status(); return s.Sent+s.Dropped == 1 })
			if s := e.Status(); s.Sent != tt.sent {
				t.Errorf("%+v, want %d sent", s, tt.sent)
			}
			if tt.sent > 0 {
				if err := <-notes; err != nil || e.Status().LastError != "" {
					t.Errorf("after the collector has recovered: %v, %+v; want no error", err, e.Status())
				}
			}
		})
	}
}

// The endpoint comes from the configuration, or else from OpenTelemetry's standard environment variables.
func TestEndpoint(t *testing.T) {
	const general, own = "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
	tests := []struct {
		configured string
		environ    map[string]string
		want       string
	}{
		{"", nil, "http://localhost:4318/v1/traces"},
		{"http://c:4318", map[string]string{general: "http://d"}, "http://c:4318/v1/traces"},
		{"https://c/", nil, "https://c/v1/traces"},
		{"https://c/other", nil, "https://c/other"},
		{"", map[string]string{general: "http://d:1/base"}, "http://d:1/base/v1/traces"},
		{"", map[string]string{general: "http://d", own: "http://e/x"}, "http://e/x"},
		{"", map[string]string{own: "http://e"}, "http://e"},
		{"", map[string]string{general: "d:4317"}, ""},
		{"ftp://c", nil, ""},
	}
	for _, tt := range tests {
		got, err := endpoint(tt.configured, func(name string) string { return tt.environ[name] })
		if got != tt.want || (err != nil) != (tt.want == "") {
			t.Errorf("%q with %v: %q, %v, want %q", tt.configured, tt.environ, got, err, tt.want)
		}
	}
}

// Strings from peers are truncated and made valid UTF-8, which protobuf requires.
func TestPeerStringsAreSanitized(t *testing.T) {
	e := newEncoder(Options{Environ: func(string) string { return "" }})
	s := &router.Span{Address: strings.Repeat("ä", 1000), Outcome: "rejected", Reason: "\xff", Copies: 1, To: []string{"\xfe"}}
	s.State = "\xfd"
	body := e.encodeRequest([]*router.Span{s})
	if err := proto.Unmarshal(body, &collector.ExportTraceServiceRequest{}); err != nil || len(body) > 2000 {
		t.Errorf("%d bytes, %v; want a valid request of at most 2000 bytes", len(body), err)
	}
}

// The collector's response has the number of rejected spans.
func TestRefusedSpans(t *testing.T) {
	for want, answer := range map[uint64]*collector.ExportTraceServiceResponse{
		0: {}, 3: {PartialSuccess: &collector.ExportTracePartialSuccess{RejectedSpans: 3, ErrorMessage: "no"}},
	} {
		b, err := proto.Marshal(answer)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := partialSuccess(b); got != want {
			t.Errorf("%v: %d refused, want %d", answer, got, want)
		}
	}
	if got, _ := partialSuccess([]byte("<html>")); got != 0 {
		t.Errorf("a response that is not OTLP counts as %d refused spans, want 0", got)
	}
}

func BenchmarkEncode(b *testing.B) {
	e := newEncoder(Options{Environ: func(string) string { return "" }})
	spans := slices.Repeat([]*router.Span{{Address: "orders", Copies: 1, To: []string{"consumer"}, Outcome: "accepted"}}, maxBatch)
	b.ReportAllocs()
	for b.Loop() {
		e.encodeRequest(spans)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(spans)), "ns/span")
}

// A span reuses the encoded details of the previous one only if its own would be identical.
func TestSharedDetails(t *testing.T) {
	spans := []*router.Span{{}, {}, {Address: "a"}, {Hop: 1}, {Copies: 2}, {To: []string{"c"}}, {Outcome: "rejected"},
		{Outcome: "rejected", Reason: "no"}, {Waits: []router.Wait{{For: "c"}}}}
	for i, a := range spans {
		for _, b := range spans[:i] {
			if want := slices.Equal(appendDetails(nil, a), appendDetails(nil, b)); sameDetails(a, b) != want {
				t.Errorf("%+v and %+v: want sameDetails = %v", a, b, want)
			}
		}
	}
}

// A header that is mistyped as "Name: value" must not put its credential into the status or the log.
func TestInvalidHeaderIsNotShown(t *testing.T) {
	e := start(t, Options{Endpoint: newReceiver(t).URL}, map[string]string{"OTEL_EXPORTER_OTLP_HEADERS": "Authorization: Basic hunter2=="})
	e.Take(&router.Span{})
	eventually(t, "a failure", func() bool { return e.Status().LastError != "" })
	if got := e.Status().LastError; strings.Contains(got, "hunter2") || !strings.Contains(got, "OTEL_EXPORTER_OTLP_HEADERS") {
		t.Errorf("the error is %q", got)
	}
}

func TestQueryOfTheEndpointIsMaskedAndRestored(t *testing.T) {
	const address = "http://collector/v1/traces?api_key=secret"
	previous := &Exporter{url: address}
	shown := previous.Status().Endpoint
	if restored, err := restoreSecrets(shown, previous); strings.Contains(shown, "secret") || restored != address {
		t.Errorf("shown as %s, and restored as %s, %v", shown, restored, err)
	}
	if _, err := restoreSecrets(strings.Replace(shown, "collector", "other", 1), previous); err == nil {
		t.Error("another collector gets the query")
	}
}
