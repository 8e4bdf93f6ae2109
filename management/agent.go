package management

import (
	"fmt"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/policy"
	"qdrouter/router"
)

// Options are what an Agent works on. All but HostName and
// the functions are needed.
type Options struct {
	Core       Core
	AutoLinks  AutoLinks
	LinkRoutes LinkRoutes
	Server     Server
	Logs       Logs
	Config     *config.Config // what the router was started with
	RouterID   string         // the configured id, or the one made up
	Version    string
	HostName   string // of the machine, "" when unknown

	Policy *policy.Policy

	// Connections counts the incoming connections; nil when nobody does.
	Connections func() ConnectionCounts
	// Processor gives the processor time that the process has used, for the agent
	// to tell whether the router is busy; nil means that it always is.
	Processor func() time.Duration
	// Now is the clock; nil means time.Now.
	Now func() time.Time
}

// ConnectionCounts are how many connections came to the router's listeners, how many of them were too many,
// and how many there are.
type ConnectionCounts struct{ Processed, Denied, Current int64 }

// A page of a table of more rows than this is encoded beside the queue and at its
// pace, by one of at most maxEncoders goroutines; when all are busy or wait, the
// queue waits.
const (
	manyRows    = 1000
	maxEncoders = 16
)

// An Agent answers management requests for one router.
type Agent struct {
	core        Core
	directory   queueDirectory
	autoLinks   AutoLinks
	linkRoutes  LinkRoutes
	server      Server
	logs        Logs
	routerID    string
	version     string
	hostName    string
	policy      *policy.Policy
	connections func() ConnectionCounts
	now         func() time.Time
	kinds       []*kind

	cancel   []func() // end the subscriptions
	queue    requestQueue
	encoders chan struct{} // holds a token for each encoder at work
	pace     pace          // of the encoders
	stop     chan struct{} // closed by Close, through closing
	closing  sync.Once
	done     sync.WaitGroup // the agent's goroutine and its encoders

	moves chan move // queues that clients may use from now on, or not any more

	backups backupSessions

	reloading     sync.Mutex     // taken before mu; guards file
	started, file *config.Config // what the router was started with, and what was read last

	mu       watchedMutex // guards what follows; held while a request is handled
	entities store
	objects  map[*kind]*objects // of the core; built when first needed
	ofFile   fileObjects
	// What was made for queues: the addresses that are waypoints, and the identities of link routes by template.
	waypoints      map[string]*waypoint
	templateRoutes map[string][]string
	leaving        map[string]bool      // brokers that go when their queues have drained
	shadowed       map[string]*kind     // by identity, objects of the core that 1.19 would have in its configuration too
	memberOps      map[string]memberOps // by cluster name
	router         *entity
	counters       map[string]int64 // next number, by type name
	readers        readers
}

// New starts an agent with the entities of the configuration and subscribes it to
// its addresses. Putting the configuration into force is left to the caller.
func New(o Options) (*Agent, error) {
	a := &Agent{
		core:       o.Core,
		autoLinks:  o.AutoLinks,
		linkRoutes: o.LinkRoutes,
		server:     o.Server,
		logs:       o.Logs,
		routerID:   o.RouterID,
		version:    o.Version,
		hostName:   o.HostName,
		policy:     o.Policy, connections: o.Connections,
		now:      o.Now,
		kinds:    newKinds(),
		queue:    requestQueue{ready: make(chan struct{}, 1)},
		encoders: make(chan struct{}, maxEncoders),
		pace:     pace{processor: o.Processor},
		stop:     make(chan struct{}),
		moves:    make(chan move, maxMoves),
		started:  o.Config,
		file:     o.Config,
		counters: map[string]int64{},

		entities: newStore(),
		objects:  map[*kind]*objects{},
		ofFile:   fileObjects{map[object]string{}, map[objectID]string{}},
		shadowed: map[string]*kind{},
		readers:  readers{},

		waypoints: map[string]*waypoint{}, templateRoutes: map[string][]string{}, leaving: map[string]bool{},
	}
	a.directory = noDirectory{}
	if d, ok := o.Core.(queueDirectory); ok {
		a.directory = d
	}
	if a.now == nil {
		a.now = time.Now
	}
	if a.connections == nil {
		a.connections = func() ConnectionCounts { return ConnectionCounts{} }
	}
	if err := a.load(o.Config); err != nil {
		return nil, err
	}
	a.infof("Activating management agent on $_management_internal")
	a.cancel = []func(){
		a.core.Subscribe("$_management_internal", true, a.receive),
		a.core.Subscribe("$management", false, a.receive),
		a.core.Subscribe("$management", true, a.receive),
	}
	a.done.Go(a.run)
	return a, nil
}

// load fills the store: the log modules first, each of which exists whether or
// not it is configured (MG 7.4), then the configuration in its order.
func (a *Agent) load(c *config.Config) error {
	modules := map[string]*config.Entity{}
	for _, e := range c.Of("log") {
		modules[e.Str("module")] = e
	}
	var sections []*config.Entity
	for _, module := range logModules() {
		e := modules[module]
		if e == nil {
			made, err := a.normalize(config.TypeByName("log"), map[string]any{"module": module})
			if err != nil {
				return fmt.Errorf("log module %s: %w", module, err)
			}
			e = made
		}
		sections = append(sections, e)
	}
	for _, e := range c.Entities {
		if e.Type.Name != "log" {
			sections = append(sections, e)
		}
	}
	for _, section := range sections {
		k := a.kindOf(section.Type.Name)
		if !stored(k.EntityType) {
			continue
		}
		e, err := a.newEntity(k, section)
		if err != nil {
			return err
		}
		if k.Name == "router" {
			e.identity = "router/" + a.routerID
			e.name = e.identity
			a.router = e
		}
		a.add(e)
	}
	if a.router == nil {
		return fmt.Errorf("the configuration has no router entity")
	}
	return nil
}

// Close ends the agent's subscriptions and waits for its goroutines. Requests
// that wait are released.
func (a *Agent) Close() { a.closing.Do(a.close) }

func (a *Agent) close() {
	for _, cancel := range a.cancel {
		cancel()
	}
	close(a.stop)
	a.done.Wait()
	for r, ok := a.queue.pop(); ok; r, ok = a.queue.pop() {
		r.settle(amqp.StateReleased)
	}
}

// An incoming message waits for the agent.
type incoming struct {
	message    []byte
	connection uint64         // it came in on
	settle     func(amqp.Raw) // ends the delivery with an outcome; called once

	origin *router.Request // has the sender's rights; nil means that they are looked up by connection
}

// receive takes a request from the router. It is called on the router's
// goroutines and never blocks.
func (a *Agent) receive(r *router.Request) {
	a.enqueue(incoming{r.Message, r.Connection, r.Settle, r})
}

func (a *Agent) enqueue(r incoming) {
	for _, evicted := range a.queue.push(r) {
		evicted.settle(amqp.StateReleased) // unseen, so its sender may try again
	}
}

// run serves the queue until Close.
func (a *Agent) run() {
	// Runs while there may be readers to forget.
	expiry := time.NewTimer(readerGrace)
	defer expiry.Stop()
	waiting := true
	for {
		select {
		case <-a.stop:
			return
		case <-a.queue.ready:
			if r, ok := a.queue.pop(); ok {
				a.serve(r)
			}
			if !waiting {
				expiry.Reset(readerGrace)
				waiting = true
			}
		case m := <-a.moves:
			a.followMove(m)
		case <-expiry.C:
			a.mu.Lock()
			next := a.readers.expire(a.now())
			a.mu.Unlock()
			waiting = !next.IsZero()
			if waiting {
				expiry.Reset(next.Sub(a.now()))
			}
		}
	}
}

// logged is how long a reply waits for its lines in the log, which take a fraction of it unless a disk hangs.
const logged = 50 * time.Millisecond

// serve takes one message from the router: it is settled, and then, if it asks
// for a reply, carried out (MG 2.2).
func (a *Agent) serve(r incoming) {
	memory := new(requestMemory)
	if r.origin != nil {
		memory.charge = r.origin.Charge
	}
	defer memory.release()
	if err := memory.reserveDecoded(r.message); err != nil {
		r.settle(settleRejected(err))
		return
	}
	req, err := decodeRequest(r.message)
	if err == nil {
		err = checkEntries(&req)
	}
	if err != nil {
		r.settle(settleRejected(err))
		return
	}
	if r.origin != nil {
		var refusal *amqp.Error
		if req.send, refusal = r.origin.ReplyPath(req.ReplyTo); refusal != nil {
			r.settle(settleRejected(refusal))
			return
		}
		req.requester = r.origin.From
	}
	r.settle(amqp.StateAccepted)
	if req.ReplyTo == "" {
		return
	}
	req.From = Asker{Connection: r.connection}
	start := a.now()
	resp := a.Handle(req)
	if resp.Status >= 400 { // who learns that it failed finds out more in the log
		a.logs.Flush(logged)
	}
	if p, ok := resp.Body.(*page); ok && p.total > manyRows {
		a.pace.worked(start, a.now())
		select {
		case a.encoders <- struct{}{}:
			memory := memory.handOver()
			a.done.Go(func() {
				defer memory.release()
				a.replyAtPace(&req, &resp, memory)
				<-a.encoders
			})
		case <-a.stop:
		}
		return
	}
	a.reply(&req, &resp, memory)
}

// replyAtPace replies when it is time for more work of this kind, which is never
// once the agent stops.
func (a *Agent) replyAtPace(req *Request, resp *Response, memory *requestMemory) {
	if wait := a.pace.wait(a.now()); wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-a.stop:
			return
		}
	}
	start := a.now()
	a.reply(req, resp, memory)
	a.pace.worked(start, a.now())
}

func (a *Agent) reply(req *Request, resp *Response, memory *requestMemory) {
	message := resp.append(nil, req, memory)
	memory.release() // from here on, the router charges the connection that the reply waits for
	if req.send != nil {
		req.send(message)
		return
	}
	a.core.Send(req.ReplyTo, message)
}
