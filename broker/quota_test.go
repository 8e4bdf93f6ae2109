package broker_test

import (
	"bufio"
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// routerPeer plays the broker's router, and attaches broker links for users.
type routerPeer struct {
	*peer
	handles, deliveries uint32
}

func joinAsRouter(t *testing.T, b *broker.Broker) *routerPeer {
	t.Helper()
	nc, err := joinDialer(b, t)()
	mustSucceed(t, err)
	t.Cleanup(func() { nc.Close() })
	nc.SetReadDeadline(time.Now().Add(2 * time.Minute))
	p := &peer{t: t, nc: nc, in: bufio.NewReader(nc)}
	nc.Write(amqp.HeaderAMQP[:])
	p.header(amqp.HeaderAMQP)
	p.send(&amqp.Open{ContainerID: "R"})
	want[*amqp.Open](p)
	p.begin()
	return &routerPeer{peer: p}
}

func startWithLimits(t *testing.T, o broker.Options, l broker.Limits, queues ...queue.Definition) (*broker.Broker, *routerPeer) {
	t.Helper()
	o.Router = "R"
	b, _ := start(t, o, queues...)
	b.SetLimits(l)
	b.SetTemplates([]broker.Template{
		{Prefix: "t", Definition: queue.Definition{Durable: o.Dir != ""}},
		{Prefix: "few", MaxQueues: 2, Definition: queue.Definition{Durable: o.Dir != ""}},
	})
	return b, joinAsRouter(t, b)
}

func brokerLinkTo(name string) amqp.Opt[string] {
	return amqp.Some(queuelink.Address{Host: queuelink.NewHost("R", "b1"), Queue: name}.String())
}

// attach attaches a sender that claims to be for the user, and returns its handle or the refusal.
func (r *routerPeer) attach(user string, target *amqp.Target) (uint32, *amqp.Error) {
	r.t.Helper()
	r.handles++
	r.send(&amqp.Attach{Name: fmt.Sprint(r.handles), Handle: r.handles, Source: &amqp.Source{}, Target: target,
		InitialDeliveryCount: amqp.Some[uint32](0), Properties: queuelink.UserProperties(user)})
	if want[*amqp.Attach](r.peer).Target == nil {
		return 0, want[*amqp.Detach](r.peer).Error
	}
	return r.handles, nil
}

func (r *routerPeer) tryLink(user, name string) *amqp.Error {
	r.t.Helper()
	_, e := r.attach(user, &amqp.Target{Address: brokerLinkTo(name)})
	return e
}

func (r *routerPeer) link(user, name string) uint32 {
	r.t.Helper()
	if e := r.tryLink(user, name); e != nil {
		r.t.Fatalf("the link of %s to %s is refused: %v", user, name, e)
	}
	return r.handles
}

// frames sends a message, or with more its first part.
func (r *routerPeer) frames(handle uint32, state amqp.Raw, payload []byte, more bool) {
	r.t.Helper()
	for len(payload) > 0 {
		n := min(len(payload), 60_000)
		r.transfer(&amqp.Transfer{Handle: handle, DeliveryID: amqp.Some(r.deliveries), DeliveryTag: []byte{0}, State: state, More: more || n < len(payload)}, payload[:n])
		payload = payload[n:]
	}
}

// deliver sends a message or its last part, and returns the error of a rejection.
func (r *routerPeer) deliver(handle uint32, state amqp.Raw, payload []byte) *amqp.Error {
	r.t.Helper()
	r.frames(handle, state, payload, false)
	r.deliveries++
	outcome := want[*amqp.Disposition](r.peer).State
	if code, _ := amqp.StateCode(outcome); code != amqp.CodeRejected {
		return nil
	}
	e, err := amqp.DecodeRejected(outcome)
	mustSucceed(r.t, err)
	return e
}

// deliverUntilRefused sends until a rejection, and returns that.
func (r *routerPeer) deliverUntilRefused(handle uint32, state amqp.Raw, payload []byte) *amqp.Error {
	r.t.Helper()
	for range 200 {
		if e := r.deliver(handle, state, payload); e != nil {
			return e
		}
	}
	return nil
}

// newTxn returns the state for work in a new transaction of a new client.
func newTxn() amqp.Raw { return queuelink.State(queuelink.NewID(queuelink.NewClient()), nil) }

func messageOfSize(n int) []byte { return message(make([]byte, n)) }

func wantLimit(t *testing.T, e *amqp.Error, name string) {
	t.Helper()
	if e == nil || e.Condition != amqp.ErrCondResourceLimitExceeded || !strings.Contains(e.Description, name) {
		t.Fatalf("got %v, want a refusal that names %q", e, name)
	}
}

func wantNone(t testing.TB, e *amqp.Error) {
	t.Helper()
	if e != nil {
		t.Fatalf("refused: %v", e)
	}
}

func TestUserQuotaRefusesOnlyThatUser(t *testing.T) {
	for name, exhaust := range map[string]func(*routerPeer) *amqp.Error{
		"uncommitted messages": func(r *routerPeer) *amqp.Error {
			return r.deliverUntilRefused(r.link("greedy", "q"), newTxn(), messageOfSize(50_000))
		},
		"a partial message": func(r *routerPeer) *amqp.Error { return r.deliver(r.link("greedy", "q"), nil, messageOfSize(3<<20)) },
		"a template queue": func(r *routerPeer) *amqp.Error {
			return r.deliverUntilRefused(r.link("greedy", "t/greedy"), nil, messageOfSize(50_000))
		},
		"links": func(r *routerPeer) (e *amqp.Error) {
			for i := 0; e == nil && i < 5000; i++ {
				e = r.tryLink("greedy", "q")
			}
			return e
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithLimits(t, broker.Options{}, broker.Limits{Memory: 4 << 20}, queue.Definition{Name: "q", Waypoint: true})
			wantLimit(t, exhaust(r), "maxMemoryPerUser: 2097152")
			wantNone(t, r.deliver(r.link("other", "t/other"), nil, messageOfSize(300_000)))
			r.nc.Close()
			b.Delete("t/greedy", false, false)
			mustSucceed(t, b.Delete("t/other", false, false))
			until(t, "all memory to be released", func() bool { u := b.Usage(); return u.Memory < 1024 && u.Queues == 0 }) // a failed transaction expires later
			if u := b.Usage(); u.Refusals != 1 {
				t.Errorf("%d refusals are counted, want 1", u.Refusals)
			}
		})
	}
}

func TestUserWithFullQueuesCanStillAttach(t *testing.T) {
	_, r := startWithLimits(t, broker.Options{}, broker.Limits{Memory: 4 << 20})
	var links []uint32
	for i := range 30 {
		links = append(links, r.link("u", fmt.Sprint("t/", i)))
	}
	for _, l := range links {
		wantLimit(t, r.deliverUntilRefused(l, nil, messageOfSize(20_000)), "maxMemoryPerUser")
	}
	r.link("u", "t/0")
}

func TestMemoryLimitLeavesRoomForLightUsers(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{Memory: 4 << 20})
	wantLimit(t, r.deliverUntilRefused(r.link("a", "t/a"), nil, messageOfSize(50_000)), "maxMemoryPerUser")
	second := r.link("b", "t/b")
	for b.Usage().Memory+50_000 < 3<<20 {
		wantNone(t, r.deliver(second, nil, messageOfSize(50_000)))
	}
	r.frames(second, nil, messageOfSize(50_000), false) // waits, so the next outcome is the light user's
	r.deliveries++
	wantNone(t, r.deliver(r.link("c", "t/c"), nil, messageOfSize(50_000)))
	if q, _ := b.Queue("t/b"); !q.FlowStopped {
		t.Error("the queue that waits for memory is not reported as stopped")
	}
	_, err := b.Purge("t/a", 0)
	mustSucceed(t, err)
	if d := want[*amqp.Disposition](r.peer); d.First != r.deliveries-2 || string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("got the outcome %x for the delivery %d, want that the waiting message is accepted", d.State, d.First)
	}
}

func TestStoredAndDeclaredMessagesAreNotCharged(t *testing.T) {
	_, r := startWithLimits(t, broker.Options{Dir: t.TempDir()}, broker.Limits{Memory: 256 << 10}, queue.Definition{Name: "q", Waypoint: true})
	stored, declared := r.link("u", "t/stored"), r.link("u", "q")
	for range 10 {
		wantNone(t, r.deliver(stored, nil, durableMessage(make([]byte, 50_000))))
		wantNone(t, r.deliver(declared, nil, messageOfSize(50_000)))
	}
}

func TestQueueCountLimits(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{Queues: 5, UserQueues: 3})
	r.link("a", "few/1")
	r.link("a", "few/2")
	wantLimit(t, r.tryLink("b", "few/3"), "maxQueues of the queueTemplate")
	r.link("a", "t/1")
	wantLimit(t, r.tryLink("a", "t/2"), "maxQueuesPerUser")
	r.link("a", "t/1")
	r.link("b", "t/2")
	_, e := r.attach("b", &amqp.Target{Dynamic: true})
	wantNone(t, e)
	wantLimit(t, r.tryLink("c", "t/3"), "the broker has reached its limit of 5 queues")
	r.send(&amqp.Detach{Handle: 1, Closed: true})
	want[*amqp.Detach](r.peer)
	mustSucceed(t, b.Delete("few/1", false, false))
	r.link("a", "few/3")
}

func TestTemplateLimitCountsRecoveredQueues(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		o := broker.Options{Dir: t.TempDir()}
		b, r := startWithLimits(t, o, broker.Limits{}, queue.Definition{Name: "few/declared", Durable: true, Waypoint: true})
		r.link("a", "few/1")
		r.link("a", "few/2")
		mustSucceed(t, b.Close())
		b, r = startWithLimits(t, o, broker.Limits{})
		wantLimit(t, r.tryLink("a", "few/3"), "maxQueues of the queueTemplate")
		mustSucceed(t, b.UpdateFor("", queue.Definition{Name: "few/2", Durable: true, MaxCount: 7}))
		r.link("a", "few/3")
	})
}

// A link route passes on the properties and the terminus that its client has set.
func TestRoutedLinkCannotPoseAsBrokerLink(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{UserQueues: 2}, queue.Definition{Name: "q", Waypoint: true})
	dynamic, e := r.attach("a", &amqp.Target{Dynamic: true, Address: brokerLinkTo("q")})
	wantNone(t, e)
	if wantNone(t, r.deliver(dynamic, nil, message("m"))); depth(b, "q") != 0 {
		t.Error("a dynamic terminus has reached the queue in its address")
	}
	_, e = r.attach("b", &amqp.Target{Address: amqp.Some("t/1")})
	wantNone(t, e)
	_, e = r.attach("c", &amqp.Target{Address: amqp.Some("t/2")})
	wantLimit(t, e, "maxQueuesPerUser")
}

func TestUncommittedMessagesCountAgainstMaxSize(t *testing.T) {
	_, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true, MaxSize: 100_000})
	a, other, first := r.link("a", "q"), r.link("b", "q"), newTxn()
	wantNone(t, r.deliver(a, first, messageOfSize(55_000)))
	wantLimit(t, r.deliver(a, newTxn(), messageOfSize(55_000)), "uncommitted")
	wantNone(t, r.deliver(other, newTxn(), messageOfSize(55_000)))
	wantLimit(t, r.deliver(a, first, messageOfSize(55_000)), "uncommitted")
	wantNone(t, r.deliver(a, newTxn(), messageOfSize(55_000))) // the first has failed, and released its space
}

func TestMessageThatCannotFitIsNotBuffered(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true, MaxSize: 100_000})
	l := r.link("a", "q")
	for name, payload := range map[string][]byte{"announced": messageOfSize(2 << 20), "in many sections": bytes.Repeat(amqp.AppendValue([]byte{0, 0x53, amqp.CodeData}, make([]byte, 1024)), 2048)} {
		r.frames(l, nil, payload[:len(payload)-1], true)
		r.link("a", "q") // its answer shows that the broker has read the frames
		if used := b.Usage().Memory; used > 10_000 {
			t.Errorf("%s: %d bytes are held", name, used)
		}
		wantLimit(t, r.deliver(l, nil, payload[len(payload)-1:]), "100000")
	}
	wantNone(t, r.deliver(l, nil, messageOfSize(90_000)))
}

func TestLongMessageIsHeldOnce(t *testing.T) {
	const size = 16 << 20
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true})
	l := r.link("a", "q")
	m := &amqp.Message{Header: &amqp.Header{Durable: true}, Body: bytes.Repeat([]byte("0123456"), size/7), Footer: amqp.Map{{Key: amqp.Symbol("x-f"), Value: true}}}
	withFooter := m.Append(nil)
	m.Footer = nil
	stored := m.Append(nil)
	m.DeliveryAnnotations = amqp.Map{{Key: amqp.Symbol("x-d"), Value: true}}
	payload := m.Append(nil)
	var frames []byte
	for rest := payload; len(rest) > 0; {
		n := min(len(rest), 60_000)
		frames = amqp.AppendTransferFrame(frames, 0, &amqp.Transfer{Handle: l, DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}, More: n < len(rest)}, rest[:n])
		rest = rest[n:]
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r.nc.Write(frames)
	want[*amqp.Disposition](r.peer)
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > size*7/4 {
		t.Errorf("%d bytes were allocated for a message of %d", got, size)
	}
	r.deliveries++
	wantNone(t, r.deliver(l, nil, withFooter))
	got, err := b.FirstMessages("q", 0, 2)
	if err != nil || len(got) != 2 || !bytes.Equal(got[0].Payload, stored) || !bytes.Equal(got[1].Payload, withFooter) {
		t.Errorf("the messages have changed; error %v", err)
	}
}

func TestEndedSenderWithManyGapsIsCharged(t *testing.T) {
	name := queuelink.TemporaryName("x", false, queuelink.NewHost("R", "b1"))
	for _, step := range []uint64{1, 2} {
		b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: name})
		binding := queuelink.Binding{LinkID: queuelink.LinkID{Binding: "b", Serial: 1}, Generation: 1, Router: "R", Process: 1}
		r.send(&amqp.Attach{Name: "s", Source: &amqp.Source{}, Target: &amqp.Target{Address: brokerLinkTo(name)},
			InitialDeliveryCount: amqp.Some[uint32](0), Properties: binding.AddTo(queuelink.UserProperties("u")),
			DesiredCapabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.Resume})})
		want[*amqp.Attach](r.peer)
		for i := range uint64(100) {
			r.wantAccepted(r.post(amqp.Transfer{DeliveryTag: queuelink.AppendNumber(nil, queuelink.Stamped{Number: 1 + i*step}, false)}, message("m")))
		}
		mustSucceed(t, b.Delete(name, false, false))
		want[*amqp.Detach](r.peer)
		if charged := b.Usage().Memory; (charged > 1600) != (step == 2) {
			t.Errorf("with numbers %d apart, %d bytes are charged", step, charged)
		}
	}
}
