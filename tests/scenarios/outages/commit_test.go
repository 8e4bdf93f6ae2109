package outages

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A bufferingClient is a Proton client with a sender to the queue q, and another to an address without a consumer.
type bufferingClient struct {
	router          *Router
	controller      *Controller
	queued, waiting *Sender
}

func startBufferingClient(t *Simulation, address string) bufferingClient {
	r := Standalone(t, QueueSection("q"), Section("address", Attributes{"prefix": "multicast", "distribution": "multicast"}))
	Start(r)
	s := DialAs(t, r.Clients, "proton", AsProton).Session()
	return bufferingClient{r, s.Controller(), s.Sender(Named, "q"), s.Sender(Named, address)}
}

// commit runs a transaction with one message to the queue and a number of them to the other address, and reports whether it has committed.
func (c bufferingClient) commit(waitingWork int) bool {
	x := c.controller.Declare()
	c.queued.Buffer(Text("work"), x.Enlist)
	for range waitingWork {
		c.waiting.Buffer(Text("work"), x.Enlist)
	}
	return x.Discharge(false).Code == amqp.CodeAccepted
}

// QUEUE 5.10.
func TestCommitBesideAnAddressWithoutConsumer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address      string
		others, work int // the messages that are buffered for the address, outside the transaction and then in it
		options      []SendOption
		becomesQueue bool
		commits      bool
	}{
		"idle sender":              {address: "x", commits: true},
		"work":                     {address: "x", work: 1},
		"much work":                {address: "x", work: 600},
		"work for a multicast":     {address: "multicast", work: 3, commits: true},
		"another message":          {address: "x", others: 1, commits: true},
		"presettled messages":      {address: "x", others: 5, options: []SendOption{Presettled}, commits: true},
		"more than can be parked":  {address: "x", others: 700, commits: true},
		"work behind others":       {address: "x", others: 20, work: 1},
		"a queue is created later": {address: "x", others: 300, becomesQueue: true, commits: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			client := startBufferingClient(t, c.address)
			for _, m := range Numbered(c.others) {
				client.waiting.Buffer(m, c.options...)
			}
			if got := client.commit(c.work); got != c.commits {
				t.Fatalf("committed: %t, want %t", got, c.commits)
			}
			if !client.commit(0) {
				t.Fatal("the next transaction has failed")
			}
			stored := []string{"work"}
			if c.commits {
				stored = append(stored, "work")
			}
			client.router.ExpectQueued("q", stored...)

			client.waiting.Buffer(Number(c.others), c.options...)
			time.Sleep(2 * time.Minute)
			if c.becomesQueue {
				client.router.Agent(t).MustCreate("queue", c.address, nil)
			}
			in := client.router.Connect(t).Receiver(c.address)
			in.AcceptAll()
			if !in.Within(time.Second, func() bool { return len(in.Inbox) > c.others }) {
				t.Error("the other messages have not followed their consumer within a second")
			}
			in.Expect(Numbers(0, c.others+1)...)
			client.waiting.Put(Numbered(300)...)
		})
	}
	Simulated(t, "a large message is parked", func(t *Simulation) {
		client, body := startBufferingClient(t, "x"), LargeBody(12<<20)
		client.commit(0)
		client.waiting.Send(Text(body))
		if !client.commit(0) {
			t.Error("the commit has failed")
		}
		client.router.Connect(t).Receiver("x").Fetch(body)
	})
	for name, end := range map[string]func(*Simulation, bufferingClient){
		"the sender closes":     func(_ *Simulation, c bufferingClient) { c.waiting.Detach() },
		"the connection closes": func(_ *Simulation, c bufferingClient) { c.waiting.Conn.Close() },
		"the router stops":      func(t *Simulation, c bufferingClient) { c.router.Process.Terminate(t) },
		"the router drains":     func(_ *Simulation, c bufferingClient) { c.router.Drain() },
	} {
		Simulated(t, name, func(t *Simulation) {
			client := startBufferingClient(t, "x")
			other := client.waiting.Buffer(Text("other"))
			client.commit(0)
			end(t, client)
			other.ExpectOutcome(amqp.CodeReleased)
		})
		Simulated(t, name+", presettled", func(t *Simulation) {
			client := startBufferingClient(t, "x")
			client.waiting.Buffer(Text("other"), Presettled)
			client.commit(0)
			end(t, client)
			if strings.HasSuffix(name, "closes") {
				client.waiting.ExpectDetach(amqp.ErrCondNotFound)
			} else if Locked(client.waiting.Conn, func() bool { return client.waiting.PeerDetach != nil }) {
				t.Error("the sender was detached, which keeps Proton from reconnecting")
			}
		})
	}
}
