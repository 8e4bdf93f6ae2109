package router

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
)

// A browser takes a completed drain for the end of its queue. Its drain therefore waits for every shard, and its next broker link
// continues behind the messages that it has had (QUEUE 3.17).

// A browser is the state of such a link, also at a relay.
type browser struct {
	places   queuelink.Places // guarded by the client's connection
	deadline *Timer           // runs while a shard is missing; owned by the core
}

// withPlaces adds a browser's places to the properties of its next broker link.
func (b *queueBinding) withPlaces(properties amqp.Raw) amqp.Raw {
	if b.browser == nil || b.External {
		return properties
	}
	defer b.client.conn.lock().unlock()
	return b.browser.places.AddTo(properties)
}

// lacksShard reports whether b is a browser that cannot see its whole queue.
func (b *queueBinding) lacksShard() bool {
	return b.browser != nil && (len(b.links) == 0 || (b.Kind != bindstate.Relay && b.awaitsHost()))
}

// limitBrowserWait detaches a browser that waits in a drain when a shard has been missing for too long.
func (b *queueBinding) limitBrowserWait() {
	switch w, waits := b.browser, b.lacksShard() && !b.isClosed(); {
	case w == nil:
	case !waits && w.deadline != nil:
		w.deadline.Stop()
		w.deadline = nil
	case waits && w.deadline == nil:
		w.deadline = b.r.after(timing.SendPatience, func() {
			w.deadline = nil
			if !b.isClosed() && b.isDraining() {
				b.fail(&amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
					"the browse is incomplete: a broker of the queue %q has been unavailable for %v", b.name, timing.SendPatience)})
			}
			b.limitBrowserWait()
		})
	}
}

func (b *queueBinding) isDraining() bool {
	defer b.client.conn.lock().unlock()
	return b.client.l.Drain && !b.client.out.drainAnswered
}

// endBrowsing makes a link an ordinary one, because its name has turned out to be a topic. A JMS subscriber asks for copies too.
func (b *queueBinding) endBrowsing() {
	if b.browser == nil {
		return
	}
	if b.browser.deadline != nil {
		b.browser.deadline.Stop()
	}
	defer b.client.conn.lock().unlock()
	b.browser, b.client.direct.browser = nil, nil
}
