package abuse

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A latencyProbe sends one message at a time, each after the previous one is accepted, and records the round-trip times.
type latencyProbe struct {
	stop context.CancelFunc
	done chan struct{}
	took []time.Duration
	err  error
}

func startLatencyProbe(t *testing.T, ctx context.Context, url string) *latencyProbe {
	t.Helper()
	conn, err := amqp.Dial(ctx, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	receiver, err := session.NewReceiver(ctx, "pulse", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := session.NewSender(ctx, "pulse", nil)
	if err != nil {
		t.Fatal(err)
	}
	p := &latencyProbe{done: make(chan struct{})}
	running, stop := context.WithCancel(ctx)
	p.stop = stop
	go func() {
		defer close(p.done)
		defer conn.Close()
		for n := 0; running.Err() == nil && p.err == nil; n++ {
			start := time.Now()
			p.err = roundTrip(ctx, sender, receiver, fmt.Sprint(n))
			p.took = append(p.took, time.Since(start))
		}
	}()
	return p
}

func roundTrip(ctx context.Context, sender *amqp.Sender, receiver *amqp.Receiver, text string) error {
	receipt, err := sender.SendWithReceipt(ctx, amqp.NewMessage([]byte(text)), nil)
	if err != nil {
		return err
	}
	m, err := receiver.Receive(ctx, nil)
	if err != nil {
		return err
	}
	if got := string(m.GetData()); got != text {
		return fmt.Errorf("received %q, sent %q", got, text)
	}
	if err := receiver.AcceptMessage(ctx, m); err != nil {
		return err
	}
	_, err = receipt.Wait(ctx)
	return err
}

// stopAndCheck stops the probe and checks that the p99 latency is within the field case's 50 ms. It does not check the maximum,
// because the client that sends 5 MB and 2,000 requests shares the probe's CPUs and garbage collector.
func (p *latencyProbe) stopAndCheck(t *testing.T) {
	t.Helper()
	p.stop()
	<-p.done
	if p.err != nil {
		t.Fatalf("data traffic: %v", p.err)
	}
	slices.Sort(p.took)
	n := len(p.took)
	median, most, worst := p.took[n/2], p.took[n*99/100], p.took[n-1]
	t.Logf("%d messages meanwhile: median %v, 99%% within %v, worst %v", n, median, most, worst)
	const bound = 50 * time.Millisecond
	if n < 20 || (most > bound && !rig.Raced()) {
		t.Errorf("%d messages, 99%% of them within %v; want 20 at least, and %v", n, most, bound)
	}
}

// FC U26: management under abuse, with continuous data traffic.
func TestU26ManagementUnderAbuse(t *testing.T) {
	r := rig.Start(t, rig.Config{Extra: "log {\n module: AGENT\n enable: critical\n}\n"})
	before := r.Counts(t)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	t.Run("abuse", func(t *testing.T) { abuseManagement(t, ctx, r) })
	r.CheckHealthy(t, before)
}

func abuseManagement(t *testing.T, ctx context.Context, r *rig.Router) {
	const addresses = 1500
	long := strings.Repeat("x", 10<<10)
	a := testnet.NewManagementClient(t, ctx, r.URL(t), &amqp.ConnOptions{Properties: map[string]any{
		"binary": []byte{0, 1, 255}, "list": []any{int32(1), "two"}, "map": map[string]any{"k": "v"},
		"float": float32(1.5), "null": nil, "long": long,
	}})
	for i := range addresses {
		if _, err := a.Session.NewSender(ctx, fmt.Sprintf("u26/%d", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	p := startLatencyProbe(t, ctx, r.URL(t))

	// The client's own properties are returned unchanged.
	var properties any
	for _, row := range r.Query(t, "connection") {
		if m, ok := row["properties"].(map[string]any); ok && m["long"] == long {
			properties = m
			if f, ok := m["float"].(float32); !ok || f != 1.5 {
				t.Errorf("float property is %T %v", m["float"], m["float"])
			}
		}
	}
	if properties == nil {
		t.Error("no connection shows the properties of the client")
	}

	op := func(pairs ...any) map[string]any {
		m := map[string]any{}
		for i := 0; i < len(pairs); i += 2 {
			m[pairs[i].(string)] = pairs[i+1]
		}
		return m
	}
	query := func(pairs ...any) map[string]any {
		return op(append([]any{"operation", "QUERY", "entityType", "router.address"}, pairs...)...)
	}
	none := map[string]any{}
	for _, tt := range []struct {
		properties map[string]any
		body       any
		status     int32
	}{
		{query(), none, 200}, // no attribute list
		{query(), nil, 200},
		{query(), map[string]any{"attributeNames": "name"}, 200},
		{query(), map[string]any{"attributeNames": []any{int32(1), []any{}, nil, "name"}}, 200},
		{query("offset", int32(-5), "count", int32(1)), none, 200},
		{query("count", int32(0)), none, 200},
		{query("count", int32(1_000_000_000)), none, 200},
		{query("offset", int64(1)<<62, "count", int64(1)<<62), none, 200},
		{query("offset", "x"), none, 400},
		{query("count", true), none, 400},
		{op("operation", "QUERY", "entityType", "nonsense"), none, 400},
		{op("operation", "NONSENSE"), none, 501},
		{op("operation", int32(5)), none, 501},
		{op("name", "self"), none, 400},
		{op("operation", "READ", "type", "router.address", "name", "M0nobody"), none, 404},
		{op("operation", "READ", "name", "nobody"), none, 404},
		{op("operation", "CREATE", "type", "dummy", "name", "d"), int32(5), 400},
		{op("operation", "CREATE", "type", "dummy", "name", "d"), []any{"no map"}, 400},
		{op("operation", "CREATE", "type", "listener", "name", "l"), map[string]any{"host": strings.Repeat("y", 5<<20), "nonsense": true}, 400},
		{op("operation", "DELETE", "type", "connection", "identity", "1"), none, 403},
	} {
		a.Request("1", tt.properties, tt.body, tt.status)
	}
	for _, correlation := range []any{
		uint64(1) << 63, amqp.UUID{1, 2, 3}, []byte(long[:300]), long[:300], "",
	} {
		a.Request(correlation, op("operation", "READ"), none, 200)
		a.Request(correlation, op("operation", "NONSENSE"), none, 501)
		a.Request(correlation, query("count", int32(1)), none, 200)
		a.Request(correlation, op("operation", "READ", "type", "router.address", "name", "M0nobody"), none, 404)
	}

	// Requests with an unusable reply-to get no reply and do no harm.
	for _, replyTo := range []string{"", "amqp:/_topo/0/R/temp.gone", "_topo/0/nobody/x", "amqp://", "$management"} {
		if err := a.Send(replyTo, "lost", op("operation", "READ"), none); err != nil {
			t.Errorf("reply-to %q: %v", replyTo, err)
		}
	}
	a.Request("after", op("operation", "READ"), none, 200)

	// An entity that is deleted while it is read.
	a.Request("1", op("operation", "CREATE", "type", "router.config.address", "name", "u26"), map[string]any{"prefix": "u26/gone"}, 201)
	a.Request("1", op("operation", "DELETE", "type", "router.config.address", "name", "u26"), none, 204)
	a.Request("1", op("operation", "READ", "type", "router.config.address", "name", "u26"), none, 404)

	// Several clients have 2,000 CREATE requests in flight, half of which must fail.
	clients := rig.Scale(4, 8)
	var working sync.WaitGroup
	for c := range clients {
		b := testnet.NewManagementClient(t, ctx, r.URL(t), nil)
		working.Go(func() { createAddresses(b, fmt.Sprintf("u26-%d", c), 2000/clients) })
	}

	// Meanwhile all rows are read, page by page.
	for _, page := range []int{7, 500} {
		seen := map[string]int{}
		for offset := 0; ; offset += page {
			reply := a.Request("p", query("offset", int32(offset), "count", int32(page)), map[string]any{"attributeNames": []any{"name"}}, 200)
			results := reply.Value.(map[string]any)["results"].([]any)
			for _, row := range results {
				seen[row.([]any)[0].(string)]++
			}
			if len(results) < page {
				break
			}
		}
		for i := range addresses {
			if n := seen[fmt.Sprintf("M0u26/%d", i)]; n != 1 {
				t.Fatalf("pages of %d: row %d was returned %d times, want once", page, i, n)
			}
		}
	}
	working.Wait()
	p.stopAndCheck(t)
}

// A client with 2,000 requests in flight gets every reply, even if it starts to receive only after the agent has taken them all (FC U26).
func TestManagementRepliesWaitForCredit(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	a := testnet.NewManagementClient(t, ctx, r.URL(t), nil)
	const requests = 2000
	for i := range uint64(requests) {
		if err := a.Send(a.Replies.Address(), i, map[string]any{"operation": "READ"}, map[string]any{}); err != nil {
			t.Fatalf("request %d: %v", i, err)
		}
	}
	for i := range uint64(requests) {
		reply, err := a.Receive()
		if err != nil {
			t.Fatalf("reply %d: %v", i, err)
		}
		if id := reply.Properties.CorrelationID; id != i {
			t.Fatalf("got the reply to request %v, want %d", id, i)
		}
	}
}

// createAddresses creates n entities with all requests in flight at once, and checks the replies.
func createAddresses(a *testnet.ManagementClient, name string, n int) {
	address := a.Replies.Address()
	sent := make(chan error, 1)
	go func() {
		for i := range n {
			body := map[string]any{"prefix": fmt.Sprintf("%s/%d", name, i)}
			if i%2 == 1 {
				body["distribution"] = "nonsense"
			}
			m := &amqp.Message{
				Properties:            &amqp.MessageProperties{ReplyTo: &address, CorrelationID: uint64(i)},
				ApplicationProperties: map[string]any{"operation": "CREATE", "type": "router.config.address", "name": fmt.Sprintf("%s-%d", name, i)},
				Value:                 body,
			}
			if _, err := a.Requests.SendWithReceipt(a.Ctx, m, nil); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	got := map[any]bool{}
	for range n {
		reply, err := a.Receive()
		if err != nil {
			a.T.Errorf("%s: %d of %d replies, then %v", name, len(got), n, err)
			return
		}
		id, _ := reply.Properties.CorrelationID.(uint64)
		want := int32(201)
		if id%2 == 1 {
			want = 400
		}
		if code := reply.ApplicationProperties["statusCode"]; code != want || got[id] {
			a.T.Errorf("%s: request %d got %v, want %d, once", name, id, code, want)
		}
		got[id] = true
	}
	if err := <-sent; err != nil {
		a.T.Errorf("%s: %v", name, err)
	}
}
