package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/tuning"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// subscribeToWildcard attaches a receiver without credit. With a name, its subscription is durable; without one, it wants no message.
func (r *routerPeer) subscribeToWildcard(wildcard, name string) {
	r.t.Helper()
	source := selectorSource(brokerLinkTo(wildcard).V, "a = 1")
	if name != "" {
		source = &amqp.Source{Address: source.Address, Durable: amqp.Some[uint32](2)}
	}
	r.handles++
	r.send(&amqp.Attach{Name: fmt.Sprint(r.handles), Handle: r.handles, Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{},
		Properties:          queuelink.Subscriber{}.AddTo(queuelink.TopicClient{Container: "u", Name: name}.Properties("u")),
		DesiredCapabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.Resume})})
	if want[*amqp.Attach](r.peer).Source == nil {
		r.t.Fatalf("the subscription to %s is refused: %v", wildcard, want[*amqp.Detach](r.peer).Error)
	}
}

// The work quantum of startWithWildcards, and numbers of wildcards on either side of it.
const fewerThanQuantum, wildcardQuantum, moreThanQuantum = 90, 100, 120

// allOfE is the subscription of startWithWildcards that wants every message.
const allOfE = "e.#/$sub/u/all"

// startWithWildcards starts a broker with the queue "q", and that many wildcards that match every topic "e.*". It returns a link with
// credit for each of some such topics.
func startWithWildcards(t *testing.T, dir string, wildcards, topics int, maxCount int64) (*broker.Broker, *routerPeer, []feed) {
	t.Helper()
	usual := tuning.WorkQuantum
	tuning.WorkQuantum = wildcardQuantum
	t.Cleanup(func() { tuning.WorkQuantum = usual })
	b, r := startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
	b.AddTemplate(broker.Template{Prefix: "e", Definition: queue.Definition{Durable: dir != "", MaxCount: maxCount,
		Topic: queue.Topic{Enabled: true}, Lifetime: queue.WithoutLinks}})
	r.subscribeToWildcard("e.#", "all")
	for i := range wildcards - 1 {
		name := "e.#"
		for bit := range 7 {
			name += []string{".#", "/#"}[i>>bit&1]
		}
		r.subscribeToWildcard(name, "")
	}
	feeds := make([]feed, topics)
	for i := range feeds {
		f := &feeds[i]
		*f = feed{r: r, link: r.link("u", fmt.Sprint("e.t", i))}
		until(t, "credit", func() bool { return f.credit() > 0 })
	}
	return b, r, feeds
}

func TestServiceOfTopicsWithManyWildcardsIsBounded(t *testing.T) {
	for _, wildcards := range []int{fewerThanQuantum, moreThanQuantum} {
		t.Run(fmt.Sprint(wildcards), func(t *testing.T) {
			b, _, _ := startWithWildcards(t, "", wildcards, 10, 0)
			if work, share := b.ServiceTopics(); work > share+share/8 {
				t.Errorf("the topics take %d units of work without a yield, want about %d at most", work, share)
			}
			until(t, "the remaining topics to be serviced", func() bool { return !b.HasJobs() })
		})
	}
}

func TestReaderLeavesManyWildcardsToJobs(t *testing.T) {
	const topics = 10
	b, r, feeds := startWithWildcards(t, "", moreThanQuantum, topics, 0)
	until(t, "the jobs to end", func() bool { return !b.HasJobs() })
	release := holdTurns(t, b)
	wantNoSearch := func(after string) {
		t.Helper()
		r.wantOthersServed()
		if found := b.FoundAudiences(); found > 0 {
			t.Fatalf("%d audiences are looked up without a turn after %s, want none", found, after)
		}
	}
	r.subscribeToWildcard("e.*", "")
	late := feed{r: r, link: r.link("u", "e.late")}
	wantNoSearch("attaches")
	for _, f := range feeds {
		r.post(amqp.Transfer{Handle: f.link, Settled: presettled}, message("m"))
	}
	wantNoSearch("publishes")
	for _, f := range feeds {
		r.send(&amqp.Detach{Handle: f.link, Closed: true})
		want[*amqp.Detach](r.peer)
	}
	wantNoSearch("detaches")
	release()
	until(t, "all messages", func() bool { return depth(b, allOfE) == topics })
	until(t, "credit for the new publisher", func() bool { return late.credit() > 0 })
	until(t, "an unused topic to be deleted", func() bool { _, exists := b.Queue("e.t0"); return !exists })
}

// None of the wildcards matches, but only a costly search could tell.
func TestLongNameIsNotComparedWithManyWildcards(t *testing.T) {
	b, r, _ := startWithWildcards(t, "", 1, 0, 0)
	b.AddTemplate(broker.Template{Prefix: "f", Definition: queue.Definition{Topic: queue.Topic{Enabled: true}}})
	r.wantAccepted(r.post(amqp.Transfer{Handle: r.link("u", "f"+strings.Repeat(".x", queuelink.MaxWildcardWords))}, message("m")))
	for i := range moreThanQuantum {
		r.subscribeToWildcard("f.x.f"+strings.Repeat(".", i+1)+"#", "")
	}
	f := feed{r: r, link: r.link("u", "f"+strings.Repeat(".x", queuelink.MaxWildcardWords+1))}
	until(t, "credit", func() bool { return f.credit() > 0 })
	r.post(amqp.Transfer{Handle: f.link}, message("m"))
	if outcome := want[*amqp.Disposition](r.peer).State; !strings.Contains(string(outcome), "may have at most") {
		t.Errorf("the outcome is %q, want the refusal of a long name", outcome)
	}
}

func TestReaderLeavesManyWildcardsToJobsAtAHardLimit(t *testing.T) {
	b, r, feeds := startWithWildcards(t, "", moreThanQuantum, 1, 0)
	until(t, "the jobs to end", func() bool { return !b.HasJobs() })
	holdTurns(t, b)
	r.subscribeToWildcard("e.*", "")
	for range feeds[0].credit() + 1 { // the last one may not wait
		r.post(amqp.Transfer{Handle: feeds[0].link, Settled: presettled}, message("m"))
	}
	r.wantOthersServed()
	if found := b.FoundAudiences(); found > 0 {
		t.Fatalf("%d audiences are looked up without a turn, want none", found)
	}
}

func TestFullSubscriptionAmongManyWildcardsPausesAndResumesPublishers(t *testing.T) {
	const topics, each, maxCount = 5, 4, 3
	b, _, feeds := startWithWildcards(t, "", moreThanQuantum, topics, maxCount)
	until(t, "all messages", func() bool {
		for i := range feeds {
			feeds[i].sendUpTo(each, message("m"))
		}
		q, _ := b.Queue(allOfE)
		if q.Count > maxCount {
			t.Fatalf("the subscription has %d messages, want at most %d", q.Count, maxCount)
		}
		if q.Count == maxCount {
			b.Purge(allOfE, 0)
		}
		return q.Enqueued == topics*each
	})
}

func TestSwitchoverFirstPublishesTheMessagesOfTopicsWithManyWildcards(t *testing.T) {
	b, r, feeds := startWithWildcards(t, t.TempDir(), moreThanQuantum, 1, 0)
	r.consume("u", "e.t0", "keeps the topic", "a = 1")
	topic, _ := b.Queue("e.t0")
	topic.Definition.Events = queue.AllEvents // only a replicated topic is demoted
	mustSucceed(t, b.UpdateInPlace(topic.Definition))
	release := holdTurns(t, b)
	r.post(amqp.Transfer{Handle: feeds[0].link, Settled: presettled}, durableMessage("m"))
	r.send(&amqp.Detach{Handle: feeds[0].link, Closed: true})
	want[*amqp.Detach](r.peer)
	b.Demote(directory.Key{Name: "e.t0"}, 0)
	release()
	until(t, "the handover", func() bool { q, _ := b.Queue("e.t0"); return q.Definition.Role == queue.Former })
	wantStored(t, b, allOfE, "m")
}

func TestCloseStoresTheMessagesOfTopicsWithManyWildcards(t *testing.T) {
	dir := t.TempDir()
	b, r, feeds := startWithWildcards(t, dir, moreThanQuantum, 1, 0)
	release := holdTurns(t, b)
	r.post(amqp.Transfer{Handle: feeds[0].link, Settled: presettled}, durableMessage("m"))
	closeDuringTurns(t, b, r, release)
	b, _ = startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
	wantStored(t, b, allOfE, "m")
}
