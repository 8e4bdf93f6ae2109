package server

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

func TestMetricsNameNoTemporaryNode(t *testing.T) {
	r := start(t, listenerL+brokerListener()+httpListener("web")+section("queue", "name: orders")+section("queue", "name: dynamic/2026122900-01"))
	var names []string
	for _, listener := range []string{"l", "b"} {
		c := newTopicClient(t, r, listener, "app")
		for _, kind := range []string{"temporary-queue", "temporary-topic"} {
			sender := must(c.session.NewSender(c.ctx, "", &goamqp.SenderOptions{DynamicAddress: true, TargetCapabilities: []string{kind}}))(t)
			c.subscribe(sender.Address(), &goamqp.ReceiverOptions{Credit: -1})
			if err := sender.Send(c.ctx, numberedMessage(1), nil); err != nil {
				t.Fatal(err)
			}
			names = append(names, sender.Address())
		}
	}
	page := get(http.DefaultClient, "http://"+r.Addr("web").String()+"/metrics")
	for _, name := range names {
		if strings.Contains(page, name) {
			t.Errorf("/metrics shows %s", name)
		}
	}
	for _, want := range []string{`qdr_broker_temporary_queues{broker="broker"} 4`, `qdr_broker_temporary_messages{broker="broker"} 4`, `queue="orders"`, `queue="dynamic/2026122900-01"`} {
		if !strings.Contains(page, want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
}

// awaitMetrics waits until /metrics has all the lines at once, and returns the page.
func (r *testServer) awaitMetrics(lines ...string) (page string) {
	r.t.Helper()
	missing := ""
	defer func() {
		if missing != "" {
			r.t.Logf("/metrics lacks %s", missing)
		}
	}()
	eventually(r.t, "the metrics", func() bool {
		page = get(http.DefaultClient, "http://"+r.Addr("web").String()+"/metrics")
		for _, missing = range lines {
			if !strings.Contains(page, "\n"+missing+"\n") {
				return false
			}
		}
		missing = ""
		return true
	})
	return page
}

func TestMetricsOfQueuesTopicsAndSubscriptions(t *testing.T) {
	t.Parallel()
	conf := listenerL + httpListener("web") + section("topic", "name: news") +
		section("queue", "name: webhooks", "maxCount: 10", "maxSize: 4096", "deadLetterAddress: webhooks")
	for i := range 250 {
		conf += section("queue", fmt.Sprint("name: idle", i))
	}
	r := start(t, conf)
	c := newTopicClient(t, r, "l", "app")
	c.subscribe("news", &goamqp.ReceiverOptions{Credit: -1, Name: "audit", SourceDurability: goamqp.DurabilityUnsettledState, SourceExpiryPolicy: goamqp.ExpiryPolicyNever})
	for range 250 {
		c.subscribe("news", &goamqp.ReceiverOptions{Credit: -1})
	}
	r.enqueue("news", 2)
	r.enqueue("webhooks", 5)
	consumer := c.subscribe("webhooks", &goamqp.ReceiverOptions{Credit: -1})
	if err := consumer.IssueCredit(3); err != nil {
		t.Fatal(err)
	}
	if err := consumer.RejectMessage(c.ctx, must(consumer.Receive(c.ctx, nil))(t), nil); err != nil {
		t.Fatal(err)
	}
	const webhooks, news = `{broker="broker",queue="webhooks"} `, `{broker="broker",topic="news"} `
	page := r.awaitMetrics("qdr_queue_messages"+webhooks+"5", "qdr_queue_consumers"+webhooks+"1", "qdr_queue_dead_letters_waiting"+webhooks+"1",
		"qdr_queue_unsettled_messages"+webhooks+"2",
		"qdr_queue_limit_messages"+webhooks+"10", "qdr_queue_limit_bytes"+webhooks+"4096", "qdr_queue_undeliverable_total"+webhooks+"0",
		`qdr_queue_consumers{broker="broker",queue="idle0"} 0`, `qdr_queue_oldest_message_age_seconds{broker="broker",queue="idle0"} 0`,
		"qdr_topic_subscriptions"+news+"251", "qdr_topic_published_total"+news+"2", "qdr_topic_messages"+news+"502",
		`qdr_broker_transient_queues{broker="broker"} 250`, `qdr_broker_transient_messages{broker="broker"} 500`, `qdr_broker_omitted_queues{broker="broker"} 0`)
	for text, want := range map[string]int{"\nqdr_queue_messages{": 252, "\nqdr_queue_limit_messages{": 1, `topic="news",durable=`: 1} {
		if got := strings.Count(page, text); got != want {
			t.Errorf("/metrics has %q %d times, want %d", text, got, want)
		}
	}
	eventually(t, "the oldest message has an age", func() bool {
		return !strings.Contains(r.awaitMetrics(), "age_seconds"+webhooks+"0\n")
	})
}

func TestQueueMetricsAreLimited(t *testing.T) {
	t.Parallel()
	var queues []broker.QueueInfo
	add := func(d queue.Definition, user string, depth int64, paused bool) {
		queues = append(queues, broker.QueueInfo{Definition: d, ChargedTo: user, Stats: queue.Stats{Count: depth, FlowStopped: paused}})
	}
	for i := range maxQueuesWithMetrics + 1 {
		add(queue.Definition{Name: fmt.Sprint("declared", i)}, "", 0, false)
		add(queue.Definition{Name: fmt.Sprint("acme/", i)}, queuelink.InTenant(fmt.Sprint("user", i), "acme/"), 5, false)
		add(queue.Definition{Name: fmt.Sprint("replica", i), Role: queue.Copy}, "", 0, false)
	}
	add(queue.Definition{Name: "acme/deep"}, queuelink.InTenant("user", "acme/"), 6, false)
	add(queue.Definition{Name: "acme/paused"}, queuelink.InTenant("user", "acme/"), 1, true)
	add(queue.Definition{Name: "beta/idle"}, queuelink.InTenant("user", "beta/"), 0, false)
	add(queue.Definition{Name: strings.Repeat("x", maxNameInMetrics+1)}, "other", 9, true)
	shown, omitted := map[string]bool{}, 0.0
	for _, s := range appendQueueSamples(nil, "b", queues, nil) {
		switch s.Name {
		case "qdr_queue_messages":
			shown[s.Labels[1][1]] = true
		case "qdr_broker_omitted_queues":
			omitted = s.Value
		}
	}
	if want := 2*maxQueuesWithMetrics + 1; len(shown) != want || int(omitted) != len(queues)-want {
		t.Errorf("of %d queues, %d are shown and %v omitted; want %d shown", len(queues), len(shown), omitted, want)
	}
	for _, name := range []string{fmt.Sprint("declared", maxQueuesWithMetrics), "acme/deep", "acme/paused", "beta/idle"} {
		if !shown[name] {
			t.Errorf("%s has no metrics", name)
		}
	}
	if shown[queues[len(queues)-1].Definition.Name] {
		t.Error("the long name is shown")
	}
}

// Besides the cost of a scrape of 50,000 declared queues, it reports the longest wait for the broker's lock meanwhile.
func BenchmarkScrapeOfManyQueues(b *testing.B) {
	many, err := broker.New(broker.Options{Name: "b"})
	if err != nil {
		b.Fatal(err)
	}
	defer many.Close()
	for i := range 50_000 {
		if err := many.CreateFor("", queue.Definition{Name: fmt.Sprint("queue", i), MaxSize: 1 << 20}); err != nil {
			b.Fatal(err)
		}
	}
	longest := time.Duration(0)
	for b.Loop() {
		var done atomic.Bool
		go func() {
			appendQueueSamples(nil, "b", many.Queues(), many.Topics())
			done.Store(true)
		}()
		for !done.Load() {
			began := time.Now()
			many.Queue("queue0")
			longest = max(longest, time.Since(began))
		}
	}
	b.ReportMetric(longest.Seconds()*1000, "ms-longest-wait")
}
