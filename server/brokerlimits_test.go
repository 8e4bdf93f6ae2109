package server

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/internal/base/sysmem"
	"qdrouter/web"
)

func TestDefaultBrokerLimit(t *testing.T) {
	for _, tt := range []struct {
		messageMemory   string
		available, want int64
	}{
		{"", 512 << 20, 128 << 20}, {"", 16 << 30, 4 << 30}, {"32M", 16 << 30, 128 << 20}, {"1G", 16 << 30, 1 << 30},
		{"1G", 2 << 30, 512 << 20}, {"32M", 256 << 20, 64 << 20}, {"1G", math.MaxInt64, 1 << 30},
	} {
		attrs := []string{"id: R"}
		if tt.messageMemory != "" {
			attrs = append(attrs, "messageMemory: "+tt.messageMemory)
		}
		if got := defaultBrokerLimit(parse(t, section("router", attrs...)), tt.available); got != tt.want {
			t.Errorf("messageMemory %q with %d bytes available: %d, want %d", tt.messageMemory, tt.available, got, tt.want)
		}
	}
}

// The sizing rule: the base memory, messageMemory, and each broker's maxMemory and cache take at most three quarters of a container.
func TestDefaultLimitsFitTheSizingRule(t *testing.T) {
	for _, mib := range []int64{96, 128, 256, 512, 1024, 4096, 65536} {
		text := section("router", "id: R")
		for brokers := int64(1); brokers <= 4; brokers++ {
			text += section("broker", fmt.Sprint("name: b", brokers), fmt.Sprint("dataDir: d", brokers))
			limit := defaultBrokerLimit(parse(t, text), mib<<20)
			if sum := 22<<20 + defaultMessageMemory(mib<<20) + brokers*(limit+min(limit/2, 64<<20)); sum > mib<<20/4*3 {
				t.Errorf("%d brokers in %d MiB: the defaults add up to %d MiB", brokers, mib, sum>>20)
			}
		}
	}
}

func TestBrokerLimitsFollowTheConfiguration(t *testing.T) {
	conf := func(messageMemory string, broker ...string) string {
		return section("router", "messageMemory: "+messageMemory) + section("broker", broker...) + brokerListener()
	}
	r := start(t, conf("1M", "defaultQueueLimit: 1M"))
	ctx, _, s := r.brokerSession(t, nil)
	check := func(limit, dynamicSize int64) {
		t.Helper()
		samples := r.brokerSamples()
		i := slices.IndexFunc(samples, func(s web.Sample) bool { return s.Name == "qdr_broker_memory_limit_bytes" })
		if i < 0 || samples[i].Value != float64(limit) {
			t.Errorf("the metrics are %v, want the limit %d", samples, limit)
		}
		sender := must(s.NewSender(ctx, "", &goamqp.SenderOptions{DynamicAddress: true}))(t)
		if q, _ := r.Broker("broker").Queue(sender.Address()); q.Definition.MaxSize != dynamicSize {
			t.Errorf("a dynamic queue has the maxSize %d, want %d", q.Definition.MaxSize, dynamicSize)
		}
	}
	reload := func(text string) {
		t.Helper()
		if err := r.Reload(parse(t, text)); err != nil {
			t.Fatal(err)
		}
	}
	check(min(128<<20, sysmem.Available()/4), 1<<20)
	reload(conf("200M", "defaultQueueLimit: 2M"))
	check(min(200<<20, sysmem.Available()/4), 2<<20)
	reload(conf("200M", "maxMemory: 10M"))
	check(10<<20, 100<<20)
}

// A user's quota is the same at the broker's router, at an edge router and at a listener of role broker.
func TestQuotaFollowsTheUserThroughTheNetwork(t *testing.T) {
	t.Parallel()
	users := "saslConfigDir: " + saslDirWithAlice(t)
	clients := section("listener", "name: l", "host: 127.0.0.1", "port: 0", noLogin)
	host := start(t, section("router", "mode: interior", "id: A", users)+clients+brokerListener(noLogin)+
		section("listener", "name: routers", "host: 127.0.0.1", "port: 0", "role: inter-router", noLogin)+
		section("broker", "maxQueuesPerUser: 1")+section("queueTemplate", "prefix: t"))
	second := start(t, section("router", "mode: interior", "id: B")+
		section("connector", "host: 127.0.0.1", "port: "+port(host.Addr("routers")), "role: inter-router")+
		section("listener", "name: edges", "host: 127.0.0.1", "port: 0", "role: edge"))
	edge := start(t, section("router", "mode: edge", "id: E", users)+clients+
		section("connector", "host: 127.0.0.1", "port: "+port(second.Addr("edges")), "role: edge"))
	alice := &goamqp.ConnOptions{SASLType: goamqp.SASLTypePlain("alice", "secret")}
	session := func(r *testServer, listener string, o *goamqp.ConnOptions) *goamqp.Session {
		return must(must(r.client(listener, o))(t).NewSession(t.Context(), nil))(t)
	}
	anonymous := must(session(edge, "l", alice).NewSender(t.Context(), "", nil))(t)
	send := func(to string) error {
		return anonymous.Send(t.Context(), &goamqp.Message{Properties: &goamqp.MessageProperties{To: &to}, Value: "m"}, nil)
	}
	eventually(t, "the first queue", func() bool { // only a router that knows the template forwards this message
		send("t/first")
		q, _ := host.Broker("broker").Queue("t/first")
		return q.Count > 0
	})
	otherHostname := &goamqp.ConnOptions{SASLType: alice.SASLType, HostName: "another"}
	forged := &goamqp.ReceiverOptions{Properties: map[string]any{"qd.user": "another"}}
	for name, s := range map[string]*goamqp.Session{"router": session(host, "l", alice), "broker": session(host, "b", otherHostname), "edge": session(edge, "l", alice)} {
		var e *goamqp.Error
		if _, err := s.NewReceiver(t.Context(), "t/"+name, forged); !errors.As(err, &e) || !strings.Contains(e.Description, "maxQueuesPerUser") {
			t.Errorf("a link at the %s got %v, want a refusal that names the limit", name, err)
		}
	}
	if err := send("t/second"); err == nil || !strings.Contains(err.Error(), "maxQueuesPerUser") {
		t.Errorf("a message on an anonymous link got %v, want a rejection that names the limit", err)
	}
	must(session(edge, "l", nil).NewReceiver(t.Context(), "t/anonymous", nil))(t)
	eventually(t, "another user's queue", func() bool { _, ok := host.Broker("broker").Queue("t/anonymous"); return ok })
}

func startWithTemplates(t testing.TB, n int) {
	var text strings.Builder
	for i := range n {
		text.WriteString(section("queueTemplate", fmt.Sprint("prefix: t", i)))
	}
	s, err := New(parse(t, text.String()), Options{Development: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
}

func TestStartIsLinearInTemplates(t *testing.T) {
	allocations := func(n int) float64 { return testing.AllocsPerRun(1, func() { startWithTemplates(t, n) }) }
	if few, many := allocations(50), allocations(500); many > 15*few {
		t.Errorf("%v allocations for 50 templates, and %v for 500", few, many)
	}
}

// BenchmarkStartWithTemplates should take ten times as long with ten times the templates.
func BenchmarkStartWithTemplates(b *testing.B) {
	for _, n := range []int{1000, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				startWithTemplates(b, n)
			}
		})
	}
}

func TestMaxDeliveryDelayFollowsTheConfiguration(t *testing.T) {
	conf := func(broker ...string) string {
		return section("broker", broker...) + section("queue", "name: q") + brokerListener()
	}
	r := start(t, conf())
	ctx, _, s := r.brokerSession(t, nil)
	sender := must(s.NewSender(ctx, "q", nil))(t)
	check := func(delay int64, allowed bool) {
		t.Helper()
		err := sender.Send(ctx, &goamqp.Message{Annotations: goamqp.Annotations{"x-opt-delivery-delay": delay}, Value: "m"}, nil)
		if allowed != (err == nil) || (err != nil && !strings.Contains(err.Error(), "maxDeliveryDelay")) {
			t.Errorf("a delay of %d ms is allowed: %v, and gets %v", delay, allowed, err)
		}
	}
	const day, timestamp = 24 * 3600 * 1000, 1_700_000_000_000
	check(10*365*day, true)
	check(timestamp, false)
	for setting, longest := range map[string]int64{"maxDeliveryDelay: 7d": 7 * day, "maxDeliveryDelay: 0": timestamp} {
		if err := r.Reload(parse(t, conf(setting))); err != nil {
			t.Fatal(err)
		}
		check(longest, true)
		check(longest+1, longest == timestamp)
	}
}
