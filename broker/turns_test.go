package broker_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/selector"
)

// slowSelector matches every message, and takes about 500,000 steps on a costlyMessage.
var slowSelector = "p LIKE '%" + strings.Repeat("_", 900) + "b' OR TRUE"

func costlyMessage(body string) []byte {
	properties := amqp.Map{{Key: "p", Value: strings.Repeat("a", 1500)}}
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, ApplicationProperties: properties, Body: body}).Append(nil)
}

// startWithTopic starts a broker with the topic "news" and the queue "q".
func startWithTopic(t *testing.T, dir string, l broker.Limits, topic queue.Topic) (*broker.Broker, *routerPeer) {
	t.Helper()
	topic.Enabled = true
	b, _ := start(t, broker.Options{Router: "R", Dir: dir})
	if _, recovered := b.Queue("q"); !recovered {
		mustSucceed(t, b.Declare(queue.Definition{Name: "news", Durable: dir != "", Waypoint: true, Topic: topic},
			queue.Definition{Name: "q", Durable: dir != "", Waypoint: true}))
	}
	b.SetLimits(l)
	return b, joinAsRouter(t, b)
}

// holdTurns is Broker.HoldTurns until the end of the test at the latest.
func holdTurns(t *testing.T, b *broker.Broker) (release func()) {
	release = b.HoldTurns()
	t.Cleanup(release)
	return release
}

// consume attaches a receiver without credit for the user, and returns its handle. At a topic, name is that of a durable subscription.
func (r *routerPeer) consume(user, address, name, text string) uint32 {
	r.t.Helper()
	source := &amqp.Source{Address: brokerLinkTo(address)}
	if name != "" {
		source.Durable = amqp.Some[uint32](2)
	}
	if text != "" {
		source.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: amqp.Described{Descriptor: selector.Filter, Value: text}}})
	}
	r.handles++
	r.send(&amqp.Attach{Name: fmt.Sprint(r.handles), Handle: r.handles, Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{},
		Properties: queuelink.TopicClient{Container: user, Name: name}.Properties(user)})
	if want[*amqp.Attach](r.peer).Source == nil {
		r.t.Fatalf("the receiver of %s is refused: %v", user, want[*amqp.Detach](r.peer).Error)
	}
	return r.handles
}

// post sends a message without waiting for its outcome, and returns its delivery id.
func (r *routerPeer) post(t amqp.Transfer, payload []byte) uint32 {
	r.t.Helper()
	t.DeliveryID = amqp.Some(r.deliveries)
	if t.DeliveryTag == nil {
		t.DeliveryTag = []byte{0}
	}
	r.transfer(&t, payload)
	r.deliveries++
	return r.deliveries - 1
}

// wantAccepted reads the next frame, which must accept exactly that delivery.
func (r *routerPeer) wantAccepted(id uint32) {
	r.t.Helper()
	if d := want[*amqp.Disposition](r.peer); d.First != id || d.Last.Or(id) != id || string(d.State) != string(amqp.StateAccepted) {
		r.t.Fatalf("got the outcome %x for the deliveries from %d, want accepted for %d", d.State, d.First, id)
	}
}

// wantOthersServed checks that another user's message is accepted before any other frame.
func (r *routerPeer) wantOthersServed() {
	r.t.Helper()
	r.wantAccepted(r.post(amqp.Transfer{Handle: r.link("other", "q")}, durableMessage("other")))
}

// wantStored waits until a queue has exactly these bodies.
func wantStored(t *testing.T, b *broker.Broker, name string, bodies ...any) {
	t.Helper()
	var got []any
	until(t, fmt.Sprintf("%d messages in %s", len(bodies), name), func() bool {
		messages, _ := b.FirstMessages(name, 0, 100)
		got = nil
		for _, m := range messages {
			body, _ := text(t, m.Payload)
			got = append(got, body)
		}
		return len(got) >= len(bodies)
	})
	if !slices.Equal(got, bodies) {
		t.Errorf("%s has %v, want %v", name, got, bodies)
	}
}

func published(b *broker.Broker) uint64 { return b.Topics()[0].Published }

var presettled = amqp.Some(true)

func TestCostlyPublishWaitsForItsTurn(t *testing.T) {
	t.Parallel()
	for name, subscribe := range map[string]func(*routerPeer){
		"a slow selector": func(r *routerPeer) { r.consume("u", "news", "slow", slowSelector) },
		"many subscriptions": func(r *routerPeer) {
			for range 600 {
				r.consume("u", "news", "", "")
			}
		},
	} {
		for store, dir := range map[string]string{"memory": "", "store": t.TempDir()} {
			t.Run(name+"/"+store, func(t *testing.T) {
				b, r := startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
				subscribe(r)
				r.consume("u", "news", "s", "")
				l, release := r.link("publisher", "news"), holdTurns(t, b)
				before := b.Usage().Memory
				first := r.post(amqp.Transfer{Handle: l}, costlyMessage("first"))
				brief := r.link("publisher", "news")
				r.post(amqp.Transfer{Handle: brief, Settled: presettled}, costlyMessage("presettled"))
				r.post(amqp.Transfer{Handle: brief, Settled: presettled}, durableMessage("cheap"))
				r.send(&amqp.Detach{Handle: brief, Closed: true})
				want[*amqp.Detach](r.peer)
				r.wantOthersServed()
				if count, charged := published(b), b.Usage().Memory-before; count != 0 || charged < 3000+1024 {
					t.Errorf("%d messages are published and %d bytes charged, want all to wait and be charged", count, charged)
				}
				release()
				r.wantAccepted(first)
				wantStored(t, b, "news/$sub/u/s", "first", "presettled", "cheap")
				until(t, "all subscriptions to have all messages", func() bool {
					return !slices.ContainsFunc(b.List(broker.KindSubscription, "").Subscriptions(), func(s broker.SubscriptionInfo) bool { return s.Enqueued != 3 })
				})
			})
		}
	}
}

func TestCheapPublishNeedsNoTurn(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	for range 100 {
		r.consume("u", "news", "", "p IS NOT NULL")
	}
	holdTurns(t, b)
	r.wantAccepted(r.post(amqp.Transfer{Handle: r.link("publisher", "news")}, costlyMessage("m")))
}

func TestWaitingMessagesLimitTheCredit(t *testing.T) {
	t.Parallel()
	b, r := startWithTopic(t, "", broker.Limits{Memory: 1 << 20}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	l, release := r.link("publisher", "news"), holdTurns(t, b)
	for range 30 {
		r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("m"))
	}
	r.wantOthersServed()
	late := r.link("publisher", "news")
	theirs := amqp.Some(late - 1) // the broker's handles start at 0
	r.send(&amqp.Flow{IncomingWindow: 9, OutgoingWindow: 9, Handle: amqp.Some(late), Echo: true})
	r.flow(func(f *amqp.Flow) bool {
		if f.Handle == theirs && f.LinkCredit.V > 0 {
			t.Fatalf("a new publisher has %d credits", f.LinkCredit.V)
		}
		return f.Handle == theirs
	})
	release()
	r.flow(func(f *amqp.Flow) bool { return f.Handle == theirs && f.LinkCredit.V > 0 })
}

// The router sends a message again unless the inquiry finds it, so one that has waited must not be published afterwards.
func TestWaitingMessageOfALostLinkIsDropped(t *testing.T) {
	b, r := startWithTopic(t, t.TempDir(), broker.Limits{}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	attach := func(properties amqp.Raw) *amqp.Attach {
		r.handles++
		r.send(&amqp.Attach{Name: fmt.Sprint(r.handles), Handle: r.handles, Source: &amqp.Source{}, Target: &amqp.Target{Address: brokerLinkTo("news")},
			InitialDeliveryCount: amqp.Some[uint32](0), Properties: properties, DesiredCapabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.Resume})})
		return want[*amqp.Attach](r.peer)
	}
	binding := queuelink.Binding{LinkID: queuelink.LinkID{Binding: "b", Serial: 1}, Router: "R"}
	store := queuelink.ParseStore(attach(binding.AddTo(nil)).Properties)
	l := r.handles
	r.wantAccepted(r.post(amqp.Transfer{Handle: l, DeliveryTag: queuelink.AppendNumber(nil, queuelink.Stamped{Number: 1}, false)}, costlyMessage("stored")))
	release := holdTurns(t, b)
	r.post(amqp.Transfer{Handle: l, DeliveryTag: queuelink.AppendNumber(nil, queuelink.Stamped{Number: 2}, false)}, costlyMessage("waiting"))
	r.send(&amqp.Detach{Handle: l, Closed: true, Error: &amqp.Error{Condition: queuelink.PathLost}})
	want[*amqp.Detach](r.peer)
	answer, _ := queuelink.ParseAnswer(attach(queuelink.Inquiry{LinkID: binding.LinkID, Store: store.ID}.AddTo(nil)).Properties)
	for number, want := range map[uint64]bool{1: true, 2: false} {
		if has, known := answer.Enqueued.Has(number); has != want || !known {
			t.Errorf("message %d is reported as enqueued: %v (known: %v), want %v", number, has, known, want)
		}
	}
	again := r.post(amqp.Transfer{Handle: r.link("publisher", "news")}, costlyMessage("again"))
	release()
	r.wantAccepted(again)
	wantStored(t, b, "news/$sub/u/s", "stored", "again")
}

// closeDuringTurns closes a broker whose turns are held, and calls release once its connections have ended.
func closeDuringTurns(t *testing.T, b *broker.Broker, r *routerPeer, release func()) {
	t.Helper()
	r.wantOthersServed()
	r.nc.Close()
	closed := make(chan error, 1)
	go func() { closed <- b.Close() }()
	until(t, "the connections to end", b.IsClosed)
	release()
	mustSucceed(t, <-closed)
}

func TestCloseStoresTheMessagesThatWaitForTheirTurn(t *testing.T) {
	dir := t.TempDir()
	b, r := startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	l, release := r.link("publisher", "news"), holdTurns(t, b)
	for _, body := range []string{"a", "b", "c"} {
		r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage(body))
	}
	closeDuringTurns(t, b, r, release)
	b, _ = startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
	wantStored(t, b, "news/$sub/u/s", "a", "b", "c")
}

// A routerTxn is a transaction of a router's client.
type routerTxn struct {
	*routerPeer
	id      string
	control uint32
}

func (r *routerPeer) newTxn() routerTxn {
	r.t.Helper()
	client := queuelink.NewClient()
	control, e := r.attach("publisher", &amqp.Target{Address: amqp.Some(queuelink.Address{Host: queuelink.NewHost("R", "b1"), Client: client}.String())})
	wantNone(r.t, e)
	return routerTxn{r, queuelink.NewID(client), control}
}

func (x routerTxn) publish(l uint32, payload []byte) {
	x.post(amqp.Transfer{Handle: l, Settled: presettled, State: queuelink.State(x.id, nil)}, payload)
}

func (x routerTxn) commit(work uint64) {
	x.post(amqp.Transfer{Handle: x.control}, (&queuelink.Command{Op: queuelink.Commit, ID: x.id, Work: work}).Message())
}

func (x routerTxn) wantCommitted() {
	x.t.Helper()
	state := want[*amqp.Disposition](x.peer).State
	if code, _ := amqp.StateCode(state); code != amqp.CodeDeclared {
		x.t.Fatalf("the commit has the outcome %q", state)
	}
}

func TestCostlyCommitWaitsForItsTurn(t *testing.T) {
	for store, dir := range map[string]string{"memory": "", "store": t.TempDir()} {
		t.Run(store, func(t *testing.T) {
			b, r := startWithTopic(t, dir, broker.Limits{}, queue.Topic{})
			r.consume("u", "news", "s", slowSelector)
			r.wantOthersServed()
			r.send(credit(r.consume("publisher", "q", "", ""), 0, 1))
			taken := want[*amqp.Transfer](r.peer)
			l, x, release := r.link("publisher", "news"), r.newTxn(), holdTurns(t, b)
			r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("before"))
			r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("just before"))
			x.publish(l, costlyMessage("committed"))
			ack := amqp.Disposition{Role: amqp.RoleReceiver, First: taken.DeliveryID.V, State: queuelink.State(x.id, amqp.StateAccepted)}
			r.send(&ack)
			x.commit(2)
			ack.Settled = true
			r.send(&ack) // it must not return the message
			r.wantOthersServed()
			release()
			x.wantCommitted()
			wantStored(t, b, "news/$sub/u/s", "before", "just before", "committed")
			wantStored(t, b, "q", "other")
		})
	}
}

func TestSubscriptionsThatChangeDuringACommitGetAllOrNothing(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	r.consume("u", "news", "stays", slowSelector)
	r.consume("u", "news", "leaves", "")
	l, x, release := r.link("publisher", "news"), r.newTxn(), holdTurns(t, b)
	const n = 20
	for range n {
		x.publish(l, costlyMessage("m"))
	}
	x.commit(n)
	r.wantOthersServed()
	held := b.Usage().Memory
	until(t, "the commit to have made its first copies", func() bool {
		release()
		release = holdTurns(t, b)
		used := b.Usage().Memory // the commit first releases the charge for the messages
		defer func() { held = min(held, used) }()
		return used > held || published(b) > 0
	})
	mustSucceed(t, b.Delete("news/$sub/u/leaves", false, false))
	if published(b) > 0 {
		t.Skip("the commit has had all its turns at once")
	}
	want[*amqp.Detach](r.peer)
	r.consume("u", "news", "joins", "")
	release()
	x.wantCommitted()
	if stays, joins := depth(b, "news/$sub/u/stays"), depth(b, "news/$sub/u/joins"); stays != n || joins != 0 {
		t.Errorf("the old subscription has %d messages and the new one %d, want %d and 0", stays, joins, n)
	}
}

func TestSlowSelectorOfAConsumerRunsInTurns(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	r.send(credit(r.consume("u", "q", "", slowSelector), 0, 10))
	l := r.link("u", "q")
	r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("shows the cost"))
	want[*amqp.Transfer](r.peer)
	release := holdTurns(t, b)
	r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("waits"))
	r.link("other", "news")
	r.link("other", "news") // the first may be answered before the dispatch
	release()
	want[*amqp.Transfer](r.peer)
}

// sizedMessage is a costlyMessage with a body of size bytes.
func sizedMessage(size int) []byte { return costlyMessage(strings.Repeat("x", size)) }

// A publisher that stays within its credit has the memory to wait for another user's selectors.
func TestCreditOfACostlyTopicFitsTheQuota(t *testing.T) {
	t.Run("user", func(t *testing.T) { testCreditOfACostlyTopic(t, broker.Limits{Memory: 256 << 20, UserMemory: 4 << 20}) })
	t.Run("tenant", func(t *testing.T) {
		testCreditOfACostlyTopic(t, broker.Limits{Memory: 256 << 20, TenantMemory: 1 << 20})
	})
}

func testCreditOfACostlyTopic(t *testing.T, limits broker.Limits) {
	b, r := startWithTopic(t, t.TempDir(), limits, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	l, release := r.link(member("acme", 0), "news"), holdTurns(t, b)
	var granted uint32
	r.flow(func(f *amqp.Flow) bool { granted = f.LinkCredit.V; return granted > 0 })
	for range granted {
		r.post(amqp.Transfer{Handle: l, Settled: presettled}, sizedMessage(55_000))
	}
	r.wantOthersServed()
	release()
	if refused := b.Usage().Refusals; refused > 0 {
		t.Fatalf("%d of %d messages were refused", refused, granted)
	}
	until(t, "the publishes", func() bool { return b.Topics()[0].Published == uint64(granted) })
}

func TestCreditFollowsTheSizeOfTransactionalMessages(t *testing.T) {
	_, r := startWithTopic(t, "", broker.Limits{Memory: 128 << 20}, queue.Topic{})
	f, x := feed{r: r, link: r.link("publisher", "news")}, r.newTxn()
	for ; f.sent < 16; f.sent++ {
		x.publish(f.link, message("m"))
	}
	until(t, "more credit than long messages get", func() bool { return f.credit() > 100 })
}

func TestRevocationWithholdsNoOutcome(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{Memory: 64 << 20, UserMemory: 4 << 20}, queue.Topic{})
	r.consume("slow", "news", "s", "")
	f := feed{r: r, link: r.link("publisher", "news")}
	until(t, "credit for many short messages", func() bool { f.sendUpTo(1, message("first")); return f.credit() > 110 })
	for range 110 {
		r.post(amqp.Transfer{Handle: f.link}, messageOfSize(50_000))
	}
	until(t, "the topic to pause", func() bool { return isPaused(b) }) // that may follow the last outcome
	for accepted := uint64(1); accepted < published(b); {
		if d := want[*amqp.Disposition](r.peer); string(d.State) == string(amqp.StateAccepted) {
			accepted += uint64(d.Last.Or(d.First)-d.First) + 1
		}
	}
}

// There is no credit left to revoke once a sender has used it for messages that are not accepted.
func TestExhaustedCreditWithholdsNoOutcome(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	mustSucceed(t, b.Declare(queue.Definition{Name: "small", Waypoint: true, MaxCount: 10, FlowStopCount: 1, FlowResumeCount: 1}))
	f := feed{r: r, link: r.link("publisher", "small")}
	until(t, "credit", func() bool { return f.credit() > 0 })
	r.wantAccepted(r.post(amqp.Transfer{Handle: f.link}, message("below the threshold")))
	withheld := r.post(amqp.Transfer{Handle: f.link}, message("above it"))
	until(t, "the queue to stop", func() bool { q, _ := b.Queue("small"); return q.FlowStopped })
	for range 8 {
		r.post(amqp.Transfer{Handle: f.link, Aborted: true}, nil)
	}
	r.wantAccepted(withheld)
}

func TestParkedMessagesCountAgainstTheirOwnUser(t *testing.T) {
	t.Parallel()
	b, r := startWithTopic(t, t.TempDir(), broker.Limits{Memory: 64 << 20, UserMemory: 1 << 20}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	hog, other, release := r.link("hog", "news"), r.link("other", "news"), holdTurns(t, b)
	for range 40 {
		r.post(amqp.Transfer{Handle: hog, Settled: presettled}, sizedMessage(30_000))
	}
	id := r.post(amqp.Transfer{Handle: other}, sizedMessage(40_000))
	r.wantOthersServed()
	release()
	r.wantAccepted(id)
}

func TestOutcomeDuringACostlyCommitAppliesIfItFails(t *testing.T) {
	t.Run("released", func(t *testing.T) { testOutcomeDuringAFailedCommit(t, amqp.StateReleased, false, 1) })
	t.Run("accepted and settled", func(t *testing.T) { testOutcomeDuringAFailedCommit(t, amqp.StateAccepted, true, 0) })
}

func testOutcomeDuringAFailedCommit(t *testing.T, outcome amqp.Raw, settled bool, left int64) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	r.wantOthersServed()
	r.send(credit(r.consume("publisher", "q", "", ""), 0, 1))
	taken := want[*amqp.Transfer](r.peer)
	mustSucceed(t, b.Declare(queue.Definition{Name: "doomed", Waypoint: true}))
	l, doomed, x, release := r.link("publisher", "news"), r.link("publisher", "doomed"), r.newTxn(), holdTurns(t, b)
	x.publish(l, costlyMessage("m"))
	x.publish(doomed, durableMessage("m"))
	r.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: taken.DeliveryID.V, State: queuelink.State(x.id, amqp.StateAccepted)})
	r.link("other", "q")
	mustSucceed(t, b.Delete("doomed", false, false))
	want[*amqp.Detach](r.peer)
	x.commit(3)
	r.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: taken.DeliveryID.V, Settled: settled, State: outcome})
	r.link("other", "q") // the disposition has been read
	release()
	until(t, "the outcome", func() bool { q, _ := b.Queue("q"); return q.Acquired == 0 && q.Count == left })
	r.nc.Close()
}

// A commit that ran after the handover was stored would miss the non-durable subscriptions at the next leader.
func TestHandoverRollsBackTheCommitsThatStillWait(t *testing.T) {
	t.Parallel()
	b, r := startWithTopic(t, t.TempDir(), broker.Limits{}, queue.Topic{})
	r.consume("u", "news", "s", slowSelector)
	l, x, release := r.link("publisher", "news"), r.newTxn(), holdTurns(t, b)
	x.publish(l, costlyMessage("late"))
	x.commit(1)
	r.wantOthersServed()
	stored := make(chan error, 1)
	go func() { stored <- b.StoreVolatile() }()
	until(t, "the end of the wait", b.HasStoppedJobs)
	release()
	mustSucceed(t, <-stored)
	if code, _ := amqp.StateCode(want[*amqp.Disposition](r.peer).State); code != amqp.CodeRejected {
		t.Errorf("the commit has the outcome %#x", code)
	}
	id := r.post(amqp.Transfer{Handle: l}, costlyMessage("after"))
	r.wantOthersServed()
	mustSucceed(t, b.DiscardVolatile())
	r.wantAccepted(id)
	wantStored(t, b, "news/$sub/u/s", "after")
}

func TestDroppedPresettledMessagesAreLogged(t *testing.T) {
	lines := make(chan string, 100)
	b, _ := start(t, broker.Options{Router: "R", Logf: func(format string, args ...any) { lines <- fmt.Sprintf(format, args...) }},
		queue.Definition{Name: "news", Waypoint: true, Topic: queue.Topic{Enabled: true}}, queue.Definition{Name: "q", Waypoint: true})
	r := joinAsRouter(t, b)
	r.consume("u", "news", "s", slowSelector)
	l := r.link("publisher", "news")
	holdTurns(t, b)
	for range 3 {
		r.post(amqp.Transfer{Handle: l, Settled: presettled}, costlyMessage("m"))
	}
	r.wantOthersServed()
	mustSucceed(t, b.Delete("news", false, false))
	until(t, "the log line", func() bool { return len(lines) > 0 && strings.Contains(<-lines, "their turn (count: 3)") })
}
