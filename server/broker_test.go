package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/testsize"
)

// A queue needs one line of configuration. It stores the messages sent to its address, survives a restart if its broker has a
// dataDir, and is the same queue through the router and through a listener of role broker.
func TestQueueOfOneLine(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	conf := section("broker", "dataDir: "+t.TempDir()) + section("queue", "name: orders") +
		section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS") +
		section("listener", "name: b", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS", "role: broker")
	session := func(addr string) *amqp.Session {
		t.Helper()
		c, err := amqp.Dial(ctx, "amqp://"+addr, &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		s, err := c.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	r := start(t, conf)
	sender, err := session(r.Addr("l").String()).NewSender(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"one", "two"} {
		if err := sender.Send(ctx, &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Data: [][]byte{[]byte(text)}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	r.Close()

	r = start(t, conf)
	for _, way := range []struct{ listener, want string }{{"b", "one"}, {"l", "two"}} {
		receiver, err := session(r.Addr(way.listener).String()).NewReceiver(ctx, "orders", &amqp.ReceiverOptions{Credit: 1})
		if err != nil {
			t.Fatal(err)
		}
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("by listener %s: %v", way.listener, err)
		}
		if got := string(m.GetData()); got != way.want {
			t.Errorf("by listener %s: %q, want %q", way.listener, got, way.want)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
		receiver.Close(ctx)
	}
}

// Queue metrics exist only if there are queues.
func TestQueueMetrics(t *testing.T) {
	listener := section("listener", "name: l", "host: 127.0.0.1", "port: 0")
	if got := start(t, listener).brokerSamples(); got != nil {
		t.Errorf("without a broker there are %v", got)
	}
	got := start(t, listener+section("queue", "name: a", "durable: no")+section("queue", "name: b", "durable: no")).brokerSamples()
	each := len(queueMetrics) // with qdr_queue_info, and without qdr_queue_limit_messages
	if want := 12 + 2*each; len(got) != want || got[6].Name != "qdr_queue_messages" || got[6+each].Labels[1] != [2]string{"queue", "b"} {
		t.Errorf("%d samples, want %d: %v", len(got), want, got)
	}
}

// A reload removes a queue only when it is empty.
func TestReloadOfQueues(t *testing.T) {
	listener := section("listener", "name: l", "host: 127.0.0.1", "port: 0")
	r := start(t, listener+section("queue", "name: a")+section("queue", "name: b"))
	if err := r.Reload(parse(t, listener+section("queue", "name: a", "maxCount: 10"))); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, q := range r.Broker("broker").Queues() {
		got = append(got, q.Definition.Name)
		if q.Definition.MaxCount != 10 {
			t.Errorf("maxCount = %d, want 10", q.Definition.MaxCount)
		}
	}
	if strings.Join(got, " ") != "a" {
		t.Errorf("queues = %v, want a", got)
	}
}

// waypointUser returns the sections of an exchange that forwards to a queue, which then has a waypoint.
func waypointUser(queue string) string {
	return section("exchange", "name: to-"+queue, "address: to-"+queue) + section("binding", "exchangeName: to-"+queue, "nextHopAddress: "+queue)
}

// A non-empty queue that is removed from the file, or deleted with draining, keeps delivering, accepts no more messages, and is
// deleted when it is empty, even after a restart. If it returns to the file meanwhile, it works as before.
func TestQueueDrains(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conf := section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS") + section("broker", "dataDir: "+t.TempDir()) +
		waypointUser("q")
	with := conf + section("queue", "name: q")
	r := start(t, with)
	links := func() string {
		var directions []string
		for _, l := range r.autoLinks.List() {
			directions = append(directions, l.Direction)
		}
		slices.Sort(directions)
		return strings.Join(directions, " ")
	}
	snd, err := r.session(ctx, t).NewSender(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := snd.Send(ctx, &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: "m"}, nil); err != nil {
			t.Fatal(err)
		}
	}
	expectLinks := func(after, want string) {
		t.Helper()
		if got := links(); got != want {
			t.Errorf("after %s: autolinks %q, want %q", after, got, want)
		}
	}
	r.mustReload(conf)
	expectLinks("the section's removal", "in out")
	r.manage("delete --type queue --name q drain=yes")
	expectLinks("the drain", "in")
	r.mustReload(with)
	expectLinks("the section's return", "in out")
	r.manage("delete --type queue --name q drain=yes")
	r.mustReload(conf)
	expectLinks("the removal of a draining queue's section", "in")
	r.shutDown()
	r = start(t, conf)
	if got := links(); got != "in" {
		t.Errorf("after a restart the autolinks are %q", got)
	}
	rcv, err := r.session(ctx, t).NewReceiver(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		m, err := rcv.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := rcv.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the queue to be deleted", func() bool { return len(r.Broker("broker").Queues()) == 0 && links() == "" })
}

// session opens a client connection and begins a session.
func (r *testServer) session(ctx context.Context, t *testing.T) *amqp.Session {
	t.Helper()
	return r.sessionAs(ctx, t, nil)
}

func (r *testServer) sessionAs(ctx context.Context, t *testing.T, o *amqp.ConnOptions) *amqp.Session {
	t.Helper()
	c, err := r.client("l", o)
	if err != nil {
		t.Fatal(err)
	}
	s, err := c.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A broker that is removed from the file with its queue, under traffic, closes once the queue has drained, and every accepted
// message is delivered. A broker that is deleted at once still has its messages when it is recreated.
func TestBrokerIsRemovedUnderTraffic(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	listener := section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS")
	for name, end := range map[string]func(r *testServer, own string){
		"with its queue": func(r *testServer, _ string) {
			if err := r.Reload(parse(t, listener)); err != nil {
				t.Fatal(err)
			}
		},
		"deleted": func(r *testServer, own string) {
			if err := r.DeleteBroker("b1"); err != nil {
				t.Fatal(err)
			}
			if err := r.CreateBroker(parse(t, listener+own).Of("broker")[0]); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			own := section("broker", "name: b1", "dataDir: "+t.TempDir())
			r := start(t, listener+own+section("queue", "name: q"))
			snd, err := r.session(ctx, t).NewSender(ctx, "q", nil)
			if err != nil {
				t.Fatal(err)
			}
			accepted, half := map[int64]bool{}, make(chan struct{})
			sending, stop := context.WithCancel(ctx)
			defer stop()
			done := make(chan struct{})
			go func() {
				defer close(done)
				for i := int64(0); sending.Err() == nil; i++ {
					if i == 500 {
						close(half)
					}
					m := &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: i}
					receipt, err := snd.SendWithReceipt(sending, m, nil)
					var told *amqp.Error
					if errors.As(err, &told) && told.Condition == amqp.ErrCondTransferLimitExceeded { // it has no credit
						time.Sleep(time.Millisecond)
						continue
					} else if err != nil {
						return
					}
					state, err := receipt.Wait(sending)
					if err != nil {
						return
					}
					if _, ok := state.(*amqp.StateAccepted); ok { // otherwise the message was returned
						accepted[i] = true
					}
				}
			}()
			<-half
			end(r, own)
			rcv, err := r.session(ctx, t).NewReceiver(ctx, "q", nil)
			if err != nil {
				t.Fatal(err)
			}
			came := map[int64]bool{}
			receive := func() {
				t.Helper()
				m, err := rcv.Receive(ctx, nil)
				if err != nil {
					t.Fatal(err)
				}
				if err := rcv.AcceptMessage(ctx, m); err != nil {
					t.Fatal(err)
				}
				came[m.Value.(int64)] = true
			}
			for range 500 {
				receive()
			}
			stop()
			<-done
			for i := range accepted {
				for !came[i] {
					receive()
				}
			}
			if name == "with its queue" {
				// A message that was in flight when the queue was removed may be in it, although its sender was told that it was
				// returned.
				go func() {
					for {
						m, err := rcv.Receive(ctx, nil)
						if err != nil || rcv.AcceptMessage(ctx, m) != nil {
							return
						}
					}
				}()
				eventually(t, "an empty queue", func() bool { q, _ := r.Broker("b1").Queue("q"); return q.Count == 0 })
				if err := rcv.Close(ctx); err != nil { // a consumer keeps the queue
					t.Fatal(err)
				}
				eventually(t, "the broker goes", func() bool { return r.Broker("b1") == nil })
			}
		})
	}
}

// Clients reach template queues through the router. Each is created on first use, until the template is removed.
func TestQueuesOfTemplate(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conf := section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS") + section("broker", "name: b1")
	r := start(t, section("router", "defaultDistribution: unavailable")+conf+
		section("queueTemplate", "prefix: jobs", "maxCount: 7", "lifetimePolicy: delete-on-no-links-or-messages"))
	c, err := r.client("l", nil)
	if err != nil {
		t.Fatal(err)
	}
	var snd *amqp.Sender
	eventually(t, "the link route", func() bool {
		s, err := c.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		snd, err = s.NewSender(ctx, "jobs.one", nil)
		return err == nil
	})
	if err := snd.Send(ctx, &amqp.Message{Value: "m"}, nil); err != nil {
		t.Fatal(err)
	}
	if q, ok := r.Broker("b1").Queue("jobs.one"); !ok || q.Count != 1 || q.Definition.MaxCount != 7 {
		t.Fatalf("queue %+v", q)
	}
	snd.Close(ctx)
	s, err := c.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	rcv, err := s.NewReceiver(ctx, "jobs.one", nil)
	if err != nil {
		t.Fatal(err)
	}
	m, err := rcv.Receive(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := rcv.AcceptMessage(ctx, m); err != nil {
		t.Fatal(err)
	}
	rcv.Close(ctx)
	eventually(t, "the queue to be deleted", func() bool { return len(r.Broker("b1").Queues()) == 0 })
	if err := r.Reload(parse(t, section("router", "defaultDistribution: unavailable")+conf)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.NewSender(ctx, "jobs.two", nil); err == nil {
		t.Error("a sender is attached without the template")
	}
}

// The queues of a file are stored in one batch, and unchanged ones are not rewritten. Otherwise each would wait for the disk.
func TestQueuesOfAFileAreStoredTogether(t *testing.T) {
	t.Parallel()
	var conf strings.Builder
	conf.WriteString(section("listener", "name: l", "host: 127.0.0.1", "port: 0") + section("broker", "dataDir: "+t.TempDir()))
	const queues = 200
	for i := range queues {
		conf.WriteString(section("queue", fmt.Sprintf("name: q%d", i)))
	}
	for _, when := range []string{"new", "stored"} {
		r := start(t, conf.String())
		if i := r.Broker("broker").Info(); i.Queues != queues || i.Store.Commits > 10 {
			t.Errorf("%s: %d queues by %d commits, want %d by a few", when, i.Queues, i.Store.Commits, queues)
		}
		r.Close()
	}
	r := start(t, conf.String())
	before := r.Broker("broker").Info().Store.Commits
	for i := range queues {
		conf.WriteString(section("queue", fmt.Sprintf("name: more%d", i)))
	}
	if err := r.Reload(parse(t, conf.String())); err != nil {
		t.Fatal(err)
	}
	if i := r.Broker("broker").Info(); i.Queues != 2*queues || i.Store.Commits-before > 10 {
		t.Errorf("reloaded: %d queues by %d commits, want %d by a few", i.Queues, i.Store.Commits-before, 2*queues)
	}
}

// Check warns about settings that would lose messages: an unusable or shared dataDir, and an address without a queue.
func TestCheckOfQueues(t *testing.T) {
	dir := t.TempDir()
	file := dir + "/file"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	listener := section("listener", "name: l", "host: 127.0.0.1", "port: 0")
	tests := []struct{ name, conf, want string }{
		{"created if missing", section("broker", "dataDir: "+dir+"/a/b"), "[] <nil>"},
		{"a file", section("broker", "dataDir: "+file), file + " is not a directory"},
		{"below a file", section("broker", "dataDir: "+file+"/b"), "Not a directory"},
		{"twice", section("broker", "name: a", "dataDir: "+dir) + section("broker", "name: b", "dataDir: "+dir+"/"),
			"broker 'a' already uses " + dir + ": each broker needs its own directory"},
		{"dead letters to nowhere", section("queue", "name: a", "deadLetterAddress: ded") + section("queue", "name: dead"), "no queue 'ded'"},
		{"a reserved queue name", section("queue", "name: $qd.q"), `names that start with "$qd." are reserved`},
		{"a reserved topic name", section("topic", "name: $qd.t"), `names that start with "$qd." are reserved`},
		{"dead letters", section("queue", "name: a", "deadLetterAddress: dead") + section("queue", "name: dead"), "[] <nil>"},
	}
	for _, tt := range tests {
		remarks, err := Check(parse(t, listener+tt.conf))
		if got := fmt.Sprint(remarks, err); !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s, want %q", tt.name, got, tt.want)
		}
	}
}
