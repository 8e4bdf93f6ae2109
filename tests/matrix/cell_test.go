package matrix

import (
	"maps"
	"sync"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A feature is a test of queue behaviour that is valid over every way to connect.
type feature struct {
	name string

	// run attaches its links, calls [cell.ready] and then exercises the feature.
	run func(c *cell)

	topic       bool       // the main queue is a topic
	template    bool       // its queues come from templates, whatever the way
	sideTopic   bool       // the second queue is a topic
	queue       Attributes // settings of the main queue
	sideQueue   bool       // the cell has a second queue, with default settings
	sideSetting string     // the setting of the main queue that names the second queue, if any
	noSender    bool       // the feature sends nothing, so it runs once instead of once per kind of sender
}

// A cell is one run of a feature, over one way, with one kind of sender. It has queues of its own.
type cell struct {
	*testing.T
	kind        SenderKind
	queue, side string // addresses that clients use
	topic       bool   // queue is the address of a topic

	run     *wayRun
	links   []*Link // attached before ready
	arrive  func()  // reports that the cell does not hold up the failover any longer
	manager *Agent
}

// A wayRun is the state that the cells of one way share.
type wayRun struct {
	way
	deployment
	attached  sync.WaitGroup // cells that have not attached their links yet
	recovered chan struct{}  // closed after the failover; host is the new leader from then on
	aborted   bool           // the failover failed; read after recovered
}

func (w way) forFeature(f feature) way {
	w.template = w.template || f.template
	return w
}

func kindOf(topic bool) string {
	if topic {
		return "topic"
	}
	return "queue"
}

// address returns the client's address of the queue with the given base name.
func (w way) address(base string) string {
	if w.template {
		return base + ".q"
	}
	return base
}

// hostName returns the name of a client's address at the hosting router.
func (w way) hostName(address string) string {
	if w.tenant != "" {
		return w.tenant + "/" + address
	}
	return address
}

// declare returns the section that provides the queue or topic with the given base name.
func (w way) declare(kind, base string, settings Attributes) string {
	all := Attributes{"name": w.hostName(base)}
	if w.template {
		kind, all = kind+"Template", Attributes{"prefix": w.hostName(base)}
	}
	maps.Copy(all, w.settings)
	maps.Copy(all, settings)
	return Section(kind, all)
}

// runFeatures starts the network of a way and runs the features on it, all at the same time.
//
// The cells are concurrent calls of t.Run rather than parallel tests: all of them must have attached their links before
// the one failover, and -parallel would hold most of them back.
func runFeatures(t *testing.T, w way, features []feature) {
	type planned struct {
		name, main, side string
		feature          feature
		kind             SenderKind
	}
	var plan []planned
	// The probe queues are first and last both in the file and by name. When both are reachable, all queues are.
	const firstProbe, topicProbe, lastProbe = "0-probe", "y-probe", "z-probe"
	sections := []string{w.declare("queue", firstProbe, nil)}
	for _, f := range features {
		w := w.forFeature(f)
		for _, kind := range SenderKinds {
			base := f.name + "." + string(kind)
			p := planned{name: f.name + "/" + string(kind), main: base + ".main", side: base + ".side", feature: f, kind: kind}
			if f.noSender {
				if kind != Named {
					continue
				}
				p.name = f.name
			}
			settings := Attributes{}
			maps.Copy(settings, f.queue)
			if f.sideSetting != "" {
				settings[f.sideSetting] = w.hostName(w.address(p.side))
			}
			sections = append(sections, w.declare(kindOf(f.topic), p.main, settings))
			if f.sideQueue || f.sideSetting != "" {
				sections = append(sections, w.declare(kindOf(f.sideTopic), p.side, nil))
			}
			plan = append(plan, p)
		}
	}
	sections = append(sections, w.declare("topic", topicProbe, nil), w.declare("queue", lastProbe, nil))

	run := &wayRun{way: w, deployment: w.deploy(t, sections), recovered: make(chan struct{})}
	probe := func() {
		AwaitQueue(t, run.port, w.address(firstProbe))
		AwaitQueue(t, run.port, w.address(lastProbe))
		AwaitTopic(t, run.port, w.address(topicProbe))
	}
	probe()

	var cells sync.WaitGroup
	defer cells.Wait()
	run.attached.Add(len(plan))
	for _, p := range plan {
		cells.Go(func() {
			arrive := sync.OnceFunc(run.attached.Done)
			defer arrive() // The cell may fail early, or -run may exclude it.
			t.Run(p.name, func(t *testing.T) {
				w := w.forFeature(p.feature)
				p.feature.run(&cell{T: t, kind: p.kind, queue: w.address(p.main), side: w.address(p.side), topic: p.feature.topic, run: run, arrive: arrive})
			})
		})
	}
	if run.failOver != nil {
		defer close(run.recovered)
		run.attached.Wait()
		run.aborted = true
		run.host = run.failOver()
		probe()
		run.aborted = false
	}
}

// ready ends the attach phase of a cell. If the way has a failover, it happens here, and ready returns when the links
// of the cell have reached the new leader.
func (c *cell) ready() {
	c.Helper()
	if c.run.failOver == nil {
		return
	}
	c.awaitLinks()
	c.arrive()
	<-c.run.recovered
	if c.run.aborted {
		c.Fatal("the network did not recover from the failover")
	}
	c.manager = nil
	c.awaitLinks()
}

// awaitLinks waits until the queues count all links that the cell has attached to them.
func (c *cell) awaitLinks() {
	c.Helper()
	for _, address := range []string{c.queue, c.side} {
		count := map[amqp.Role]int{}
		for _, l := range c.links {
			if l.Address == address && !l.Refused() && Locked(l.Conn, func() bool { return l.PeerDetach == nil && l.Conn.Err == nil }) {
				count[l.Role]++
			}
		}
		switch {
		case len(count) == 0:
		case c.topic && address == c.queue:
			c.agent().Await("topic", c.run.hostName(address), Attributes{"producerCount": count[amqp.RoleSender]})
			c.awaitSubscriptions(Attributes{"consumerCount": count[amqp.RoleReceiver]})
		default:
			c.awaitStats(address, Attributes{"producerCount": count[amqp.RoleSender], "consumerCount": count[amqp.RoleReceiver]})
		}
	}
}

// awaitStats waits until management at the hosting router shows the given attributes for a queue.
func (c *cell) awaitStats(address string, want Attributes) {
	c.Helper()
	c.agent().Await("queue", c.run.hostName(address), want)
}

// awaitSubscriptions waits until the subscriptions of the cell's topic have the given totals.
func (c *cell) awaitSubscriptions(want Attributes) {
	c.Helper()
	c.agent().AwaitSubscriptions(c.run.hostName(c.queue), want)
}

// agent returns the cell's connection to the management agent of the hosting router.
func (c *cell) agent() *Agent {
	c.Helper()
	if c.manager == nil {
		c.manager = c.run.host.Agent(c.T)
	}
	return c.manager
}

// connect returns a session on a new client connection.
func (c *cell) connect() *Session {
	c.Helper()
	return Dial(c.T, c.run.port).Session()
}

// connectAs is connect with a client id. The id is private to the cell.
func (c *cell) connectAs(clientID string) *Session {
	c.Helper()
	return DialAs(c.T, c.run.port, c.private(clientID)).Session()
}

// private returns a client id or subscription name that no other cell uses.
func (c *cell) private(name string) string { return name + "-" + c.queue }

// producer attaches a sender of the cell's kind to the main queue, on a connection of its own.
func (c *cell) producer(options ...LinkOption) *Sender {
	c.Helper()
	return c.senderOn(c.connect(), c.kind, c.queue, options...)
}

// consumer attaches a receiver to the main queue, on a connection of its own.
func (c *cell) consumer(options ...LinkOption) *Receiver {
	c.Helper()
	return c.receiverOn(c.connect(), c.queue, options...)
}

// senderOn attaches a sender that [cell.ready] waits for.
func (c *cell) senderOn(s *Session, kind SenderKind, address string, options ...LinkOption) *Sender {
	c.Helper()
	l := s.Sender(kind, address, options...)
	if kind == Named {
		c.links = append(c.links, l.Link)
	}
	return l
}

// receiverOn attaches a receiver that [cell.ready] waits for.
func (c *cell) receiverOn(s *Session, address string, options ...LinkOption) *Receiver {
	c.Helper()
	l := s.Receiver(address, options...)
	c.links = append(c.links, l.Link)
	return l
}
