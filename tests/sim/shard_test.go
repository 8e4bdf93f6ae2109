package sim

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// addGroups adds a queue with message groups. With shards, a second one is read only at the end, so that its shards can be inspected.
func addGroups(r *run) {
	at := r.place(true)
	queue := r.declare(at, history.Queue, "grouped", nil)
	r.addProducers(production{to: queue, groups: 4})
	r.addConsumers(queue, 2, &r.reading, nil)
	if !at.sharded {
		return
	}
	backlog := r.declare(at, history.Queue, "grouped-backlog", nil)
	r.addProducers(production{to: backlog, groups: 12})
	var once sync.Once
	r.addConsumers(backlog, 1, &r.reading, func(a *app, _ *Session, _ *consumption) {
		for !a.ending() {
			time.Sleep(time.Second)
		}
		once.Do(func() { r.recordPlacements(backlog) })
	})
}

// recordPlacements records the shard of each message in a queue.
func (r *run) recordPlacements(queue *history.Destination) {
	found := 0
	for _, n := range r.brokers {
		for _, broker := range r.hosting.brokerNames() {
			for _, stored := range WaitingMessages(n.running.Load().Broker(broker), r.fullName(queue.Name)) {
				m, err := amqp.DecodeMessage(stored.Payload)
				if err != nil {
					r.Errorf("a message of %s: %v", queue.Name, err)
					continue
				}
				shard := broker
				if !r.hosting.isClustered() {
					shard = n.ID
				}
				id, _, _ := strings.Cut(fmt.Sprint(m.Body), " ")
				r.history.AddPlacement(id, shard)
				found++
			}
		}
	}
	if found == 0 {
		r.Errorf("no shard of %s has a message", queue.Name)
	}
}

// recordSpreading records as an orderly fault each change of leader that a router has announced, because that rolls back open transactions
// as an operator's transfer does. It returns the function that ends the recording.
func (r *run) recordSpreading() (stop func()) {
	if r.hosting != threeClusters {
		return Nothing
	}
	const interval, handover = 500 * time.Millisecond, 5 * time.Second
	done := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		claimed := map[string]*SimProcess{} // by broker: its leader, if that plans a handover
		for {
			select {
			case <-done:
				return
			case <-time.After(interval):
			}
			for _, broker := range SharedBrokers {
				if p := claimed[broker]; p != nil && !p.Leads(broker) {
					f := r.history.AddFault(&history.Fault{Kind: "spreading", Where: broker + " from " + p.Router.ID, Orderly: true})
					f.Start, f.End = f.Start-handover, f.Start
					r.affectAll(f, history.Interrupted, broker)
				}
				delete(claimed, broker)
				if p := r.leader(broker).running.Load(); p != nil && p.Leads(broker) {
					if s := p.Cluster(broker).Status().Spread; s != nil && s.Claims {
						claimed[broker] = p
						r.calmFrom.Store(int64(r.history.Now() + calmAfter))
					}
				}
			}
		}
	})
	return func() {
		close(done)
		watcher.Wait()
	}
}
