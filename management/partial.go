package management

import (
	"errors"
	"fmt"

	"qdrouter/amqp"
)

// A partialChange is the failure of an operation that had already changed some objects. It is audited like a success, with its count.
type partialChange struct {
	reply *Error
	verb  string // what was done, and the key of the count in the reply, such as "moved"
	count int
}

func (p *partialChange) Error() string { return p.reply.Error() }
func (p *partialChange) Unwrap() error { return p.reply }

// stoppedAfter returns the error of an operation that failed with e after it had changed count objects. With a count of 0 that is e.
func stoppedAfter(verb string, count int, e *Error) error {
	if count <= 0 {
		return e
	}
	return &partialChange{&Error{e.Status, fmt.Sprintf("Stopped with %d %s: %s", count, verb, e.Description)}, verb, count}
}

// notePartialChange returns resp, the reply to a request that failed with err. If that was a partial change, it audits the request and
// adds the count to the reply.
func (a *Agent) notePartialChange(op string, req *Request, err error, resp Response) Response {
	if p, ok := errors.AsType[*partialChange](err); ok {
		a.audit(op, req, fmt.Sprintf(" in part (%d %s)", p.count, p.verb))
		resp.Body = amqp.Map{{Key: p.verb, Value: int64(p.count)}}
	}
	return resp
}
