package router

import (
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// A stray is a link that was attached to an ordinary address because no link route was known then,
// and that nobody is at the other side of: the broker was away, or its router. When a link route
// covers the address it would wait for ever, while those who attach now are served. So it is
// detached, with an error by which its client knows to attach again (RT L37).

var errStray = &amqp.Error{Condition: amqp.ErrCondDetachForced, Description: "A link route leads to the address now: attach again"}

// strayAfter is how long a link route has been there, or the last consumer been gone, before strays
// are looked for: much of it comes at once when a router or a broker returns.
const strayAfter = time.Second

// strays are the addresses to look at. The core owns it.
type strays struct {
	all   bool // a link route has come into reach
	some  map[*entry]struct{}
	timer *Timer // nil when there is nothing to look at
}

// routeAppeared notes that a link route leads somewhere that led nowhere.
func (r *core) routeAppeared() {
	r.strays.all = true
	r.seekStrays()
}

// consumersGone notes that an address with senders has nobody any more who takes their messages.
func (r *core) consumersGone(a *entry) {
	if r.routing == nil || len(a.ins) == 0 || a.key.Class() != address.Mobile {
		return
	}
	if r.strays.some == nil {
		r.strays.some = make(map[*entry]struct{})
	}
	r.strays.some[a] = struct{}{}
	r.seekStrays()
}

func (r *core) seekStrays() {
	if r.routing != nil && r.strays.timer == nil {
		r.strays.timer = (&Core{r}).After(strayAfter, r.detachStrays)
	}
}

func (r *core) detachStrays() {
	look := r.strays
	r.strays = strays{}
	if look.all {
		r.detachStraysOf(slices.Collect(maps.Values(r.table)), nil)
	} else {
		r.detachStraysOf(slices.Collect(maps.Keys(look.some)), nil)
	}
}

// straysAtOnce is how many links or addresses are seen to before others have the core: there may be a
// hundred thousand.
const straysAtOnce = 200

// detachStraysOf detaches the strays of some addresses. links are those of the first that are left, nil
// when it was not looked at.
func (r *core) detachStraysOf(list []*entry, links []*link) {
	for range straysAtOnce {
		if len(list) == 0 {
			return
		}
		if a := list[0]; !r.hasStrays(a) {
			links = nil
		} else {
			if links == nil {
				links = a.links()
			}
			r.detachStray(links[0])
			links = links[1:]
		}
		if len(links) == 0 {
			list, links = list[1:], nil
		}
	}
	r.post(event{kind: eventCall, call: func(r *core) { r.detachStraysOf(list, links) }})
}

// hasStrays reports whether an address has senders that nobody receives from, or receivers that nobody
// sends to, and links like them are routed now.
func (r *core) hasStrays(a *entry) bool {
	if a.key.Class() != address.Mobile || a.exchange != nil {
		return false
	}
	text := a.key.Text()
	switch {
	case strings.HasPrefix(text, address.Temporary):
		return false
	case len(a.ins) > 0:
		return !a.deliverable() && r.served(true, text)
	}
	return a.outs.len() > 0 && r.served(false, text)
}

// served reports whether a link to an address would be routed to somebody now.
func (r *core) served(sends bool, text string) bool {
	_, now := r.routing.Serves(sends, text, r.reachableRouter)
	return now
}

// links returns the senders of an address, its receivers if there are none.
func (a *entry) links() []*link {
	list := make([]*link, 0, max(len(a.ins), a.outs.len()))
	for in := range a.ins {
		list = append(list, &in.link)
	}
	if len(list) == 0 {
		for _, out := range a.outs.appendTo(nil) {
			list = append(list, &out.link)
		}
	}
	return list
}

// detachStray detaches a link, unless the router attached it itself.
func (r *core) detachStray(l *link) {
	b := r.newBatch()
	s := l.conn.lock()
	stray := !r.movesToQueue(l) && l.own == nil && !l.closed && !s.dead && (l.in != nil || !l.fallback && l.counts.Deliveries == 0)
	if stray {
		if l.in != nil {
			l.l.TellAnswer = true // what the reader has of a message in progress is its own: it ends that then
		} else {
			s.closeOut(l.out, b)
		}
		l.l.Detach(true, errStray)
	}
	s.unlock()
	if stray {
		r.unbind(l, "Link detached", errStray)
		r.touch(l.conn)
	}
	b.run()
	b.done()
}

// movesToQueue reports whether a link waits at an address that has a queue, to which this router or its edge router is
// about to move it.
func (r *core) movesToQueue(l *link) bool {
	var a *entry
	if l.in != nil {
		a = l.in.addr.Load()
	} else {
		a = l.out.addr
	}
	return a != nil && (l.adoptable || l.conn.told.records != nil) && r.queues.onlyTemplateRoute(l.in != nil, a.key.Text())
}
