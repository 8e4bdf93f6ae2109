package budget

// The router reads nothing from a paused client, not even its credit and outcomes. So a client that also consumes is
// not paused for a path that may be waiting for that client (RT F94c). This file decides which paths those are.

// A Shortage is the reason why the path of a client's message has no space.
type Shortage int

const (
	// UnstreamedBacklog means that a message that is not streamed would wait for a consumer or router to take earlier messages.
	UnstreamedBacklog Shortage = iota
	// StreamBacklog means the same for part of a streamed message. It also covers the buffer of an incomplete message that
	// would wait for streamed messages to free their memory.
	StreamBacklog
	// NoOutcomes means that other routers or a queue have yet to settle earlier messages.
	NoOutcomes
)

// Consumption describes a client as a consumer.
type Consumption struct {
	IsReceiving         bool // the client has got a message within the last few seconds
	HasQueuedDeliveries bool // messages wait for the client's consumers
	HasLargeBacklog     bool // more than [Budget.Share] bytes of messages wait for the client's consumers
}

// AllowsPause reports whether the client may be paused for a shortage.
func (c Consumption) AllowsPause(s Shortage) bool {
	switch s {
	case NoOutcomes: // a service may settle a request only when the client has settled the reply
		return !c.IsReceiving
	case StreamBacklog: // the streams' consumer may be paused for this client's backlog; session windows still slow the streams
		return !c.HasLargeBacklog
	}
	return true // nothing but a pause slows unstreamed messages that are sent within credit
}
