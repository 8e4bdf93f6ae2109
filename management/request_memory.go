package management

import (
	"fmt"

	"qdrouter/amqp"
)

// Limits of the memory of one request, in bytes (docs/reference/details/limits.md).
const (
	maxDecoded = 12 << 20  // the decoded request
	maxReply   = 256 << 20 // the encoded reply to a QUERY

	// unchargedBytes is the allowance that every request gets even when memory is exhausted, so that an operator can still find out
	// what is using it.
	unchargedBytes = 1 << 20
)

// requestMemory is the memory that one request holds while it is decoded, handled and answered. It is charged to the
// requester's connection. One goroutine at a time uses it.
type requestMemory struct {
	charge func(bytes int64) bool // see router.Request.Charge; nil disables charging
	held   int64
}

// reserve takes n more bytes, or returns them if n is negative. If they are not available, it takes nothing and returns false. The
// first unchargedBytes are not charged.
func (m *requestMemory) reserve(n int64) bool {
	due := max(m.held+n-unchargedBytes, 0) - max(m.held-unchargedBytes, 0)
	if due != 0 && m.charge != nil && !m.charge(due) {
		return false
	}
	m.held += n
	return true
}

// release returns all reserved memory.
func (m *requestMemory) release() { m.reserve(-m.held) }

// handOver moves the reservation to a new requestMemory, for another goroutine.
func (m *requestMemory) handOver() *requestMemory {
	moved := *m
	m.held = 0
	return &moved
}

// reserveDecoded takes the memory for decoding a message. It fails if the message is malformed, would exceed maxDecoded, or memory
// is short. The error is an *amqp.Error.
func (m *requestMemory) reserveDecoded(message []byte) error {
	size, err := amqp.DecodedSize(message)
	switch {
	case err != nil:
		return err
	case size > maxDecoded:
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"the request has too many values: it would take %d bytes of memory when decoded, and the limit is %d", size, maxDecoded)}
	case !m.reserve(size):
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"the request would take %d bytes of memory when decoded, which is more than the router's messageMemory has free", size)}
	}
	return nil
}

// maxEntries limits the application properties of a request, and the attributes in its body. Each unknown one costs an error
// with a suggestion. The largest entity type has fewer than a hundred attributes.
const maxEntries = 256

// checkEntries refuses a request that exceeds maxEntries. The error is an *amqp.Error.
func checkEntries(req *Request) error {
	if body, _ := req.Body.(amqp.Map); max(len(req.Properties), len(body)) > maxEntries {
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"the request has %d application properties and %d attributes; the limit is %d of each", len(req.Properties), len(body), maxEntries)}
	}
	return nil
}

// A replyBudget reserves memory for a reply as it grows.
type replyBudget struct {
	memory  *requestMemory
	covered int // bytes reserved so far
}

// replyStep is how far a reservation runs ahead of the reply, so that the shared account is rarely touched.
const replyStep = 64 << 10

const askForLess = "ask for fewer rows with count and offset, or for fewer attributeNames"

// growTo extends the reservation to cover a reply of size bytes. It fails if size exceeds maxReply or memory is short.
func (b *replyBudget) growTo(size int) *statusError {
	switch {
	case size <= b.covered:
		return nil
	case size > maxReply:
		return badRequest("the reply would be larger than the limit of %d bytes; %s", maxReply, askForLess)
	}
	next := min(size+replyStep, maxReply)
	if !b.memory.reserve(int64(next - b.covered)) {
		return badRequest("the reply would be larger than the %d bytes that the router's messageMemory has free; %s", b.covered, askForLess)
	}
	b.covered = next
	return nil
}
