package sim

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
)

func addRequestReply(r *run) {
	requests := r.declare(r.place(false), history.Queue, "requests", nil)
	for i := range 2 {
		r.addApp(fmt.Sprint("requester", i), &r.sending, func(a *app) {
			for !a.ending() {
				a.try(func(s *Session) { request(a, s, requests) })
			}
		})
	}
	r.addConsumers(requests, 1, &r.forwarding, func(a *app, s *Session, how *consumption) {
		blocked := map[string]bool{}
		how.process = func(d *Delivery, receipt *history.Receipt) {
			receipt.Finished = 0 // the reply is part of the processing, and may block
			if address := d.Message.Properties.ReplyTo.V; !blocked[address] {
				blocked[address] = !reply(a, s, address)
			}
			receipt.Finished = a.history.Now()
			Accept(d)
		}
	})
}

// A replyQueue is a temporary queue as the service knows it.
type replyQueue struct {
	*history.Destination
	created history.Time
}

// request sends requests whose replies go to a temporary queue, and polls that queue. It leaves with replies outstanding.
func request(a *app, s *Session, requests *history.Destination) {
	replies := &history.Destination{Name: s.Temporary("temporary-queue"), Kind: history.Temporary, CreatorRouter: a.node.ID}
	defer func() { replies.CreatorLeft = a.history.Now() }()
	if !strings.Contains(replies.Name, "~q~") {
		replies.Kind = history.Routed // no broker was online (QUEUE 8.1)
	}
	a.temporaries.Store(replies.Name, replyQueue{replies, a.history.Now()})
	in, out := s.Receiver(replies.Name, WithCapability("temporary-queue")), s.Sender(Named, requests.Name)
	in.ExpectAttached()
	out.ExpectAttached()
	reader := a.history.AddReader(&history.Reader{Name: a.name + "'s replies", Router: a.node.ID, Of: replies})
	for n := a.random.IntN(30); n >= 0 && !a.ending(); n-- {
		out.AwaitCredit()
		record := &history.Send{To: requests}
		m := a.compose(record)
		m.Properties.ReplyTo = amqp.Some(replies.Name)
		a.recordOutcome(record, out.Send(m))
		a.think(4 * time.Second)
		for _, d := range in.Drain(100) {
			a.recordReceipt(reader, d)
			Accept(d)
		}
	}
}

// reply sends a reply on a link of its own, as a JMS service does. A requester that has left is no error. It reports false if the
// send never ends.
func reply(a *app, s *Session, address string) bool {
	value, _ := a.temporaries.Load(address)
	to := value.(replyQueue)
	record := &history.Send{To: to.Destination}
	if record.To.Kind == history.Routed {
		l := s.Sender(Anonymous, address) // a named sender would wait for the requester, as with 1.19
		l.Send(a.compose(record), Presettled)
		l.Detach()
		return true
	}
	l := s.Sender(Named, address, WithCapability("temporary-queue"))
	defer l.SendDetach()
	d := l.Prepare(a.compose(record))
	sent := false
	err := l.Conn.Wait(func() bool {
		sent = sent || d.TryWriteTransfer(&amqp.Transfer{}, d.Payload)
		return l.PeerDetach != nil || d.Answered()
	})
	if err != nil {
		l.ExpectUsable()
		a.report(history.ReplyBlocked, to.created, "the reply to %s (sent: %v)", address, sent)
		return false
	}
	if Locked(l.Conn, d.Answered) {
		a.recordOutcome(record, d)
	}
	return true
}
