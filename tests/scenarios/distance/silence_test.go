package distance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

var slowLine = line{100 * time.Millisecond, 128}

// patientClient connects a client that waits for as long as a slow line needs.
func (n *sites) patientClient(at *Router) *Session {
	s := at.Connect(n.Simulation)
	s.Conn.Patience = 10 * time.Minute
	return s
}

func lostNeighbours(r *Router) int {
	return strings.Count(strings.Join(r.Process.(*SimProcess).Log(), ""), "Lost the connection to neighbour")
}

// IR 2.7.
func TestBusyNeighbourIsKept(t *testing.T) {
	t.Parallel()
	for _, l := range []line{slowLine, {600 * time.Millisecond, 32}} {
		forLayouts(t, fmt.Sprint(l.kbits), l, func(n *sites) {
			n.patientClient(n.site).Sender(Named, "q1").Put(Text(LargeBody(70 * l.bytesPerSecond())))
			if lost := lostNeighbours(n.centre) + lostNeighbours(n.site); lost > 0 {
				n.Errorf("a neighbour was lost %d times", lost)
			}
		})
	}
}

func TestSilentNeighbourIsLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from         string
		trip, within time.Duration
	}{
		"both ways":        {"CS", 80 * time.Millisecond, 4 * time.Second},
		"long link":        {"CS", 600 * time.Millisecond, 4300 * time.Millisecond}, // what is on its way still arrives
		"it does not hear": {"C", 80 * time.Millisecond, 8 * time.Second},
	} {
		onLayout(t, name, "interior", line{c.trip, 1000}, func(n *sites) {
			defer n.Network.Block(func(from, to string) bool { return n.paths(from, to) && strings.Contains(c.from, from) })()
			time.Sleep(c.within)
			if lost := lostNeighbours(n.centre); lost != 1 {
				n.Errorf("the neighbour was lost %d times within %v", lost, c.within)
			}
		})
	}
}

// QUEUE 5.5. The coordinator has a session of its own, so a relay does not keep the commit behind its work.
func TestCommitWaitsForItsWork(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		count, size   int
		before, after string // where the client also sends a long message
		floods        int
		options       []SendOption
	}{
		"long message":       {count: 1, size: 800_000},
		"presettled":         {count: 1, size: 400_000, options: []SendOption{Presettled}},
		"many messages":      {count: 600, size: 1000},
		"behind a queue":     {count: 1, size: 10, before: "q2"},
		"behind an address":  {count: 1, size: 10, before: "plain"},
		"commit behind bulk": {count: 1, size: 10, after: "q2"},
		"small share":        {count: 1, size: 60_000, floods: 12},
	} {
		forLayouts(t, name, slowLine, func(n *sites) {
			in, s := n.sink(n.centre, "q1"), n.patientClient(n.site)
			n.sink(n.centre, "plain")
			for i := range c.floods {
				n.flood(n.site, n.centre, fmt.Sprint("bulk", i), 4000, 4)
			}
			bulk := func(address string) {
				if address != "" {
					s.Sender(Named, address).Send(Text(LargeBody(700_000)))
				}
			}
			out, x := s.Sender(Named, "q1"), s.Conn.Session().Controller().Declare()
			bulk(c.before)
			for range c.count {
				out.Send(Text(LargeBody(c.size)), append(c.options, x.Enlist)...)
			}
			bulk(c.after)
			x.Commit()
			in.Receive(c.count)
		})
	}
}

func TestCommitDoesNotWaitForAnUnfinishedMessage(t *testing.T) {
	t.Parallel()
	forLayouts(t, "slow", slowLine, func(n *sites) {
		s := n.patientClient(n.site)
		out, x := s.Sender(Named, "q1"), s.Controller().Declare()
		out.Send(Text("whole"), x.Enlist).Outcome()
		out.Prepare(Text(LargeBody(400_000)), x.Enlist).SendUpTo(200_000)
		x.ExpectFailedCommit()
	})
}

// The transaction acknowledges a message of a paused or full queue, and sends it a message that is late.
func TestCommitThatWouldResumeItsQueueIsAnswered(t *testing.T) {
	t.Parallel()
	const stored = 6
	for name, limits := range map[string]Attributes{
		"credit":     {"flowStopCount": stored - 1},
		"completion": {"flowStopCount": stored - 1, "flowMode": "completion"},
		"full":       {"flowStopCount": 0, "maxCount": stored},
	} {
		onLayout(t, name, "relayed", slowLine, func(n *sites) {
			n.centre.Agent(n.Simulation).MustCreate("queue", "p", limits)
			s := n.patientClient(n.site)
			out, x := s.Sender(Named, "p"), s.Conn.Session().Controller().Declare()
			out.AwaitCredit()
			producer, in := n.patientClient(n.centre).Sender(Named, "p"), s.Receiver("p")
			producer.Put(Text("m"))
			x.Acknowledge(in.Fetch("m"))
			s.Sender(Named, "q2").Send(Text(LargeBody(700_000)))
			out.Send(Text("retry"), x.Enlist)
			for range stored - 1 {
				producer.Send(Text("m"))
			}
			x.ExpectFailedCommit()
			n.expectDepth("p", stored)
		})
	}
}

// The messages take longer than a router waits for a queue that is unavailable.
func TestBacklogOutlastsSendPatience(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, event := range []string{"none", "close", "reset"} {
			forLayouts(t, fmt.Sprint(kind, "/", event), slowLine, func(n *sites) {
				const count = 300
				in, out := n.sink(n.centre, "q1"), n.patientClient(n.site).Sender(kind, "q1")
				in.Conn.Patience = out.Conn.Patience
				for range count {
					out.Send(Text(LargeBody(10_000)))
				}
				switch event {
				case "close":
					out.Conn.Close()
				case "reset":
					n.Network.Reset(n.paths)
				}
				in.Receive(count)
			})
		}
	}
}

// QUEUE 3.12.
func TestAckTimeoutExcludesTheTransfer(t *testing.T) {
	t.Parallel()
	for _, size := range []int{120_000, 400_000} {
		forLayouts(t, fmt.Sprint(size), slowLine, func(n *sites) {
			n.centre.Agent(n.Simulation).ChangeQueue("q1", "ackTimeout", 5000)
			n.patientClient(n.centre).Sender(Named, "q1").Put(Text(LargeBody(size)), Text(LargeBody(size)))
			in := n.patientClient(n.site).Receiver("q1")
			in.Grant(2)
			Accept(in.Receive(1)...)
			in.Receive(1)
			in.ExpectUsable()
			in.ExpectTimeOut()
		})
	}
}

// QUEUE 9.4.
func TestConsumerResumesBesideItsOwnBulk(t *testing.T) {
	t.Parallel()
	for _, direction := range []string{"up", "down"} {
		forLayouts(t, direction, slowLine, func(n *sites) {
			s, local := n.patientClient(n.site), n.patientClient(n.centre)
			producer, in := local.Sender(Named, "q1"), s.Receiver("q1")
			producer.Put(Text("held"), Text("next"))
			held, bulk := in.Fetch("held"), s.Sender(Named, "q2")
			if direction == "down" {
				bulk = local.Sender(Named, "q2")
				s.Receiver("q2").Grant(100)
			}
			bulk.AwaitCredit()
			n.Network.Reset(n.paths)
			for range 100 {
				bulk.Send(Text(LargeBody(10_000)))
			}
			time.Sleep(40 * time.Second)
			held.Settle(amqp.StateAccepted)
			rival := local.Receiver("q1")
			rival.Grant(2)
			rival.ExpectOnly("next")
		})
	}
}

// RT F90: what a connection encodes ahead does not follow an earlier speed.
func TestLineThatHasBecomeSlowIsShared(t *testing.T) {
	t.Parallel()
	forLayouts(t, "fast", line{20 * time.Millisecond, 10_000_000}, func(n *sites) {
		bulk, quiet := n.patientClient(n.site).Sender(Named, "q1"), n.patientClient(n.site).Sender(Named, "q2")
		bulk.Put(Text(LargeBody(2 << 20)))
		time.Sleep(3 * time.Second)
		n.Network.Limit(n.paths, slowLine.bytesPerSecond())
		bulk.Send(Text(LargeBody(1 << 20)))
		time.Sleep(time.Second)
		began := time.Now()
		quiet.Put(Text("m"))
		if took := time.Since(began); took > 4*time.Second {
			n.Errorf("a send has taken %v", took)
		}
	})
}
