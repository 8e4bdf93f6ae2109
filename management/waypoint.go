package management

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// queueDirectory is the part of a [Core] that tells the network of this router's queues.
type queueDirectory interface {
	AdvertiseQueue(broker, name string, kind queuelink.Kind)
	AdvertiseTemplate(broker, prefix string, has bool)
}

// noDirectory stands in for a Core that has none. Its clients reach queues through their waypoints.
type noDirectory struct{}

func (noDirectory) AdvertiseQueue(string, string, queuelink.Kind) {}
func (noDirectory) AdvertiseTemplate(string, string, bool)        {}

// A waypoint is an address whose messages go by way of queues of its name, of one broker or several.
type waypoint struct {
	address   string                       // identity of its address configuration; "" when there was one that makes it a waypoint
	autoLinks map[string]map[string]string // identities, by broker and direction
}

// addWaypoint has the router send what comes to the address of a queue's name to the queue, and take from there what goes to
// receivers. The address and both autolinks are like those that a request would make. Where an address section says already
// which phases there are, it stands. A queue that drains gets nothing more.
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
	a.advertise(broker, d) // before the autolinks, so that no router sends a client to the waypoint
	c, found := a.core.AddressConfigOf(name)
	if !found || c.IngressPhase == c.EgressPhase {
		c.IngressPhase, c.EgressPhase = 0, 1
		made, err := a.makeOwn("router.config.address", "queue/"+name, amqp.Map{{Key: "pattern", Value: address.Trim(name)}, {Key: "waypoint", Value: true}})
		if err != nil {
			a.dropWaypoint(broker, name)
			return err
		}
		w.address = made
	}
	for _, link := range []struct {
		direction string
		phase     int
	}{{"out", c.IngressPhase}, {"in", c.EgressPhase}} {
		if links[link.direction] != "" || link.direction == "out" && drains(d) {
			continue
		}
		made, err := a.makeOwn("router.config.autoLink", queuelink.AutoLinkPrefix(broker)+name+"/"+link.direction, amqp.Map{
			{Key: "address", Value: name}, {Key: "direction", Value: link.direction},
			{Key: "phase", Value: int32(link.phase)}, {Key: "containerId", Value: broker},
		})
		if err != nil {
			a.dropWaypoint(broker, name)
			return err
		}
		links[link.direction] = made
	}
	if drains(d) {
		a.awaitEnd(broker, name)
	}
	return nil
}

// dropWaypoint takes away what addWaypoint has made. Messages on their way to the queue still get there.
func (a *Agent) dropWaypoint(broker, name string) {
	a.directory.AdvertiseQueue(broker, name, 0)
	a.dropAutoLinks(broker, name)
}

// advertise enters a queue in the directory, by which clients of every router reach it.
func (a *Agent) advertise(broker string, d *queue.Definition) {
	var kind queuelink.Kind
	switch {
	case !d.Waypoint:
	case d.Role.Elsewhere():
		kind = queuelink.Standby
	case d.Role != queue.Live:
	case drains(d):
		kind = queuelink.Draining
	default:
		kind = queuelink.Live
	}
	a.directory.AdvertiseQueue(broker, d.Name, kind)
}

// followQueue gives a queue its waypoint and its directory record, as far as its definition calls for them.
func (a *Agent) followQueue(broker string, d *queue.Definition) {
	if !serves(d) {
		a.advertise(broker, d)
		a.dropAutoLinks(broker, d.Name)
	} else if err := a.addWaypoint(broker, d); err != nil {
		a.errorf("The queue %s/%s has no address: %s", broker, d.Name, oneLine(err))
	}
}

func (a *Agent) dropAutoLinks(broker, name string) {
	w := a.waypoints[name]
	if w == nil {
		return
	}
	for _, identity := range w.autoLinks[broker] {
		a.deleteOwn("router.config.autoLink", identity)
	}
	delete(w.autoLinks, broker)
	if len(w.autoLinks) > 0 {
		return
	}
	if w.address != "" {
		a.deleteOwn("router.config.address", w.address)
	}
	delete(a.waypoints, name)
}

// drains reports whether a queue gives what it has to the receivers of its address, takes nothing more from there, and goes
// when it is empty.
func drains(d *queue.Definition) bool { return d.Waypoint && d.Lifetime == queue.WithoutMessages }

// drainQueue has a queue with messages go when they have gone.
func (a *Agent) drainQueue(q *queueRow) error {
	d := q.Definition
	d.Lifetime = queue.WithoutMessages
	a.advertise(q.broker, &d)
	if w := a.waypoints[d.Name]; w != nil && w.autoLinks[q.broker]["out"] != "" {
		a.deleteOwn("router.config.autoLink", w.autoLinks[q.broker]["out"])
		delete(w.autoLinks[q.broker], "out")
	}
	if err := a.server.Broker(q.broker).Update(d); err != nil {
		return internalError("%s", oneLine(err))
	}
	a.awaitEnd(q.broker, d.Name)
	return nil
}

// awaitEnd takes the address of a queue away when the queue has gone.
func (a *Agent) awaitEnd(broker, name string) {
	gone := a.server.Broker(broker).Gone(name)
	a.done.Go(func() {
		select {
		case <-a.stop:
			return
		case <-gone:
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		b := a.server.Broker(broker)
		if b == nil {
			return
		}
		if _, again := b.Queue(name); !again {
			a.dropWaypoint(broker, name)
			a.infof("The queue %s/%s is empty and has gone", broker, name)
		}
		if a.leaving[broker] && !a.drainsAny(broker) {
			delete(a.leaving, broker)
			if err := a.remove(a.entities.byIdentity["broker/"+broker]); err != nil {
				a.errorf("The broker %s stays: %s", broker, oneLine(err))
			}
		}
	})
}

// makeOwn makes an object of the core as a request would, and returns its identity.
func (a *Agent) makeOwn(typeName, name string, body amqp.Map) (identity string, err error) {
	made := a.runOwn(a.kindOf(typeName), opCreate, amqp.Map{{Key: "name", Value: name}}, body)
	if made.Status != StatusCreated {
		return "", &Error{made.Status, made.Description}
	}
	v, _ := made.Body.(amqp.Map).Get("identity")
	return scalarText(v), nil
}

func (a *Agent) deleteOwn(typeName, identity string) {
	a.runOwn(a.kindOf(typeName), opDelete, amqp.Map{{Key: "identity", Value: identity}}, nil)
}
