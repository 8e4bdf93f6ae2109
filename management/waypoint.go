package management

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// queueDirectory is the optional part of a [Core] that advertises this router's queues to the network.
type queueDirectory interface {
	AdvertiseQueue(broker, name string, kind queuelink.Kind)
	AdvertiseTemplate(broker, prefix string, has bool)
}

// topicDirectory is the optional part of a [Core] that marks this router's topics in the queue directory.
type topicDirectory interface {
	AdvertiseTopic(broker, name string, kind queuelink.Kind, has bool)
}

// advertiseTopic adds a topic record to the directory if has is set, and withdraws it otherwise. It does nothing if the directory
// does not support topics.
func (a *Agent) advertiseTopic(broker, name string, kind queuelink.Kind, has bool) {
	if d, ok := a.directory.(topicDirectory); ok {
		d.AdvertiseTopic(broker, name, kind, has)
	}
}

// noDirectory is the queueDirectory for a Core that has none. Clients then reach queues through their waypoints.
type noDirectory struct{}

func (noDirectory) AdvertiseQueue(string, string, queuelink.Kind) {}
func (noDirectory) AdvertiseTemplate(string, string, bool)        {}

// A waypoint is an address whose messages pass through the queues with its name, on one or more brokers.
type waypoint struct {
	address   string                       // identity of the address object created for it; "" if an existing one already made it a waypoint
	autoLinks map[string]map[string]string // identities, by broker and direction
}

// addWaypoint routes messages for the address with a queue's name into the queue, and from the queue to the address's receivers. It
// advertises the queue, and creates an address object and two autoLinks, as requests would. An existing address section with
// distinct phases is used as it is. A topic gets no autoLink for receivers. A draining queue gets none for new messages, and
// cleanUpAfterDrain is started for it. On error the waypoint is deleted.
func (a *Agent) addWaypoint(broker string, d *queue.Definition) error {
	name := d.Name
	w := a.waypoints[name]
	if w == nil {
		w = &waypoint{autoLinks: map[string]map[string]string{}}
		a.waypoints[name] = w
	}
	if w.autoLinks[broker] == nil {
		w.autoLinks[broker] = map[string]string{}
	}
	links := w.autoLinks[broker]
	a.advertiseQueue(broker, d) // before the autolinks, so that no router sends a client to the waypoint
	c, found := a.core.AddressConfigOf(name)
	if !found || c.IngressPhase == c.EgressPhase {
		c.IngressPhase, c.EgressPhase = 0, 1
		made, err := a.createInternal("router.config.address", "queue/"+name, amqp.Map{{Key: "pattern", Value: address.Trim(name)}, {Key: "waypoint", Value: true}})
		if err != nil {
			a.deleteWaypoint(broker, name)
			return err
		}
		w.address = made
	}
	for _, link := range []struct {
		direction string
		phase     int
	}{{"out", c.IngressPhase}, {"in", c.EgressPhase}} {
		if links[link.direction] != "" || (link.direction == "out" && isDraining(d)) || (link.direction == "in" && d.Topic.Enabled) {
			continue
		}
		made, err := a.createInternal("router.config.autoLink", "queue/"+broker+"/"+name+"/"+link.direction, amqp.Map{
			{Key: "address", Value: name}, {Key: "direction", Value: link.direction},
			{Key: "phase", Value: int32(link.phase)}, {Key: "containerId", Value: broker},
		})
		if err != nil {
			a.deleteWaypoint(broker, name)
			return err
		}
		links[link.direction] = made
	}
	if isDraining(d) {
		a.cleanUpAfterDrain(broker, name)
	}
	return nil
}

// deleteWaypoint undoes addWaypoint. Messages in flight to the queue still arrive.
func (a *Agent) deleteWaypoint(broker, name string) {
	a.directory.AdvertiseQueue(broker, name, 0)
	a.advertiseTopic(broker, name, queuelink.Topic, false)
	a.deleteAutoLinks(broker, name)
}

// advertiseQueue enters a queue or topic in the directory, by which clients of every router reach it, as live, draining or standby.
// It withdraws one that is not a waypoint or whose role serves no clients.
func (a *Agent) advertiseQueue(broker string, d *queue.Definition) {
	var kind queuelink.Kind
	switch {
	case !d.Waypoint:
	case d.Role.Elsewhere():
		kind = queuelink.Standby
	case d.Role != queue.Live:
	case isDraining(d):
		kind = queuelink.Draining
	default:
		kind = queuelink.Live
	}
	if d.Topic.Enabled && kind != 0 {
		a.advertiseTopic(broker, d.Name, queuelink.Topic, true)
	}
	a.directory.AdvertiseQueue(broker, d.Name, kind)
	if d.Topic.Enabled && kind == 0 {
		a.advertiseTopic(broker, d.Name, queuelink.Topic, false)
	}
}

// syncWaypoint updates a queue's waypoint and directory record to match its definition. It logs a failure.
func (a *Agent) syncWaypoint(broker string, d *queue.Definition) {
	if !servesAddress(d) {
		a.advertiseQueue(broker, d)
		a.deleteAutoLinks(broker, d.Name)
	} else if err := a.addWaypoint(broker, d); err != nil {
		a.errorf("Cannot create the waypoint of queue %s/%s: %s", broker, d.Name, oneLine(err))
	}
}

// followBroker makes the waypoint and directory record of a queue match what its broker has now, and reports whether the queue
// exists. It is for use after a request to the broker that may have failed, with or without taking effect.
func (a *Agent) followBroker(broker, name string) (exists bool) {
	b := a.server.Broker(broker)
	if b.Where() != nil { // the leadership was lost meanwhile, and BrokerFollows takes over
		return true
	}
	q, exists := b.Queue(name)
	if exists {
		a.syncWaypoint(broker, &q.Definition)
	} else {
		a.deleteWaypoint(broker, name)
	}
	return exists
}

// deleteAutoLinks deletes a broker's autoLinks for the named queue. If no other broker shares the waypoint, it also deletes the
// waypoint and the address object created for it.
func (a *Agent) deleteAutoLinks(broker, name string) {
	w := a.waypoints[name]
	if w == nil {
		return
	}
	for _, identity := range w.autoLinks[broker] {
		a.deleteInternal("router.config.autoLink", identity)
	}
	delete(w.autoLinks, broker)
	if len(w.autoLinks) > 0 {
		return
	}
	if w.address != "" {
		a.deleteInternal("router.config.address", w.address)
	}
	delete(a.waypoints, name)
}

// isDraining reports whether a queue still delivers to its consumers, takes no new messages from its address, and will be deleted
// once it is empty.
func isDraining(d *queue.Definition) bool { return d.Waypoint && d.Lifetime == queue.WithoutMessages }

// drainQueue stops routing messages to a queue, marks it for deletion once it is empty, and starts cleanUpAfterDrain. After an
// error, messages are routed to the queue again.
func (a *Agent) drainQueue(q *queueRow) error {
	d := q.Definition
	d.Lifetime = queue.WithoutMessages
	a.advertiseQueue(q.broker, &d)
	if w := a.waypoints[d.Name]; w != nil && w.autoLinks[q.broker]["out"] != "" {
		a.deleteInternal("router.config.autoLink", w.autoLinks[q.broker]["out"])
		delete(w.autoLinks[q.broker], "out")
	}
	if err := a.server.Broker(q.broker).Update(d); err != nil {
		a.followBroker(q.broker, d.Name)
		return internalError("%s", oneLine(err))
	}
	a.cleanUpAfterDrain(q.broker, d.Name)
	return nil
}

// cleanUpAfterDrain starts a goroutine that waits until a draining queue is deleted. It then deletes the waypoint, and also the
// broker if that was waiting for its queues to drain. It does nothing if such a goroutine is already running.
func (a *Agent) cleanUpAfterDrain(broker, name string) {
	gone := a.server.Broker(broker).Gone(name)
	if a.awaitedDrains[gone] {
		return
	}
	a.awaitedDrains[gone] = true
	a.goroutines.Go(func() {
		select {
		case <-a.stop:
			return
		case <-gone:
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.awaitedDrains, gone)
		b := a.server.Broker(broker)
		if b == nil {
			return
		}
		if _, again := b.Queue(name); !again {
			a.deleteWaypoint(broker, name)
			a.infof("The queue %s/%s has drained and was deleted", broker, name)
		}
		if a.drainingBrokers[broker] && !a.hasDrainingQueues(broker) {
			delete(a.drainingBrokers, broker)
			if err := a.removeEntity(a.entities.byIdentity["broker/"+broker]); err != nil {
				a.errorf("Cannot delete the broker %s: %s", broker, oneLine(err))
			}
		}
	})
}

// restoreWaypoints creates the replication link routes of the named broker, and syncs the waypoints of its queues. It logs
// failures.
func (a *Agent) restoreWaypoints(name string) {
	if err := a.routeReplication(name); err != nil {
		a.errorf("Cannot create the link routes for replication on broker %s: %s", name, oneLine(err))
	}
	for _, q := range a.server.Broker(name).Queues() {
		if q.Definition.Waypoint {
			a.syncWaypoint(name, &q.Definition)
		}
	}
}

// hasDrainingQueues reports whether a broker has queues that will be deleted once they are empty.
func (a *Agent) hasDrainingQueues(name string) bool {
	return slices.ContainsFunc(a.server.Broker(name).Queues(), func(q broker.QueueInfo) bool { return isDraining(&q.Definition) })
}
