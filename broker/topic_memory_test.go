package broker_test

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

func isPaused(b *broker.Broker) bool { return b.Topics()[0].FlowStopped }

func TestSubscriptionAtAMemoryLimitPausesItsTopic(t *testing.T) {
	const total, size = 240, 10_000 // more than the subscriber may have, and within the publisher's credit
	for name, tt := range map[string]struct {
		limits    broker.Limits
		publisher string
		messages  int
	}{
		"maxMemoryPerUser":                {broker.Limits{Memory: 64 << 20, UserMemory: 2 << 20}, "publisher", total},
		"maxMemoryPerUser, the same user": {broker.Limits{Memory: 64 << 20, UserMemory: 2 << 20}, "slow", 130},
		"maxMemory":                       {broker.Limits{Memory: 3 << 20, UserMemory: 3 << 20}, "publisher", 120},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTopic(t, "", tt.limits, queue.Topic{})
			r.consume("slow", "news", "a", "")
			r.consume("slow", "news", "b", "")
			l := r.link(tt.publisher, "news")
			for range tt.messages {
				r.post(amqp.Transfer{Handle: l, Settled: presettled}, messageOfSize(size))
			}
			r.wantOthersServed()
			if s := b.Subscriptions(); !isPaused(b) || !(s[0].FlowStopped || s[1].FlowStopped) {
				t.Fatalf("the topic is paused: %v; its subscriptions are %+v and %+v", isPaused(b), s[0].Stats, s[1].Stats)
			}
			until(t, "all messages to be consumed and the topic to resume", func() bool {
				done := !isPaused(b)
				for _, s := range b.Subscriptions() {
					b.Purge(s.Definition.Name, 0)
					done = done && s.Count == 0 && s.Enqueued == uint64(tt.messages)
				}
				return done
			})
			if u := b.Usage(); u.Refusals > 0 {
				t.Errorf("%d refusals are counted", u.Refusals)
			}
		})
	}
}

func TestTopicResumesWhenItsSubscribersUsageFalls(t *testing.T) {
	for _, backlog := range []bool{false, true} {
		b, r := startWithTopic(t, "", broker.Limits{Memory: 8 << 20, UserMemory: 1 << 20}, queue.Topic{})
		b.SetTemplates([]broker.Template{{Prefix: "t"}})
		r.consume("slow", "news", "s", "")
		l := r.link("publisher", "news")
		if backlog {
			wantNone(t, r.deliver(l, nil, message("m")))
		}
		hoards := []uint32{r.link("slow", "t/large"), r.link("slow", "t/small")}
		for _, hoard := range hoards {
			wantLimit(t, r.deliverUntilRefused(hoard, nil, messageOfSize(10_000)), "maxMemoryPerUser")
		}
		waiting := r.post(amqp.Transfer{Handle: l}, messageOfSize(20_000))
		r.wantOthersServed()
		if !isPaused(b) {
			t.Errorf("with a backlog: %v: the topic is not paused", backlog)
		}
		if err := b.ResumeFlow("news/$sub/slow/s"); err == nil {
			t.Errorf("with a backlog: %v: an operator's resume is confirmed", backlog)
		}
		mustSucceed(t, b.Delete("t/large", false, false))
		want[*amqp.Detach](r.peer)
		r.wantAccepted(waiting)
	}
}

func TestTransactionalPublisherIsPausedBeforeAMemoryLimit(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{Memory: 8 << 20, UserMemory: 1 << 20}, queue.Topic{})
	r.consume("slow", "news", "s", "")
	l := r.link("publisher", "news")
	for !isPaused(b) {
		x := r.newTxn()
		x.publish(l, messageOfSize(50_000))
		x.commit(1)
		x.wantCommitted()
	}
}

func TestCommitDoesNotOvertakeAMessageThatWaitsForMemory(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{Memory: 8 << 20, UserMemory: 1 << 20}, queue.Topic{})
	r.consume("slow", "news", "s", "")
	l, x := r.link("publisher", "news"), r.newTxn()
	for range 20 {
		r.post(amqp.Transfer{Handle: l, Settled: presettled}, messageOfSize(50_000))
	}
	x.publish(l, message("last"))
	x.commit(1)
	if e, _ := amqp.DecodeRejected(want[*amqp.Disposition](r.peer).State); e == nil || published(b) >= 20 {
		t.Errorf("the commit has the error %v after %d of 20 earlier messages, want a rollback", e, published(b))
	}
}

func TestOnlyTheSubscriptionAtItsQuotaMissesMessagesOfADropTopic(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{Memory: 8 << 20, UserMemory: 1 << 20}, queue.Topic{Drop: true})
	r.consume("fast", "news", "s", "")
	r.consume("slow", "news", "s", "")
	l := r.link("publisher", "news")
	for range 40 {
		r.wantAccepted(r.post(amqp.Transfer{Handle: l}, messageOfSize(50_000)))
		b.Purge("news/$sub/fast/s", 0)
	}
	if s := b.Subscriptions(); isPaused(b) || s[0].Enqueued != 40 || s[1].Refused == 0 {
		t.Errorf("the topic is paused: %v; its subscriptions are %+v and %+v", isPaused(b), s[0].Stats, s[1].Stats)
	}
}
