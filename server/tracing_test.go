package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"
	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"qdrouter/tests/freeport"
)

// newCollector starts an OTLP receiver that reports each span as "instance span-name to hop outcome".
func newCollector(t *testing.T) (url string, spans chan string) {
	spans = make(chan string, 100)
	c := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body)
		m := &collector.ExportTraceServiceRequest{}
		if err := proto.Unmarshal(body, m); err != nil {
			t.Error(err)
			return
		}
		for _, of := range m.ResourceSpans {
			router := ""
			for _, a := range of.Resource.Attributes {
				if a.Key == "service.instance.id" {
					router = a.Value.GetStringValue()
				}
			}
			for _, s := range of.ScopeSpans[0].Spans {
				text := fmt.Sprintf("%s %x %s", router, s.TraceId[:2], s.Name)
				for _, a := range s.Attributes {
					switch a.Key {
					case "qdrouter.to":
						text += " to " + a.Value.GetStringValue()
					case "qdrouter.hop":
						text += fmt.Sprintf(" hop %d", a.Value.GetIntValue())
					case "qdrouter.outcome":
						text += " " + a.Value.GetStringValue()
					}
				}
				spans <- text
			}
		}
	}))
	t.Cleanup(c.Close)
	return c.URL, spans
}

// Each router on the path of a traced message exports its span. The tracing section can be added, changed and removed at run time.
func TestTracesOfANetwork(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	url, spans := newCollector(t)
	conf := func(id, more string) string {
		return section("router", "mode: interior", "id: "+id) + listenerL + more
	}
	tracing := section("tracing", "endpoint: "+url)
	inter := section("listener", "name: inter", "role: inter-router", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS")
	a := start(t, conf("A", inter+tracing))
	_, port, _ := strings.Cut(a.Addr("inter").String(), ":")
	b := start(t, conf("B", section("connector", "role: inter-router", "host: 127.0.0.1", "port: "+port)))
	named := func(container string) *goamqp.ConnOptions {
		return &goamqp.ConnOptions{ContainerID: container, SASLType: goamqp.SASLTypeAnonymous()}
	}
	receiver, err := b.sessionAs(ctx, t, named("taker")).NewReceiver(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := a.sessionAs(ctx, t, named("giver")).NewSender(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	pass := func(trace string) {
		t.Helper()
		sent := make(chan error, 1)
		go func() {
			sent <- sender.Send(ctx, &goamqp.Message{
				ApplicationProperties: map[string]any{"traceparent": "00-" + trace + "51916cd43dd8448eb211c80319c0-b7ad6b7169203331-01"},
				Data:                  [][]byte{[]byte("x")},
			}, nil)
		}()
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if m.ApplicationProperties["traceparent"] == nil || len(m.Annotations) > 0 {
			t.Errorf("properties %v and annotations %v of a traced message", m.ApplicationProperties, m.Annotations)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
	}
	want := func(list ...string) {
		t.Helper()
		var got []string
		for range list {
			select {
			case s := <-spans:
				got = append(got, s)
			case <-ctx.Done():
				t.Fatalf("spans %q, want %q", got, list)
			}
		}
		if slices.Sort(got); !slices.Equal(got, list) {
			t.Errorf("spans %q, want %q", got, list)
		}
	}
	pass("0001")
	want("A 0001 forward orders to B accepted")

	if err := b.Reload(parse(t, conf("B", section("connector", "role: inter-router", "host: 127.0.0.1", "port: "+port)+tracing))); err != nil {
		t.Fatal(err)
	}
	pass("0002")
	want("A 0002 forward orders to B accepted", "B 0002 forward orders hop 1 to taker accepted")
	eventually(t, "both spans of A counted", func() bool { return a.Tracing().Spans == 2 && a.Tracing().LastError == "" })

	if err := a.Reload(parse(t, conf("A", inter))); err != nil {
		t.Fatal(err)
	}
	pass("0003")
	want("B 0003 forward orders hop 1 to taker accepted")
}

// An unreachable collector is logged once, and does not affect messages.
func TestTracingWithoutItsCollector(t *testing.T) {
	r := start(t, listenerL+section("tracing", fmt.Sprint("endpoint: http://127.0.0.1:", freeport.Get(t))))
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s := r.session(ctx, t)
	receiver, err := s.NewReceiver(ctx, "a", &goamqp.ReceiverOptions{Credit: 100})
	if err != nil {
		t.Fatal(err)
	}
	sender, err := s.NewSender(ctx, "a", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 10 {
		m := &goamqp.Message{ApplicationProperties: map[string]any{"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}, Value: "x"}
		receipt, err := sender.SendWithReceipt(ctx, m, nil)
		if err != nil {
			t.Fatal(err)
		}
		got, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := receiver.AcceptMessage(ctx, got); err != nil {
			t.Fatal(err)
		}
		if _, err := receipt.Wait(ctx); err != nil {
			t.Fatal(err)
		}
	}
	r.awaitLog("Cannot export spans to the collector: ")
	eventually(t, "management reports the export error", func() bool { return strings.Contains(r.Tracing().LastError, "refused") })
	begin := time.Now()
	r.shutDown()
	if took := time.Since(begin); took > testTimeout/2 {
		t.Errorf("the shutdown took %v", took)
	}
}
