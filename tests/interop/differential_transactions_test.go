//go:build interop

package interop

import (
	"strings"

	"qdrouter/amqp"
	frames "qdrouter/tests/internal/client"
)

// transactionPrograms end a transaction in the ways that would harm the shared connection or strand messages at Artemis (SEC 12.8, 12.9).
var transactionPrograms = []program{
	endsTransaction("settle crash", returned),
	endsTransaction("acknowledge crash", returned),
	endsTransaction("acknowledge close", returned),
	endsTransaction("acknowledge detach rollback", returned),
	endsTransaction("acknowledge rollback release detach", returned),
	endsTransaction("acknowledge rollback detach", returned),
	endsTransaction("acknowledge rollback crash", returned),
	endsTransaction("acknowledge rollback declare acknowledge commit detach", consumed),
	endsTransaction("acknowledge commit release detach", consumed),
	endsTransaction("acknowledge settle commit detach", consumed),
	endsTransaction("acknowledge detach commit", consumed),
}

// The next message of the queue after the transaction has ended.
const (
	returned = "[transacted]"
	consumed = "[0]"
)

// endsTransaction receives one message and takes the steps. A bystander holds an older message, which would return if the broker closed
// the connection.
func endsTransaction(steps, next string) program {
	return program{"transaction with " + steps, "artemis", linked | routed, plainQueue, next, func(v *visit) string {
		s := frames.Dial(v, v.routers[v.path-1].Port(v, "clients")).Session()
		controller := s.Controller()
		s.Sender(frames.Named, v.queue).Put(frames.Text("bystander"), frames.Text("transacted"))
		v.fetch(v.connect(""))
		x, r := controller.Declare(), s.Receiver(v.queue)
		d := r.Fetch("transacted")
		actions := map[string]func(){
			"acknowledge": func() { d.Update(x.State(amqp.StateAccepted)); controller.Declare() },
			"settle":      func() { x.Acknowledge(d); controller.Declare() },
			"release":     func() { frames.Release(d) },
			"declare":     func() { x = controller.Declare() },
			"commit":      func() { x.Commit() },
			"rollback":    func() { x.Rollback() },
			"detach":      r.Detach, "close": s.Conn.Close, "crash": s.Conn.Cut,
		}
		for step := range strings.FieldsSeq(steps) {
			actions[step]()
		}
		if next == consumed {
			v.fill(1)
		}
		return v.take(1)
	}}
}
