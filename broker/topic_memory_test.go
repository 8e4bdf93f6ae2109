package broker_test

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

func isPaused(b *broker.Broker) bool { return b.Topics()[0].FlowStopped }

// A feed publishes presettled messages on a link, within its credit.
type feed struct {
	r          *routerPeer
	link, sent uint32
}

// credit asks the broker for the link's credit.
func (f *feed) credit() (credit uint32) {
	f.r.send(&amqp.Flow{IncomingWindow: 1000, OutgoingWindow: 1000, Handle: amqp.Some(f.link), DeliveryCount: amqp.Some(f.sent), Echo: true})
	f.r.flow(func(flow *amqp.Flow) bool {
		credit = flow.LinkCredit.V
		return flow.Handle == amqp.Some(f.link-1) && flow.DeliveryCount.V == f.sent // the broker's handles start at 0
	})
	return credit
}

// sendUpTo uses the link's credit once, until total messages are sent. It reports whether it has sent any.
func (f *feed) sendUpTo(total uint32, payload []byte) bool {
	count := min(f.credit(), total-f.sent)
	for range count {
		f.r.post(amqp.Transfer{Handle: f.link, Settled: presettled}, payload)
	}
	f.sent += count
	return count > 0
}

// pauseAndResume publishes until the topic pauses, calls paused, and then publishes the rest while the subscriptions are emptied.
func (f *feed) pauseAndResume(t *testing.T, b *broker.Broker, total uint32, payload []byte, paused func()) {
	t.Helper()
	until(t, "the topic to pause", func() bool { return !f.sendUpTo(total, payload) && isPaused(b) })
	f.r.wantOthersServed()
	paused()
	until(t, "all messages to be consumed and the topic to resume", func() bool {
		if n := b.Usage().Refusals; n > 0 {
			t.Fatalf("%d refusals are counted", n)
		}
		f.sendUpTo(total, payload)
		done := !isPaused(b)
		for _, s := range b.List(broker.KindSubscription, "").Subscriptions() {
			b.Purge(s.Definition.Name, 0)
			done = done && s.Count == 0 && s.Enqueued == uint64(total)
		}
		return done
	})
}

func TestSubscriptionAtAMemoryLimitPausesItsTopic(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		limits    broker.Limits
		publisher string
	}{
		"maxMemoryPerUser":                {broker.Limits{Memory: 64 << 20, UserMemory: 2 << 20}, "publisher"},
		"maxMemoryPerUser, the same user": {broker.Limits{Memory: 64 << 20, UserMemory: 2 << 20}, "slow"},
		"maxMemory":                       {broker.Limits{Memory: 3 << 20, UserMemory: 3 << 20}, "publisher"},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTopic(t, "", tt.limits, queue.Topic{})
			r.consume("slow", "news", "a", "")
			r.consume("slow", "news", "b", "")
			f := feed{r: r, link: r.link(tt.publisher, "news")}
			f.pauseAndResume(t, b, 240, messageOfSize(20_000), func() { // more than the publisher may have waiting
				if s := b.List(broker.KindSubscription, "").Subscriptions(); !s[0].FlowStopped && !s[1].FlowStopped {
					t.Fatalf("the subscriptions are %+v and %+v", s[0].Stats, s[1].Stats)
				}
			})
		})
	}
}

func TestTopicResumesWhenItsSubscribersUsageFalls(t *testing.T) {
	t.Parallel()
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
	f, x := feed{r: r, link: r.link("publisher", "news")}, r.newTxn()
	until(t, "credit for many short messages", func() bool { f.sendUpTo(1, message("first")); return f.credit() > 20 })
	f.sendUpTo(21, messageOfSize(50_000))
	x.publish(f.link, message("last"))
	x.commit(1)
	if e, _ := amqp.DecodeRejected(want[*amqp.Disposition](r.peer).State); e == nil || published(b) >= 21 {
		t.Errorf("the commit has the error %v after %d of 21 earlier messages, want a rollback", e, published(b))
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
	if s := b.List(broker.KindSubscription, "").Subscriptions(); isPaused(b) || s[0].Enqueued != 40 || s[1].Refused == 0 {
		t.Errorf("the topic is paused: %v; its subscriptions are %+v and %+v", isPaused(b), s[0].Stats, s[1].Stats)
	}
}

func TestCostlyDropTopicServesOthersWhenThePublishersUserIsAtItsQuota(t *testing.T) {
	t.Parallel()
	b, r := startWithTopic(t, "", broker.Limits{Memory: 128 << 20}, queue.Topic{Drop: true})
	r.consume("fast", "news", "s", "")
	for i := range 500 {
		r.consume("idle", "news", fmt.Sprint(i), "n = 1")
	}
	for i := range 40 {
		r.consume("app", "news", fmt.Sprint(i), "")
	}
	l := r.link("app", "news")
	for range 200 {
		r.wantAccepted(r.post(amqp.Transfer{Handle: l}, messageOfSize(20_000)))
		if count, err := b.Purge("news/$sub/fast/s", 0); count != 1 || err != nil {
			t.Fatalf("the other user's subscription had %d messages: %v", count, err)
		}
	}
}
