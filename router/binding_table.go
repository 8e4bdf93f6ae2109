package router

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A bindingTable indexes the clients' links to queues and topics by name, so that a change in the
// brokers that host a name reaches the affected links. The core owns it.
type bindingTable struct {
	core        *core
	byName      map[string]map[*queueBinding]struct{}
	graces      map[*brokerLink]*Timer   // the timers that keep a lost consumer's relayed link open for it to resume
	created     map[string]*queueBinding // the temporary nodes that links at this router keep in existence
	leavers     leavingConsumers
	lines       senderLines
	nextDropLog int64 // the earliest time for the next warning of dropped messages, on the router's clock
	creators    creatorWait
	abandoned   uint64 // counts the attaches for durable subscriptions that were abandoned without an answer
}

func newBindingTable(co *core) bindingTable {
	return bindingTable{core: co, lines: senderLines{}, byName: map[string]map[*queueBinding]struct{}{}, graces: map[*brokerLink]*Timer{},
		created: map[string]*queueBinding{}, leavers: leavingConsumers{}}
}

// reconcileNames updates the given bindings, and those of each name, to match the brokers that now
// host their queues. It also binds the links that attached before a name was known as a queue.
// After about linksPerStep steps it posts the rest as a new event, so that it does not block the
// core.
func (t *bindingTable) reconcileNames(names []string, bindings ...*queueBinding) {
	for work := 0; len(names)+len(bindings) > 0; work++ {
		switch {
		case work >= linksPerStep:
			t.core.postCall(func(*core) { t.reconcileNames(names, bindings...) })
			return
		case len(bindings) > 0:
			bindings[0].searchStale = true
			bindings[0].reconcile()
			bindings = bindings[1:]
		default:
			bindings = slices.Collect(maps.Keys(t.byName[names[0]]))
			work += t.adoptLinks(names[0])
			names = names[1:]
		}
	}
}

// adoptLinks binds the links that attached to a name before it was known as a queue, and returns
// their number.
func (t *bindingTable) adoptLinks(name string) (count int) {
	q := t.core.catalog.Lookup(name)
	if q == nil && !t.core.catalog.IsExternal(name) {
		return 0
	}
	var links []*link
	for phase := byte('0'); phase <= '9'; phase++ {
		if a := t.core.table[address.MobileKey(phase, name)]; a != nil {
			for in := range a.ins {
				links = append(links, &in.link)
			}
			for _, out := range a.outs.appendTo(nil) {
				links = append(links, &out.link)
			}
		}
	}
	if q != nil && q.IsTopic() {
		t.core.reportBypass(name, links)
	}
	for _, l := range links {
		denied := l.lacksGuarded && t.core.catalog.IsGuardedBeyond(catalogConn{l.conn}, name) // reconcile detaches it
		needsBinding := (l.adoptable || denied) && !l.hasBinding()
		if !needsBinding || (q == nil && t.core.catalog.Serving(name, l.in != nil) == nil) {
			continue
		}
		count++
		qb := t.core.newBinding(l.plainKind(), l, address.NameOf(name))
		l.binding = qb
		if l.out != nil && l.out.requestedSource != nil {
			qb.requested = l.out.requestedSource
			if _, _, noLocal, others := queuelink.TopicFilters(qb.requested.Filter); q != nil && (others || (noLocal && !q.IsTopic())) {
				qb.fail(&amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
					"%q has become a queue, which cannot apply this link's filter: only a selector is supported", name)})
				continue
			}
		}
		qb.reconcile()
	}
	return count
}

// noteFailedAttach counts an attach for a durable subscription that has ended with err, if it may
// still reach its broker. err may be nil.
func (t *bindingTable) noteFailedAttach(err *amqp.Error) {
	if queuelink.IsLoss(err) || (queuelink.IsOutage(err) && !queuelink.IsInUse(err) && !queuelink.IsOvertaken(err)) {
		t.abandoned++
	}
}
