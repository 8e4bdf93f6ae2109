// Package standin plays an external broker on a simulated network. It shares only the codec with the embedded broker, and has the habits
// that make real ones hard to route to: it counts every return of a message, and cannot resume a link.
//
// Its messages survive a restart. It has no transactions, and its only selector is "n >= NUMBER".
package standin

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// The products that routers know. RabbitMQ also has a management node.
const (
	Artemis  = "apache-activemq-artemis"
	RabbitMQ = "RabbitMQ"
)

// ErrForbidden is the error for [Settings.Forbidden].
var ErrForbidden = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "this message is forbidden"}

// Options describe a broker.
type Options struct {
	Name          string // of its host and container
	Container     string // the container id, if it is not Name
	Sessions      uint16 // the most of one connection; 0 = no limit
	Links         uint32 // the most of one session; 0 = no limit
	Port          int
	Product       string
	CreatesTopics bool     // a missing node becomes a topic, unless the attach has the capability queue; a queue refuses subscribers
	Alarm         bool     // sessions take no transfers, as during a memory alarm of RabbitMQ
	Defaults      Settings // of new nodes
}

// Settings describe a queue or topic. Zero means no limit.
type Settings struct {
	Topic          bool          // each receiver gets what arrives while it is attached
	SingleActive   bool          // only the first consumer gets messages, even if it has no credit
	AutoDelete     bool          // the management node says that the queue ends with its last consumer
	Classic        bool          // the management node says that the queue is not a quorum queue
	DeniesBrowsers bool          // the login lacks the right to browse
	DeliveryLimit  int           // a message that returns more often, for any reason, is dropped
	Lock           time.Duration // an unsettled message returns after this time
	Timeout        time.Duration // like Lock, but the consumer is told, and gets nothing until it has settled the message, as at RabbitMQ 4.3
	MaxConsumers   int
	MaxMessageSize uint64        // stated to senders
	Blocks         bool          // senders get no more credit, as at a full address of Artemis
	Outcome        amqp.Raw      // answers each message instead of storing it, as a full queue of RabbitMQ does
	NeedsOutcomes  bool          // a sender whose source does not list rejected is detached instead of getting Outcome, as at Broker-J
	Mute           bool          // messages are stored without an answer
	Refusal        *amqp.Error   // of each new link
	Forbidden      string        // a message with this body ends its link with [ErrForbidden]
	EndsSession    bool          // such a message ends its whole session instead, as at RabbitMQ
	Delay          time.Duration // between storing a message and confirming it
	IgnoresSource  bool          // selectors and browsers are neither applied nor confirmed
	IgnoresEcho    bool          // a request for a flow gets none
	StaleEchoes    int           // so many of those requests get the answer to an earlier drain instead
}

// Stats describe a node. A message is shown as its body.
type Stats struct {
	Topic              bool
	Durable            bool     // the link that created the node had a durable terminus
	Arrived            []string // all that were ever stored
	Ready              []string
	Dropped            []string // at the delivery limit, or rejected
	Held               int      // unsettled at consumers
	Returns, Failures  int      // the second counts those that were modified as failed
	Senders, Consumers int      // links
	Credit             int      // of all consumers
	Abandoned          int      // how often the last consumer has left; a browser is a consumer only at RabbitMQ
	Attaches           int      // including refused ones
}

// A Broker is safe for concurrent use.
type Broker struct {
	Options
	t       testing.TB
	network *simnet.Network
	running sync.WaitGroup

	mu    sync.Mutex // also guards all connections
	host  *simnet.Host
	nodes map[string]*node
}

// New returns a running broker, which ends with the test. It fails the test if a peer breaks the protocol.
func New(t testing.TB, network *simnet.Network, o Options) *Broker {
	b := &Broker{Options: o, t: t, network: network, nodes: map[string]*node{}}
	b.Start()
	t.Cleanup(b.Kill)
	return b
}

// Start runs the broker again after Kill.
func (b *Broker) Start() {
	host := b.network.Host(b.Name)
	b.do(func() { b.host = host })
	listener, err := host.Listen(fmt.Sprint("127.0.0.1:", b.Port))
	if err != nil {
		b.t.Fatal(err)
	}
	b.running.Go(func() {
		for {
			socket, err := listener.Accept()
			if err != nil {
				return
			}
			b.running.Go(func() { b.serve(socket) })
		}
	})
}

// Kill ends all connections without a frame. Unsettled messages return to their queues.
func (b *Broker) Kill() {
	b.do(func() {
		if b.host != nil {
			b.host.Crash()
		}
		b.host = nil
	})
	b.running.Wait()
}

// window returns the incoming window of the broker's sessions.
func (b *Broker) window() uint32 {
	if b.Alarm {
		return 0
	}
	return wideWindow
}

// do makes a change, and sends what follows from it.
func (b *Broker) do(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	if b.host == nil {
		return
	}
	for _, n := range b.nodes {
		n.dispatch()
	}
}

func (b *Broker) node(name string) *node {
	if b.nodes[name] == nil {
		b.nodes[name] = &node{Settings: b.Defaults}
	}
	return b.nodes[name]
}

// Set creates a node or replaces its settings.
func (b *Broker) Set(name string, s Settings) { b.do(func() { b.node(name).Settings = s }) }

// Put stores messages.
func (b *Broker) Put(name string, messages ...*amqp.Message) {
	b.do(func() {
		for _, m := range messages {
			b.node(name).store(m)
		}
	})
}

// DetachAll ends the links of a node. err may be nil.
func (b *Broker) DetachAll(name string, err *amqp.Error) {
	b.do(func() {
		for _, l := range slices.Concat(b.node(name).senders, b.node(name).consumers) {
			l.detach(err)
		}
	})
}

// Stats returns those of a node.
func (b *Broker) Stats(name string) Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.nodes[name]
	if n == nil {
		return Stats{}
	}
	s := n.stats
	s.Arrived, s.Dropped = slices.Clone(s.Arrived), slices.Clone(s.Dropped)
	s.Topic, s.Senders, s.Consumers = n.Topic, len(n.senders), len(n.consumers)
	for _, m := range n.ready {
		s.Ready = append(s.Ready, fmt.Sprint(m.Body))
	}
	for _, l := range n.consumers {
		s.Credit, s.Held = s.Credit+l.credit(), s.Held+len(l.held)
	}
	return s
}
