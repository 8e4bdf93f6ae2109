// Package timing defines the timeouts that depend on each other across packages, and the backoff
// between attempts. A timeout that only one package uses stays in that package.
// TestTimesOutlastWhatTheyWaitFor checks the relations that the definitions here do not express.
package timing

import "time"

// Timeouts for reconnecting after a start or a lost connection.
const (
	// ConnectorDelay is a connector's longest wait between two attempts. EdgeConnectorDelay is the
	// same limit for an edge router's connector.
	ConnectorDelay     = 5 * time.Second
	EdgeConnectorDelay = 8 * time.Second
	// RedialInterval is the longest time without a new connection request to a host that does not
	// answer. The kernel's own retries become half a minute apart, and a router that starts does
	// not wait that long for its neighbours (QUEUE 2.7, 2.11).
	RedialInterval = 4 * time.Second
	// RedialLimit is the time after a router's start by which the connectors of all other interior
	// routers have retried it.
	RedialLimit = ConnectorDelay + time.Second
	// JoinLimit is how long after its start a router makes new clients wait for the queue
	// directory, unless joinWaitSeconds is configured.
	JoinLimit = 10 * time.Second
	// ReplicaPatience is how long a broker that has started waits for the sites with its replicas.
	ReplicaPatience = 15 * time.Second
)

// Resuming a link to a queue (QUEUE 9).
const (
	// ConsumerGrace is how long a broker reserves a consumer's messages, message groups and active
	// role after the consumer's link is lost.
	ConsumerGrace = 2 * time.Second
	// ReconnectGrace replaces ConsumerGrace at a broker that has just opened, if the consumer's
	// router must first connect or find another path. The period restarts whenever another router
	// becomes reachable, up to MaxReconnectGrace.
	ReconnectGrace    = 10 * time.Second
	MaxReconnectGrace = 30 * time.Second
	// NodeGrace is how long a temporary queue or topic, or a non-durable subscription, outlives the
	// loss of its last link from a router.
	NodeGrace = time.Minute
	// HostPatience is how long a temporary queue or topic waits for its broker, or for a new
	// leader, before it moves to another broker.
	HostPatience = 45 * time.Second
	// SendPatience is how long a router holds a client's message while no broker accepts it or
	// reports its outcome.
	SendPatience = time.Minute
	// BrowsePatience is how long a browser's drain waits for an unavailable shard of its queue.
	BrowsePatience = SendPatience
	// LeavePatience limits how long a router keeps its links to a queue's brokers after the
	// client's link that they serve has closed.
	LeavePatience = SendPatience
	// AbsentBrokerPatience is how long a router that has returned may take to reach its external
	// broker.
	AbsentBrokerPatience = SendPatience
	// DispatchInteriorMemory is how long a router remembers an interior neighbour of Qpid Dispatch,
	// which passes no per-client links to external brokers, after that neighbour has disconnected.
	DispatchInteriorMemory = SendPatience
	// Handover is how long a leader that steps down may take to store its in-memory state. The next
	// leader must open before routers abandon their held messages, after SendPatience.
	Handover = SendPatience / 2
	// SendMemory is the least time for which a broker remembers which message numbers it has
	// received on a sender's lost link.
	SendMemory = 10 * time.Minute
	// ClosePatience is how long the answer to a consumer's close waits for a broker to confirm its
	// acknowledgements.
	ClosePatience = 2 * time.Second
	// RetryPatience is the time within which a router tries again to attach a client's lost link to
	// a broker (QUEUE 3.4).
	RetryPatience = 2 * maxBrokerRetry

	// FirstBrokerRetry is a router's delay before its first retry to reach a broker.
	FirstBrokerRetry = 20 * time.Millisecond
	maxBrokerRetry   = 2 * time.Second
)

// BrokerRetry is the backoff between a router's attempts to reach a broker.
var BrokerRetry = Backoff{First: FirstBrokerRetry, Max: maxBrokerRetry}

// Timeouts for deciding which of two connections keeps a unique client id (QUEUE 10).
const (
	// IDHeartbeat is the longest idle timeout that a router announces to a client with a unique id.
	// Heartbeats are the only sign of life that every library gives: Qpid JMS answers neither a
	// flow with echo nor a begin, and go-amqp ends the connection at a begin.
	IDHeartbeat = 2 * time.Second
	// IDSilence is how long a client may be silent after another connection has claimed its id.
	IDSilence = IDHeartbeat + 500*time.Millisecond
	// IDDefence is how long the router that arbitrates client ids reserves an id for its current
	// holder, after asking the holder's router to confirm that the client is alive.
	IDDefence = IDSilence + time.Second
	// IDPatience is how long a new connection waits for the router that arbitrates unique client
	// ids.
	IDPatience = 5 * time.Second
	// IDContest is how long a broker gives the routers to close one of two connections with the
	// same id.
	IDContest = 2 * IDDefence
)

// ClockTolerance is the error of a cluster member's clock beyond which the log and the tools report
// it.
const ClockTolerance = 2 * time.Second

// CloseLinger is the delay between sending a close frame and closing the socket. Some client
// libraries wait for the socket to close.
const CloseLinger = 200 * time.Millisecond

// A Backoff is a delay that doubles with each failure.
type Backoff struct{ First, Max time.Duration }

// Next returns the delay that follows last, which is 0 before the first.
func (b Backoff) Next(last time.Duration) time.Duration { return min(max(2*last, b.First), b.Max) }

// After returns the delay after a number of failures in a row, or 0 if there was none.
func (b Backoff) After(failures int) (delay time.Duration) {
	for ; failures > 0 && delay < b.Max; failures-- {
		delay = b.Next(delay)
	}
	return delay
}
