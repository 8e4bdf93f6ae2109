package management

import (
	"time"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// This file keeps the lists of this router's brokers in the queue directory up to date (QUEUE 2.2).

// queueDirectory is the optional part of a [Core] that tells the network of this router's queues. [router.Router] documents the methods.
type queueDirectory interface {
	DescribeBroker(broker string, h directory.Header, states bool)
	RemoveBroker(broker string)
	ListName(broker string, key directory.Key, e *directory.Entry)
	KeepNames(broker string, keys map[directory.Key]bool)
	HoldRemovals() (release func())
	StandingOf(broker string, key directory.Key) directory.Standing
	Shadowing(broker string) []directory.Key
	AddReceipts(broker string, keys []directory.Key)
	HasNeighbours() bool
	NeedsWaypoint(name string) bool
	RequestWaypointsUnder(router.AddressConfig) map[string][]string
	PrepareNextHops(bindings []router.Binding) (reached func() bool, release func())
	ConfirmNames(broker string, limit time.Duration) <-chan directory.Confirmation

	KnownBrokers() []directory.Broker
	ForgetBroker(directory.ID) error
	NameConflicts() []directory.Conflict
	BrokerOf(name string) string
	PrimaryWithout(broker, subscription string) queuelink.Host
	BypassedWithout(broker, subscription string) queuelink.Host
	NameStatus(name string) (noun string, blocked *router.Blocked)
	ConflictWith(broker string, key directory.Key, e directory.Entry) *directory.Conflict
}

// noDirectory is the queueDirectory for a Core that has none. Clients then reach queues through their waypoints.
type noDirectory struct{}

func (noDirectory) DescribeBroker(string, directory.Header, bool)                    {}
func (noDirectory) RemoveBroker(string)                                              {}
func (noDirectory) ListName(string, directory.Key, *directory.Entry)                 {}
func (noDirectory) KeepNames(string, map[directory.Key]bool)                         {}
func (noDirectory) HoldRemovals() func()                                             { return func() {} }
func (noDirectory) StandingOf(string, directory.Key) (none directory.Standing)       { return none }
func (noDirectory) Shadowing(string) []directory.Key                                 { return nil }
func (noDirectory) AddReceipts(string, []directory.Key)                              {}
func (noDirectory) NeedsWaypoint(string) bool                                        { return true }
func (noDirectory) BrokerOf(string) string                                           { return "" }
func (noDirectory) PrimaryWithout(string, string) queuelink.Host                     { return "" }
func (noDirectory) BypassedWithout(string, string) queuelink.Host                    { return "" }
func (noDirectory) HasNeighbours() bool                                              { return false }
func (noDirectory) ConfirmNames(string, time.Duration) <-chan directory.Confirmation { return nil }
func (noDirectory) KnownBrokers() []directory.Broker                                 { return nil }
func (noDirectory) ForgetBroker(directory.ID) error                                  { return directory.ErrUnknown }
func (noDirectory) NameConflicts() []directory.Conflict                              { return nil }
func (noDirectory) NameStatus(string) (string, *router.Blocked)                      { return "", nil }
func (noDirectory) ConflictWith(string, directory.Key, directory.Entry) *directory.Conflict {
	return nil
}

func (noDirectory) RequestWaypointsUnder(router.AddressConfig) map[string][]string { return nil }

func (noDirectory) PrepareNextHops([]router.Binding) (func() bool, func()) {
	return func() bool { return true }, func() {}
}

// A brokerList is the agent's record of one broker's list.
type brokerList struct {
	opened       *broker.Broker         // the instance whose queues were restored; a cluster's leader has a new one for each term
	fromTemplate map[directory.Key]bool // the listed templates, and their queues that are listed by name
	outdated     bool                   // its header or templates may have changed
	followed     followedStore          // while it is a cluster's follower
}

func (a *Agent) listOf(broker string) *brokerList {
	l := a.lists[broker]
	if l == nil {
		l = &brokerList{fromTemplate: map[directory.Key]bool{}}
		a.lists[broker] = l
	}
	return l
}

func nameKey(name string) directory.Key { return directory.Key{Name: address.Plain(name)} }

func templateKey(e *config.Entity) directory.Key {
	return directory.Key{Name: queuelink.TemplatePrefix(e.Str("prefix")), Template: true}
}

// entryOf returns what a definition says for the directory.
func entryOf(d *queue.Definition) directory.Entry {
	e := directory.Entry{Topic: d.Topic.Enabled, Durable: d.Durable, Exclusive: d.SingleActiveConsumer}
	if d.Role.Elsewhere() {
		e.Role = directory.Standby
	} else if isDraining(d) {
		e.Role = directory.Draining
	}
	return e
}

// advertiseQueue enters a queue or topic in the directory, by which clients of every router reach it. It withdraws one that needs no entry.
func (a *Agent) advertiseQueue(name string, d *queue.Definition) {
	key, listing := nameKey(d.Name), a.server.Broker(name).ListingOf(d.Name)
	if !(d.Waypoint || listing.ByName) || listing.Orphaned || (d.Role != queue.Live && !d.Role.Elsewhere()) {
		a.withdrawName(name, key)
		return
	}
	if d.Waypoint {
		delete(a.listOf(name).fromTemplate, key)
	} else {
		a.listOf(name).fromTemplate[key] = true
	}
	e := entryOf(d)
	e.Since, e.Use, e.Lineage, e.OfTemplate = listing.Since, listing.Use, listing.Lineage, !d.Waypoint
	a.listName(name, key, &e)
}

// listName enters a name in the directory. If a replica at another site was promoted in its place, the broker hands it over.
func (a *Agent) listName(broker string, key directory.Key, e *directory.Entry) {
	a.noteLostLeadership(broker)
	a.directory.ListName(broker, key, e)
	if e.Queue == 0 {
		return
	}
	if s := a.directory.StandingOf(broker, key); s.Replaced {
		a.server.Broker(broker).Demote(key, s.Epoch)
	}
}

func (a *Agent) withdrawName(broker string, key directory.Key) {
	a.noteLostLeadership(broker)
	delete(a.listOf(broker).fromTemplate, key)
	a.directory.ListName(broker, key, nil)
}

// noteLostLeadership stops stating the list of a cluster that this router has led. A member without the queues must not change it.
func (a *Agent) noteLostLeadership(broker string) {
	if l := a.listOf(broker); l.opened != nil && l.opened != a.server.Broker(broker) {
		l.opened, l.outdated = nil, true
		a.describeBroker(broker)
	}
}

// updateLists applies the changes to templates and replication since its last call. Those of one request or reload thus take one step.
func (a *Agent) updateLists() {
	if a.reloading {
		return
	}
	a.deleteUnusedTemplateRoutes()
	for name, l := range a.lists {
		b := a.server.Broker(name)
		if !l.outdated || b == nil || (b.Where() == nil && b != l.opened) { // BrokerOpened follows
			continue
		}
		l.outdated = false
		a.updateList(name, b, l)
	}
}

func (a *Agent) updateList(name string, b *broker.Broker, l *brokerList) {
	if err := a.reconfigureBroker(name); err != nil {
		a.errorf("Cannot apply the templates of broker %s: %s", name, oneLine(err))
		return
	}
	var templates map[directory.Key]directory.Entry
	var byName []queue.Definition
	var shadowing []directory.Key
	if a.server.Broker(name) == b { // otherwise b may lack the templates
		shadowing = a.directory.Shadowing(name) // first, so that the review covers them
		templates, byName = b.ReviewTemplates()
	}
	if a.noteLostLeadership(name); l.opened == nil {
		templates, byName = a.configuredTemplates(name), nil
	}
	was := l.fromTemplate
	l.fromTemplate = map[directory.Key]bool{}
	for i := range byName {
		a.advertiseQueue(name, &byName[i])
	}
	for key, e := range templates {
		l.fromTemplate[key] = true
		a.listName(name, key, &e)
	}
	for key := range was {
		if !l.fromTemplate[key] {
			a.withdrawName(name, key)
		}
	}
	if len(shadowing) > 0 && len(templates) > 0 {
		a.directory.AddReceipts(name, shadowing)
	}
	a.describeBroker(name)
}

// configuredTemplates returns the entries for the listed templates of a broker, as far as their sections give them.
func (a *Agent) configuredTemplates(broker string) map[directory.Key]directory.Entry {
	entries := map[directory.Key]directory.Entry{}
	for e := range a.entities.list.All() {
		if c := e.config; c.IsTemplate() && c.Bool("linkRoute") && c.Str("broker") == broker {
			entries[templateKey(c)] = directory.Entry{Topic: c.Type.Name == "topicTemplate"}
		}
	}
	return entries
}

// describeBroker gives the directory the header of a broker's list. Of a cluster, only the leader states the list.
func (a *Agent) describeBroker(name string) {
	var h directory.Header
	opened := a.listOf(name).opened
	if opened != nil {
		h = opened.ListHeader()
	}
	h.ID = directory.BrokerID(queuelink.NewHost(a.routerID, name), h.Store)
	h.Dispensable = h.Store == "" && !a.startupConfig.Router().IsGiven("id") // it returns under another name
	if m := a.server.Cluster(name); m != nil {
		s := m.Status()
		h.ID, h.Term, h.Dispensable = "", s.Term, false
		if s.Cluster != "" {
			h.ID = directory.ClusterID(s.Cluster)
		}
	}
	a.directory.DescribeBroker(name, h, opened != nil && h.ID != "")
}

// StandingChanged notifies the agent that another broker's list has changed the standing of a name. It does not block.
func (a *Agent) StandingChanged(name string, key directory.Key) {
	if key.Template {
		a.QueueMoved(name, broker.AnchorName(key.Name))
	} else {
		a.QueueMoved(name, key.Name)
	}
}
