package router

import (
	"maps"
	"reflect"
	"slices"

	"qdrouter/address"
	"qdrouter/internal/base/ordered"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// hostedBrokers holds what this router's own brokers tell the network (QUEUE 2.2).
type hostedBrokers struct {
	hosted    map[string]*hostedBroker          // by name
	standings map[hostedName]directory.Standing // those that are not zero
	holds     int                               // see HoldRemovals
}

type hostedName struct {
	broker string
	key    directory.Key
}

// A hostedBroker is the names of one of this router's brokers. The network learns of them once it has a header.
type hostedBroker struct {
	directory.Header
	broker    string // its name
	described bool
	states    bool // it states its list; a cluster's follower only advertises records
	names     map[directory.Key]directory.Entry
	sorted    ordered.Set[ordered.Pair]                // the names that are not templates, by address.SortKey
	removals  map[directory.Key]struct{}               // the names that stay until the last hold ends
	claims    map[directory.Key]struct{}               // the names that have a record of their claim
	deleted   map[directory.Key]directory.WaypointRows // see DeleteWaypointRow
	announced queuelink.Record
	wait      *replicaWait // nil = none

	olderMembers []string // see SetOlderMembers
}

func (d *queueDirectory) hostedBroker(name string) *hostedBroker {
	b := d.hosted[name]
	if b == nil {
		b = &hostedBroker{names: map[directory.Key]directory.Entry{}, removals: map[directory.Key]struct{}{}, claims: map[directory.Key]struct{}{}}
		b.deleted = map[directory.Key]directory.WaypointRows{}
		b.broker, b.Host = name, queuelink.NewHost(d.r.opts.ID, name)
		d.hosted[name] = b
	}
	return b
}

// DescribeBroker sets the header of one of this router's brokers, and advertises all its names in one step. With states false, the broker
// is a cluster's follower: it names the cluster's list, if h.ID is known, and leaves that to the leader. h.Host is filled in.
func (r *Router) DescribeBroker(broker string, h directory.Header, states bool) {
	r.callCore(func(r *core) { r.queues.describe(r.queues.hostedBroker(broker), h, states) })
}

func (d *queueDirectory) describe(b *hostedBroker, h directory.Header, states bool) {
	h.Host = b.Host
	if b.described && b.states == states && reflect.DeepEqual(h, b.Header) {
		return
	}
	d.change(func() {
		if b.states && (!states || h.ID != b.ID) {
			d.names.Release(b.ID)
		}
		if states {
			d.names.State(h, b.names)
		}
	})
	b.Header, b.states = h, states
	d.announceClaims(b)
	if !b.described {
		b.described = true
		for key, e := range b.names {
			d.replaceRecords(b.Host, key, nil, &e)
		}
		d.r.queueBindings.creators.restart()
	}
	d.announceHosted()
	d.updateInUse()
}

// announceHosted updates the records that name the lists of this router's brokers.
func (d *queueDirectory) announceHosted() {
	for _, b := range d.hosted {
		a := directory.Announcement{ID: b.ID}
		if b.states {
			a, _ = d.names.Announcement(b.ID)
		}
		b.announced = d.announce(b.announced, a, b.Host, recordOrigin{})
	}
}

// ListName enters a queue, topic or template of one of this router's brokers in the directory, or withdraws it if e is nil.
func (r *Router) ListName(broker string, key directory.Key, e *directory.Entry) {
	r.callCore(func(r *core) {
		if e != nil || r.queues.hosted[broker] != nil {
			r.queues.listNames(r.queues.hostedBroker(broker), map[directory.Key]*directory.Entry{key: e})
		}
	})
}

// KeepNames withdraws the names of one of this router's brokers that are not in keys.
func (r *Router) KeepNames(broker string, keys map[directory.Key]bool) {
	r.callCore(func(r *core) {
		b, gone := r.queues.hostedBroker(broker), map[directory.Key]*directory.Entry{}
		for key := range b.names {
			if !keys[key] {
				gone[key] = nil
			}
		}
		r.queues.listNames(b, gone)
	})
}

// listNames applies changes to a broker's names in one step. nil withdraws a name.
func (d *queueDirectory) listNames(b *hostedBroker, changes map[directory.Key]*directory.Entry) {
	d.scheduleReconcile() // first, so that the records of claims are sent with the others
	for key, e := range changes {
		delete(b.removals, key)
		var was *directory.Entry
		if old, listed := b.names[key]; listed {
			was = &old
		}
		switch {
		case e != nil:
			b.names[key] = *e
			if was == nil && !key.Template {
				b.sorted.Add(ordered.Pair{SortKey: address.SortKey(key.Name), Value: key.Name})
			}
		case d.holds > 0:
			b.removals[key] = struct{}{}
			delete(changes, key)
			continue
		default:
			delete(b.names, key)
			delete(b.deleted, key)
			if was != nil && !key.Template {
				b.sorted.Delete(address.SortKey(key.Name))
			}
		}
		standing := d.standings[hostedName{b.broker, key}]
		d.r.queueAutoLinks.Add(countAutoLinks(key, e, standing) - countAutoLinks(key, was, standing))
		if b.described {
			d.replaceRecords(b.Host, key, was, e)
		}
	}
	if b.states {
		d.change(func() { d.names.Change(b.ID, changes) })
	}
}

// replaceRecords changes the records of a local host from those of one entry to those of another. Either may be nil.
func (d *queueDirectory) replaceRecords(host queuelink.Host, key directory.Key, was, is *directory.Entry) {
	var next []queuelink.Record
	if is != nil {
		next = directory.Records(host, key, is)
	}
	for _, rec := range next {
		d.setOrigin(rec, recordOrigin{}, true)
	}
	if was == nil {
		return
	}
	for _, rec := range slices.Backward(directory.Records(host, key, was)) {
		d.setOrigin(rec, recordOrigin{}, slices.Contains(next, rec))
	}
}

// HoldRemovals delays the withdrawal of this router's names until release is called. A name that passes from one section to another
// during a reload is then never missing.
func (r *Router) HoldRemovals() (release func()) {
	r.callCore(func(r *core) { r.queues.holds++ })
	return func() {
		r.callCore(func(r *core) {
			d := &r.queues
			d.holds--
			for _, b := range d.hosted {
				gone := map[directory.Key]*directory.Entry{}
				for key := range b.removals {
					gone[key] = nil
				}
				d.listNames(b, gone)
			}
		})
	}
}

// RemoveBroker makes the network forget a broker that was removed from this router.
func (r *Router) RemoveBroker(broker string) {
	r.callCore(func(r *core) {
		d := &r.queues
		b := d.hostedBroker(broker)
		delete(d.hosted, broker)
		for key, e := range b.names {
			d.replaceRecords(b.Host, key, &e, nil)
			r.queueAutoLinks.Add(-countAutoLinks(key, &e, d.standings[hostedName{broker, key}]))
		}
		maps.DeleteFunc(d.standings, func(n hostedName, _ directory.Standing) bool { return n.broker == broker })
		for key := range b.claims {
			d.setOrigin(directory.ClaimRecord(b.Host, key), recordOrigin{}, false)
		}
		d.announce(b.announced, directory.Announcement{}, b.Host, recordOrigin{})
		if b.states {
			d.change(func() { d.names.Withdraw(b.ID) })
		}
	})
}

// BrokersLoaded reports that the brokers of the configuration have been described. The router forgets its other in-memory brokers, and
// warns about durable ones that it had before.
func (r *Router) BrokersLoaded() {
	r.callCore(func(r *core) {
		d := &r.queues
		d.change(d.names.Start)
		d.r.queueBindings.creators.restart() // the time for opening the stores does not count
		d.reconcile()
		for _, known := range d.names.Brokers() {
			owner, name := known.Host.Names()
			if b := d.hosted[name]; owner == r.opts.ID && known.Awaited > 0 && (b == nil || (b.states && b.ID != known.ID)) {
				r.logf("ROUTER_CORE", Warning, "The broker %q had another store, or is no longer configured. Clients of %d of its queues and topics wait for "+
					"it. Check dataDir, or if that store is gone permanently, run: %s", name, known.Awaited, ForgetCommand(known.Host))
			}
		}
	})
}

// AnnounceStop tells the network that this router's in-memory brokers are about to lose their contents, so that no client waits for one
// while another broker has its topic.
func (r *Router) AnnounceStop() {
	r.callCore(func(r *core) {
		d := &r.queues
		for _, b := range d.hosted {
			if h := b.Header; b.states && h.Store == "" {
				h.Dispensable = true
				d.describe(b, h, true)
			}
		}
		d.reconcile()
	})
}

// BrokerOf returns one of this router's brokers that has a name, or "".
func (r *Router) BrokerOf(name string) (broker string) {
	r.callCore(func(r *core) { broker = r.queues.brokerOf(name) })
	return broker
}

func (d *queueDirectory) brokerOf(name string) string {
	for broker, b := range d.hosted {
		if _, has := b.names[directory.Key{Name: name}]; has {
			return broker
		}
	}
	return ""
}

// StandingOf returns what other brokers' lists mean for a name of one of this router's brokers.
func (r *Router) StandingOf(broker string, key directory.Key) (s directory.Standing) {
	r.callCore(func(r *core) { s = r.queues.standings[hostedName{broker, key}] })
	return s
}

// Shadows is [directory.Directory.Shadows]. It does not wait for the core.
func (r *Router) Shadows(name, prefix string) bool {
	d := &r.core.queues
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.names.Shadows(name, prefix)
}

// Shadowing is [directory.Directory.Shadowing] for one of this router's brokers.
func (r *Router) Shadowing(broker string) (keys []directory.Key) {
	r.callCore(func(r *core) {
		if b := r.queues.hosted[broker]; b != nil && b.states {
			keys = r.queues.names.Shadowing(b.ID)
		}
	})
	return keys
}

// AddReceipts is [directory.Directory.AddReceipts] for one of this router's brokers.
func (r *Router) AddReceipts(broker string, keys []directory.Key) {
	r.callCore(func(r *core) {
		if b := r.queues.hosted[broker]; b != nil && b.states {
			r.queues.change(func() { r.queues.names.AddReceipts(b.ID, keys) })
		}
	})
}

// OwnEpoch is [directory.Directory.OwnEpoch]. It does not wait for the core.
func (r *Router) OwnEpoch(name string) uint32 {
	d := &r.core.queues
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.names.OwnEpoch(name)
}

func (d *queueDirectory) notifyStanding(broker string, key directory.Key) {
	if notify := d.r.opts.StandingChanged; notify != nil {
		notify(broker, key)
	}
}

// updateStandings updates the records of claims. It calls Options.StandingChanged for this router's names whose standing has changed,
// and for the names that may have begun or ceased to shadow what a template has created. A template without a name stands for all of those.
func (d *queueDirectory) updateStandings(c *directory.Changes) {
	for broker, b := range d.hosted {
		check := func(key directory.Key) {
			var s directory.Standing
			if b.states {
				s = d.names.StandingOf(b.ID, key)
			}
			name := hostedName{broker, key}
			if s == d.standings[name] {
				return
			}
			if e, listed := b.names[key]; listed {
				d.r.queueAutoLinks.Add(countAutoLinks(key, &e, s) - countAutoLinks(key, &e, d.standings[name]))
			}
			if d.standings[name] = s; s == (directory.Standing{}) {
				delete(d.standings, name)
			}
			d.notifyStanding(broker, key)
		}
		templates := c.Templates
		for name := range c.Names {
			templates = templates || (b.states && d.names.NeedsReceipt(b.ID, directory.Key{Name: name}))
			check(directory.Key{Name: name})
			d.announceClaim(b, directory.Key{Name: name})
			if b.states && d.names.MayShadow(name, b.ID) {
				d.notifyStanding(broker, directory.Key{Name: name})
			}
		}
		if b.states && templates {
			d.announceClaims(b)
			d.notifyStanding(broker, directory.Key{Template: true})
		}
		if !c.All {
			continue
		}
		if c.Templates {
			for key, e := range b.names {
				if e.Topic {
					check(key)
				}
			}
		}
		for key := range d.names.Contested() {
			check(key)
		}
		for name := range d.standings {
			if name.broker == broker {
				check(name.key)
			}
		}
	}
}

// AdvertiseQueue advertises a queue of one of this router's brokers to the network. kind is Live, Draining or Standby; 0 withdraws
// the queue. A broker that [Router.DescribeBroker] has not described counts as one in memory.
func (r *Router) AdvertiseQueue(broker, name string, kind queuelink.Kind) {
	role := map[queuelink.Kind]directory.Role{queuelink.Draining: directory.Draining, queuelink.Standby: directory.Standby}[kind]
	r.editName(broker, directory.Key{Name: address.Plain(name)}, func(e *directory.Entry, _ bool) bool {
		e.Role = role
		return kind != 0
	})
}

// AdvertiseTemplate advertises a queue template of one of this router's brokers if has is set, and withdraws it otherwise.
func (r *Router) AdvertiseTemplate(broker, prefix string, has bool) {
	r.editName(broker, directory.Key{Name: queuelink.TemplatePrefix(prefix), Template: true}, func(e *directory.Entry, _ bool) bool {
		e.Role = directory.Live
		return has
	})
}

// AdvertiseTopic announces, or with has false withdraws, that a name of one of this router's brokers is a topic; kind is Topic or
// TopicTemplate. The announcement must precede that of [Router.AdvertiseQueue] or [Router.AdvertiseTemplate], and outlast it.
func (r *Router) AdvertiseTopic(broker, name string, kind queuelink.Kind, has bool) {
	key, _ := directory.KeyOf(queuelink.Record{Kind: kind, Name: address.Plain(name)})
	r.editName(broker, key, func(e *directory.Entry, listed bool) bool {
		e.Topic = has
		return has || listed
	})
}

// editName has edit change a name's entry, which starts as a standby if it is not listed. The name is withdrawn unless edit returns true.
func (r *Router) editName(broker string, key directory.Key, edit func(e *directory.Entry, listed bool) (keep bool)) {
	r.callCore(func(r *core) {
		d := &r.queues
		b := d.hostedBroker(broker)
		if !b.described {
			d.describe(b, directory.Header{ID: directory.BrokerID(b.Host, "")}, true)
		}
		e, listed := b.names[key]
		if !listed {
			e.Role = directory.Standby
		}
		next := &e
		if !edit(next, listed) {
			next = nil
		}
		d.listNames(b, map[directory.Key]*directory.Entry{key: next})
	})
}

// announceClaim updates the record of a local broker's claim to a topic's publishes.
func (d *queueDirectory) announceClaim(b *hostedBroker, key directory.Key) {
	_, announced := b.claims[key]
	claims := b.states && d.names.Claims(b.ID, key)
	if claims == announced {
		return
	}
	if b.claims[key] = struct{}{}; !claims {
		delete(b.claims, key)
	}
	d.setOrigin(directory.ClaimRecord(b.Host, key), recordOrigin{}, claims)
}

// announceClaims calls announceClaim for all names of a broker.
func (d *queueDirectory) announceClaims(b *hostedBroker) {
	for key := range b.claims {
		d.announceClaim(b, key)
	}
	for key, e := range b.names {
		if e.Topic {
			d.announceClaim(b, key)
		}
	}
}
