package router

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
)

// A browser holds the state of a link that reads a queue without consuming, at the client's router
// or at a relay. The client interprets a completed drain as the end of the queue. The drain
// therefore waits for every shard, and a new broker link continues after the messages that the
// client has received (QUEUE 3.17).
type browser struct {
	places   queuelink.Places // the position reached in each shard; guarded by the client's connection
	deadline *Timer           // runs while a shard is missing; owned by the core
}

// withPlaces adds a browser's positions in the queue to the properties of its next broker link.
func (qb *queueBinding) withPlaces(properties amqp.Raw) amqp.Raw {
	if qb.browser == nil || qb.External {
		return properties
	}
	defer qb.client.conn.lock().unlock()
	return qb.browser.places.AddTo(properties)
}

// lacksShard reports whether the client is browsing a queue, and cannot see all of it because one
// of the queue's brokers has no attached link.
func (qb *queueBinding) lacksShard() bool {
	return qb.browser != nil && (len(qb.links) == 0 || (qb.Kind != bindstate.Relay && qb.awaitsHost()))
}

// limitBrowserWait detaches a browser that waits in a drain when a shard has been missing for too
// long.
func (qb *queueBinding) limitBrowserWait() {
	switch w, waits := qb.browser, qb.lacksShard() && !qb.isClosed(); {
	case w == nil:
	case !waits && w.deadline != nil:
		w.deadline.Stop()
		w.deadline = nil
	case waits && w.deadline == nil:
		w.deadline = qb.core.after(timing.BrowsePatience, func() {
			w.deadline = nil
			if !qb.isClosed() && qb.isDraining() {
				qb.fail(&amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
					"the browse is incomplete: a broker of the queue %q has been unavailable for %v", qb.name, timing.BrowsePatience)})
			}
			qb.limitBrowserWait()
		})
	}
}

func (qb *queueBinding) isDraining() bool {
	defer qb.client.conn.lock().unlock()
	return qb.client.amqp.Drain && !qb.client.out.drainAnswered
}

// endBrowsing stops treating the link as a browser, because its name has turned out to be a topic.
// A JMS subscriber requests the distribution mode "copy", as a browser does.
func (qb *queueBinding) endBrowsing() {
	if qb.browser == nil {
		return
	}
	if qb.browser.deadline != nil {
		qb.browser.deadline.Stop()
	}
	defer qb.client.conn.lock().unlock()
	qb.browser = nil
	qb.client.queueEnd.browser = nil
}
