package router

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A queueDirectory connects the router to its knowledge of the network's queues and topics (QUEUE 2). Package directory makes the decisions.
// The router feeds it with its own brokers' names (queue_hosted.go), its neighbours' lists (queue_lists.go) and the flooded records
// (queue_records.go), and applies the results to the clients' links.
//
// The core owns the directory. Readers only ask whether a name is in it.
type queueDirectory struct {
	r *core

	mu    sync.RWMutex // held by readers, and by the core while it may change the entries of names
	names *directory.Directory
	timer *Timer // calls reconcile at dueAt
	dueAt int64

	version  atomic.Uint32 // changes whenever a name may resolve differently
	inUse    atomic.Bool   // a broker is known or expected
	hasLists atomic.Bool   // names is not empty
	brokered atomic.Int32  // the number of address configurations with Brokered

	// waypointsOnly is set at an edge router whose interior router has no directory, and so offers only the queues' waypoints.
	waypointsOnly bool
	// mayHaveUnbound is set while links to the directory's names may be attached to ordinary addresses, although no name has changed.
	mayHaveUnbound bool

	recordSet
	hostedBrokers
	waypointUses
	survey        topicSurvey
	exchanges     map[*Conn]*listExchange
	confirmations map[string]func(directory.Confirmation) // by wave
	inferences    map[string]*inference                   // by queue name

	changedAt map[queuelink.Host]int64 // when hosts went offline or came online, on the router's clock

	// Pending work for the next call of reconcile.
	changed      map[string]struct{}
	changedAll   bool
	reconcileDue bool
}

func (d *queueDirectory) init(r *core) {
	d.r = r
	d.names = directory.New(directory.Config{Router: r.opts.ID, Now: d.now, InUse: d.keysInUse, HasOlderNeighbour: d.hasOlderNeighbour})
	d.recordSet.init()
	d.requested, d.restricted = map[string]struct{}{}, map[*Conn]*waypointNeeds{}
	d.waiting, d.nextHops = map[string][]func(){}, map[*addressEntry]struct{}{}
	d.hosted, d.standings = map[string]*hostedBroker{}, map[hostedName]directory.Standing{}
	d.exchanges, d.confirmations = map[*Conn]*listExchange{}, map[string]func(directory.Confirmation){}
	d.inferences = map[string]*inference{}
	d.changedAt, d.changed = map[queuelink.Host]int64{}, map[string]struct{}{}
}

// now returns the time in Unix milliseconds, on a clock that does not jump.
func (d *queueDirectory) now() int64 {
	return d.r.start.UnixMilli() + d.r.now()/int64(time.Millisecond)
}

func (d *queueDirectory) keysInUse() map[directory.Key]bool {
	keys := map[directory.Key]bool{}
	for name := range d.r.queueBindings.byName {
		if q := d.names.Resolve(name); q != nil {
			keys[q.Key] = true
		}
	}
	return keys
}

// change calls f, which may change the entries of names, and schedules the consequences.
func (d *queueDirectory) change(f func()) {
	d.mu.Lock()
	f()
	d.mu.Unlock()
	d.scheduleReconcile()
}

func (d *queueDirectory) scheduleReconcile() {
	if !d.reconcileDue {
		d.reconcileDue = true
		d.r.postCall(func(*core) { d.reconcile() })
	}
}

// reconcile brings the directory up to date, updates the clients' links to match, and then tells the neighbours.
func (d *queueDirectory) reconcile() {
	d.update()
	names, all := d.changed, d.changedAll
	d.changed, d.changedAll, d.reconcileDue = map[string]struct{}{}, false, false
	if all || len(names) > 0 {
		if d.r.opts.Subscriptions != nil {
			d.r.merges.Update()
		}
		d.r.clientIDs.ChooseRegistrar(d.names)
	}
	if all {
		for name := range d.inferences {
			names[name] = struct{}{}
		}
	}
	for name := range names {
		d.checkExternal(name)
		d.checkWaypointUse(name)
		d.dropCounters(name)
	}
	if all {
		d.r.failUnreachableCalls()
		for name := range d.r.queueBindings.byName {
			names[name] = struct{}{}
		}
		if d.names.HasTemplates() || d.mayHaveUnbound {
			for key := range d.r.table {
				if key.Class() == address.Mobile && (d.mayHaveUnbound || !d.names.Lists(directory.Key{Name: key.Text()})) {
					names[key.Text()] = struct{}{}
				}
			}
		}
		d.mayHaveUnbound = d.waypointsOnly
	}
	d.checkOlderNeighbours()
	d.r.queueBindings.reviewCreators()
	d.r.queueBindings.reconcileNames(slices.Collect(maps.Keys(names)))
	for _, x := range d.exchanges {
		x.send()
	}
	d.r.updateJoin()
}

// update calls [directory.Directory.Update] until the records that announce lists agree with it, and adds the affected names to d.changed.
func (d *queueDirectory) update() {
	for again := true; again; {
		for host := range d.changedHosts {
			d.noteReachable(host, d.route(host) != nil)
			d.names.SetReachable(host, d.route(host) != nil)
			d.names.SetStarting(host, d.isStarting(host))
		}
		clear(d.changedHosts)
		d.mu.Lock()
		c := d.names.Update()
		d.mu.Unlock()
		maps.Copy(d.changed, c.Names)
		d.changedAll = d.changedAll || c.All
		if c.AffectNames() {
			d.version.Add(1)
			d.updateStandings(&c)
			d.scheduleSurvey()
		}
		for _, done := range c.Confirmed {
			d.confirmed(done)
		}
		if c.Forgotten {
			d.purgeUnsupported()
		}
		if c.Lists {
			d.listsChanged()
		}
		for _, b := range d.hosted {
			d.updateReplicaWait(b)
		}
		again = c.Lists || len(d.changedHosts) > 0
	}
	if at := d.names.Due(); at != d.dueAt {
		if d.timer != nil {
			d.timer.Stop()
		}
		d.dueAt, d.timer = at, nil
		if at != 0 {
			d.timer = d.r.after(time.Duration(at-d.now())*time.Millisecond, func() {
				d.dueAt = 0
				d.scheduleReconcile()
			})
		}
	}
}

func (d *queueDirectory) listsChanged() {
	d.announceHosted()
	d.announceSponsored()
	d.hasLists.Store(!d.names.IsEmpty())
	d.updateInUse()
	if d.r.linkState != nil {
		d.setOrigin(capableRecord(d.r.opts.ID), recordOrigin{}, d.names.KnowsBroker())
	}
	if notify := d.r.opts.DirectoryChanged; notify != nil {
		notify()
	}
}

func (d *queueDirectory) updateInUse() {
	d.inUse.Store(d.onlineRecords > 0 || d.brokered.Load() > 0 || d.names.KnowsBroker())
}

// configChanged handles an address configuration that was added, with n 1, or removed, with n -1.
func (d *queueDirectory) configChanged(cfg *AddressConfig, n int32) {
	if d.r.queueBindings.byName[cfg.Pattern] != nil { // a deleted queue's waypoint ends after its name
		d.changed[cfg.Pattern] = struct{}{}
		d.scheduleReconcile()
	}
	if cfg.Brokered {
		d.brokered.Add(n)
		d.updateInUse()
		d.version.Add(1)
		d.changedAll, d.mayHaveUnbound = true, true
		d.scheduleReconcile()
	}
}

// lookup returns the queue, topic or template that serves a name, or nil. The result has no holders if the configuration says to wait
// for one. A router whose configuration makes the address unavailable keeps its clients from another router's queue.
func (d *queueDirectory) lookup(name string) *directory.Name {
	if name == "" || name == "$management" || isEdgeService(name) {
		return nil
	}
	if temporary := d.temporaryNode(name); temporary != nil {
		return temporary
	}
	q, cfg := d.names.Resolve(name), d.r.configFor(name)
	switch {
	case q == nil && cfg != nil && cfg.Brokered:
		return &directory.Name{Key: directory.Key{Name: name}}
	case q == nil, !q.Template && cfg != nil && cfg.Distribution == Unavailable && d.brokerOf(name) == "":
		return nil
	case d.waypointsOnly && !slices.ContainsFunc(q.Holders, d.isLocal):
		return nil
	}
	return q
}

func (d *queueDirectory) isLocal(h directory.Holder) bool {
	owner, _ := h.Host.Names()
	return owner == d.r.opts.ID
}

// mayServe is lookup for readers. It may report true for a name that the core then does not serve.
func (d *queueDirectory) mayServe(name string) bool {
	if d.brokered.Load() > 0 {
		if cfg := d.r.configFor(name); cfg != nil && cfg.Brokered {
			return true
		}
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	covered, _ := d.names.Covers(name)
	return covered || isTemporaryNode(name)
}

// onlineHosts returns the reachable hosts to which a sender or a receiver of a name must be connected. q is what serves the name.
func (d *queueDirectory) onlineHosts(q *directory.Name, name string, sender bool) []queuelink.Host {
	return slices.DeleteFunc(q.Hosts(sender), func(host queuelink.Host) bool {
		c, _ := d.routeAndCost(host, name)
		return c == nil
	})
}
