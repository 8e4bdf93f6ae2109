package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

// requestVersion is the highest version of a bridge's request that this release reads and writes.
// Version 1 has no version field and no Replicas. Its readers ignore both, so a bridge can send
// version 2 to any source.
const requestVersion = 2

// A bridgeRequest is what a replicating site's bridge asks of the source site's replicationSource:
// to send the definitions or contents of queues, or to hand queues over to their replicas. It is
// sent as JSON in the body of a message.
type bridgeRequest struct {
	Hello  bool     `json:"hello,omitempty"`  // asks only for an outcome, which shows that the source is reachable
	Define bool     `json:"define,omitempty"` // asks for the definitions of the queues
	Sync   bool     `json:"sync,omitempty"`   // asks for the definitions and contents of the queues
	Take   []string `json:"take,omitempty"`   // queues to hand over to their replicas

	Next map[string]queue.Seq `json:"next,omitempty"` // the next sequence number of each replica in Take

	Origin string    `json:"origin,omitempty"` // the id of the log that the bridge follows
	Had    queue.Seq `json:"had,omitempty"`    // the last event that the bridge has applied

	// Replicas are the queues that the bridge follows. The source reports those that it no longer
	// replicates.
	Replicas []string `json:"replicas,omitempty" since:"2"`
}

// merge adds the operations of o to r.
func (r *bridgeRequest) merge(o *bridgeRequest) {
	r.Hello = r.Hello || o.Hello
	r.Define = r.Define || o.Define
	r.Sync = r.Sync || o.Sync
	for _, name := range o.Take {
		r.addHandover(name, o.Next[name])
	}
}

// addHandover makes the request ask the source to hand a queue over to its replica. next, the
// replica's next sequence number, lets the source ignore a late request for a queue that was
// promoted since.
func (r *bridgeRequest) addHandover(name string, next queue.Seq) {
	if r.Next == nil {
		r.Next = map[string]queue.Seq{}
	}
	if r.Next[name] == 0 {
		r.Take = append(r.Take, name)
	}
	r.Next[name] = max(r.Next[name], next)
}

// dropHandovers removes the queues for which obsolete is true from those that the request asks the
// source to hand over to their replicas.
func (r *bridgeRequest) dropHandovers(obsolete func(name string) bool) {
	r.Take = slices.DeleteFunc(r.Take, obsolete)
	maps.DeleteFunc(r.Next, func(name string, _ queue.Seq) bool { return obsolete(name) })
}

func (r *bridgeRequest) hasOperation() bool { return r.Hello || r.Define || r.Sync || len(r.Take) > 0 }

// encode returns the request as an AMQP message, in the lowest version that can express it.
func (r *bridgeRequest) encode() []byte {
	text, err := format.MarshalJSON(r, format.Lowest(r))
	if err != nil {
		panic(err) // it has only strings, numbers and booleans
	}
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, Body: text}).Append(nil)
}

// parseRequest reads a request from a message. It fails if the message is malformed, has a newer
// version or has no known operation.
func parseRequest(payload []byte) (r bridgeRequest, err error) {
	body, err := binaryBody(payload)
	if err == nil {
		err = format.UnmarshalJSON("the request", body, &r, requestVersion)
	}
	if err == nil && !r.hasOperation() {
		err = errors.New("the request has no operation")
	}
	return r, err
}

// binaryBody returns the bytes of a message's first body section, or an error if that is not
// binary. Events are data sections, and requests AMQP values.
func binaryBody(payload []byte) ([]byte, error) {
	s, err := amqp.WalkMessage(payload, amqp.DepthAll, true)
	if err != nil {
		return nil, err
	}
	body := amqp.Raw(payload[s.BodyRange.Start:s.BodyRange.End])
	const descriptor, vbin8, vbin32 = 3, 0xa0, 0xb0 // the length of the descriptor, and the constructors of binary
	if len(body) <= descriptor || (body[descriptor] != vbin8 && body[descriptor] != vbin32) {
		return nil, errors.New("the body of the message is not binary")
	}
	v, err := body[descriptor:].Value()
	data, _ := v.([]byte)
	return data, err
}

// errRequest is the refusal of a message to a replicationSource that is not a valid request.
func errRequest(source string, err error) *amqp.Error {
	if errors.Is(err, format.ErrNewer) {
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf("the replicationSource %q cannot serve this bridge: %v", source, err)}
	}
	return errNotAllowed("%q is a replicationSource, which takes only the requests of its bridge: %v", source, err)
}
