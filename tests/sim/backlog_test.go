package sim

import (
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// Every run has these workloads. They are cheap, and their consumers start when the faults are over.

// addPresettledBacklog adds a queue that is paused until the faults are over, so that presettled messages wait in their sender's router.
func addPresettledBacklog(r *run) {
	const limit = 2
	queue := r.declare(r.place(false), history.Queue, "paused", Attributes{"flowStopCount": limit, "flowResumeCount": limit - 1})
	queue.Pauses = true
	a := r.addProducer(production{to: queue}, presettling, Anonymous)
	r.warmUps = append(r.warmUps, func() { // a message that crossed the start of the pause would wait on the way
		a.try(func(s *Session) {
			out := a.outbox(s.Sender(Named, queue.Name))
			for range limit + 1 {
				out.post(&history.Send{To: queue})
			}
			out.awaitOutcomes()
		})
	})
	r.addConsumers(queue, 1, &r.reading, nil)[0].late = true
}

// addExpiringBacklog adds a queue whose messages must keep their TTL through restarts, failovers and promotions.
func addExpiringBacklog(r *run) {
	at := r.place(false)
	expired := r.declare(at, history.Queue, "perished", nil).Name
	p := production{to: r.declare(at, history.Queue, "perishable", Attributes{"expiryAddress": r.fullName(expired)}), ttl: faultPeriod}
	r.addProducer(p, style{name: "occasional", send: func(p production, a *app, l *Sender) {
		a.repeat(5*time.Second, func() { a.sendOne(l, p.next(a)) })
	}}, Pick(r.random, SenderKinds...))
	r.addConsumers(p.to, 1, &r.forwarding, nil)[0].late = true // until its backlog is gone, messages expire into the other queue
	r.addReader(&history.Reader{Name: expired, Of: p.to, Discards: []string{"expired"}}, 1, &r.reading, nil)[0].late = true
}

// addBulk adds a sender at each router that sends large messages while a link is slow.
func addBulk(r *run) {
	queue := r.declare(r.place(false), history.Queue, "bulk", Attributes{"maxSize": 1 << 30}) // a long outage would fill the default size
	queue.Bulk, r.bulk = true, queue
	for _, n := range r.nodes {
		r.addApp("bulk-sender-"+n.ID, &r.sending, func(a *app) {
			a.repeat(5*time.Second, func() {
				if a.congested.Load() > 0 {
					a.try(func(s *Session) {
						record := &history.Send{To: queue}
						a.recordOutcome(record, s.Sender(Named, queue.Name).Send(padded(a.compose(record))))
					})
				}
			})
		}).node = n
	}
	r.addConsumers(queue, 1, &r.reading, nil)[0].late = true
}
