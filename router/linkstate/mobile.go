package linkstate

import (
	"slices"
	"time"

	"qdrouter/address"
)

// localAddresses is the state of this router's address announcements (IR 2.12).
type localAddresses struct {
	seq        int64 // sequence number of the last differential MAU
	lastNumber int   // the last value of nextNumber
	entries    map[string]*localAddr

	// The changes to announce, in order. An entry is valid only while its number equals the
	// address's pending field.
	added, deleted []pendingChange

	since   time.Time // time of the oldest unannounced change
	flushed time.Time // when the last differential MAU was sent
}

// flushDelay is how long an address change waits, so that it can be batched with others or
// cancelled. 1.19 waits for its next tick, up to a second (IR 2.6, 2.12).
const flushDelay = 100 * time.Millisecond

// flushGap, multiplied by the number of other routers, is the minimum time between two differential
// MAUs. A large network gets one update per tick, as with 1.19, and a small one gets them sooner.
const flushGap = 20 * time.Millisecond

// moveDelay replaces flushDelay while a router is about to stop. The addresses of its clients and
// edge routers then move, and their messages take the old route until both routers have announced
// that.
const moveDelay = 2 * time.Millisecond

// announceDelay returns how long the oldest address change waits to be announced. A large network
// always uses flushDelay, because flushGap would further delay the addresses that miss an early
// MAU.
func (e *Engine) announceDelay() time.Duration {
	isSmall := time.Duration(len(e.nodes))*flushGap <= flushDelay
	if isSmall && (e.noTransit || slices.ContainsFunc(e.nodes, (*node).avoidsTransit)) {
		return moveDelay
	}
	return flushDelay
}

// flushAt returns when the next differential MAU is due, or the zero time if nothing has changed.
// others is the number of routers that receive it.
func (l *localAddresses) flushAt(others int, delay time.Duration) time.Time {
	if len(l.added)+len(l.deleted) == 0 {
		return time.Time{}
	}
	at := l.since.Add(delay)
	if next := l.flushed.Add(min(time.Duration(others)*flushGap, tickInterval)); next.After(at) {
		return next
	}
	return at
}

type localAddr struct {
	key       string
	treatment Treatment
	told      Treatment // the treatment in the state of the current seq
	number    int       // orders addresses by age
	present   bool      // has local destinations
	announced bool      // included in the state of the current seq
	pending   int       // number of its entry in added or deleted; 0 = none
}

type pendingChange struct {
	addr   *localAddr
	number int
}

// maxMAU is the size in bytes above which a differential MAU is split. 1.19 handles control
// messages of up to 128 KiB well (IR 2.4).
const maxMAU = 64 << 10

func (l *localAddresses) nextNumber() int {
	l.lastNumber++
	return l.lastNumber
}

// add records that an address has a local destination, and queues its announcement or cancels its
// pending deletion. A changed treatment is announced as another addition. It ignores keys that routers do not synchronize.
func (l *localAddresses) add(key string, t Treatment, e *Engine) {
	if !address.Key(key).Synced() {
		return
	}
	a := l.entries[key]
	if a == nil || !a.present {
		e.logf(moduleMA, Debug, "Became Local Dest: %s", key)
	}
	if a == nil {
		a = &localAddr{key: key, number: l.nextNumber()}
		l.entries[key] = a
	}
	switch isAdding := a.present && a.pending != 0; {
	case a.announced && t == a.told:
		a.pending = 0 // cancel the pending change
	case !isAdding:
		a.pending = l.nextNumber()
		l.noteFirstChange(e)
		l.added = append(l.added, pendingChange{a, a.pending})
	}
	a.treatment, a.present = t, true
}

// remove records that an address has no local destination any more, and queues its deletion or
// cancels its pending announcement.
func (l *localAddresses) remove(key string, e *Engine) {
	a := l.entries[key]
	if a == nil || !a.present {
		return
	}
	e.logf(moduleMA, Debug, "No Longer Local Dest: %s", key)
	a.present = false
	if !a.announced {
		a.pending = 0 // cancel the pending addition
		delete(l.entries, key)
		return
	}
	a.pending = l.nextNumber()
	l.noteFirstChange(e)
	l.deleted = append(l.deleted, pendingChange{a, a.pending})
}

// noteFirstChange records the time if no other change is waiting to be announced.
func (l *localAddresses) noteFirstChange(e *Engine) {
	if len(l.added)+len(l.deleted) == 0 {
		l.since = e.now
	}
}

// flush announces the pending changes to all routers in differential MAUs, each with a new sequence
// number, and reports whether there were any.
func (l *localAddresses) flush(e *Engine) bool {
	live := func(p pendingChange) bool { return p.addr.pending == p.number }
	first := l.seq
	var m *MAU
	size := 0
	send := func() {
		if m == nil {
			return
		}
		l.seq++
		m.MobileSeq = l.seq
		e.emit(Send{Scope: ToAllMobile, Message: m})
		if e.enabled(moduleMA, Debug) {
			e.logf(moduleMA, Debug, "New mobile sequence: mobile_seq=%d, addrs_added=%d, addrs_deleted=%d, fanout=%d",
				l.seq, len(m.Add), len(m.Delete), e.fanout())
		}
		m = nil
	}
	next := func(p pendingChange) *MAU {
		if size += len(p.addr.key) + 8; m != nil && size > maxMAU {
			send()
		}
		if m == nil {
			size = len(p.addr.key) + 8
			m = &MAU{Process: e.cfg.Process, ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea,
				Treatments: []Treatment{}, Add: []string{}, Delete: []string{}}
		}
		p.addr.pending = 0
		return m
	}
	for _, p := range l.added {
		if live(p) {
			m := next(p)
			m.Add = append(m.Add, p.addr.key)
			m.Treatments = append(m.Treatments, p.addr.treatment)
			p.addr.announced, p.addr.told = true, p.addr.treatment
		}
	}
	for _, p := range l.deleted {
		if live(p) {
			m := next(p)
			m.Delete = append(m.Delete, p.addr.key)
			delete(l.entries, p.addr.key)
		}
	}
	send()
	l.added, l.deleted = nil, nil
	if l.seq == first {
		return false
	}
	l.flushed = e.now
	return true
}

// fanout counts the connections on which a message to all routers is sent.
func (e *Engine) fanout() int {
	outs := make(map[LinkID]bool)
	for _, n := range e.nodes {
		if out := n.outLink(); out != 0 {
			outs[out] = true
		}
	}
	return len(outs)
}

// marReceived answers a mobile address request (MAR) with an absolute MAU of the addresses as of
// the current sequence number. Pending deletions are still included and pending additions are not,
// because the next differential MAU announces both. A requester that is unknown, incompatible or up
// to date gets no answer.
func (e *Engine) marReceived(m *MAR) {
	n := e.byID[m.ID]
	if n == nil {
		e.logf(moduleMA, Error, "Received MAR from an unknown router with router id %s", m.ID)
		return
	}
	if !e.mobileCompatible(n, m, m.Version) {
		return
	}
	e.logf(moduleMA, Debug, "Received MAR from %s, have_seq=%d", n.id, m.HaveSeq)
	if m.HaveSeq >= e.local.seq {
		return
	}
	var known []*localAddr
	for _, a := range e.local.entries {
		if a.announced {
			known = append(known, a)
		}
	}
	slices.SortFunc(known, func(a, b *localAddr) int { return a.number - b.number })
	u := &MAU{Process: e.cfg.Process, ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea, MobileSeq: e.local.seq,
		Exist: make([]string, len(known)), Treatments: make([]Treatment, len(known))}
	for i, a := range known {
		u.Exist[i], u.Treatments[i] = a.key, a.told
	}
	e.emit(Send{Scope: ToRouterMobile, Router: n.id, Message: u})
	e.logf(moduleMA, Debug, "Sent MAU to requestor: mobile_seq=%d", e.local.seq)
}

// mobileCompatible reports whether this router supports the protocol version of the message m from
// n. It logs a warning the first time that n uses a newer one.
func (e *Engine) mobileCompatible(n *node, m Message, version int64) bool {
	if version <= protocolVersion {
		return true
	}
	if !n.versionLogged {
		n.versionLogged = true
		e.logf(moduleMA, Warning, "Received %s at protocol version %d from %s.  Ignoring.", m.Opcode(), version, n.id)
	}
	return false
}

// mauReceived applies a mobile address update (MAU) to the addresses of its router, and emits
// RemoteAdded and RemoteRemoved (IR 2.13). It drops a MAU that is invalid, comes from another
// process, or is older than the stored addresses. It also drops a differential MAU that leaves a
// sequence gap, and sends a MAR to request an absolute MAU. 1.19 accepts the gap if a MAR is
// outstanding (IR 9.2).
func (e *Engine) mauReceived(m *MAU) {
	n := e.byID[m.ID]
	if n == nil {
		e.logf(moduleMA, Error, "Received MAU from an unknown router with router id %s", m.ID)
		return
	}
	if !e.mobileCompatible(n, m, m.Version) {
		return
	}
	absolute := m.Exist != nil
	if m.Malformed || (absolute && (m.Add != nil || m.Delete != nil)) || (!absolute && (m.Add == nil || m.Delete == nil)) {
		e.logf(moduleMA, Error, "Received malformed MAU from %s", n.id)
		return
	}
	current := n.currentRA()
	identified := m.Process != 0 && current != nil
	if identified && m.Process != current.Process {
		e.doubtProcess(n)
		return
	}
	if n.unidentified && m.MobileSeq == n.mobileSeq && !n.agreesWith(m) { // two processes have used this sequence number
		defer n.doubtAddresses(e.now.Add(marRetry)) // after trackOrigin, which would end the doubt
	}
	if m.MobileSeq < n.mobileSeq && !n.mobileInDoubt() {
		return
	}
	if !absolute && m.MobileSeq != n.mobileSeq+1 {
		if m.MobileSeq > n.mobileSeq && !n.marOutstanding {
			n.marOutstanding = true
			e.sendMAR(n)
		}
		return
	}
	n.marOutstanding = false
	e.trackOrigin(n, m, identified)
	n.mobileSeq = m.MobileSeq
	n.needMAR = n.needMAR && n.mobileSeq < n.raMobileSeq
	form, keys := "differential", m.Add
	if absolute {
		form, keys = "absolute", m.Exist
	}
	e.logf(moduleMA, Debug, "Received MAU (%s) from %s, mobile_seq=%d", form, n.id, m.MobileSeq)

	stays := make(map[string]struct{}, len(keys))
	for i, key := range keys {
		if !address.Key(key).Synced() {
			continue
		}
		hint := TreatUnknown
		if len(m.Treatments) == len(keys) && m.Treatments[i] >= TreatFlood && m.Treatments[i] <= TreatQueue {
			hint = m.Treatments[i]
		}
		stays[key] = struct{}{}
		if former, ok := n.mobile[key]; !ok || (former != hint && hint != TreatUnknown) {
			if n.mobile == nil {
				n.mobile = make(map[string]Treatment)
			}
			n.mobile[key] = hint
			e.emit(RemoteAdded{n.id, key, hint})
		}
	}
	gone := m.Delete
	if absolute {
		for key := range n.mobile {
			if _, ok := stays[key]; !ok {
				gone = append(gone, key)
			}
		}
		slices.Sort(gone)
	}
	for _, key := range gone {
		if _, ok := n.mobile[key]; ok {
			delete(n.mobile, key)
			e.emit(RemoteRemoved{n.id, key})
		}
	}
}

// trackOrigin records whether the addresses of n are known to come from its current process, once m
// is applied. If m does not identify its process, it may be a late MAU of the process that n has
// recently replaced. The sequence numbers would then agree while the addresses differ, so the
// addresses are in doubt until an absolute MAU confirms them.
func (e *Engine) trackOrigin(n *node, m *MAU, identified bool) {
	absolute := m.Exist != nil
	if absolute {
		n.unidentified, n.confirmAt = false, time.Time{}
	}
	if identified {
		return
	}
	n.unidentified = true
	lastLate := n.restartedAt.Add(e.cfg.RemoteLSMaxAge) // no MAU of the replaced process arrives after that
	switch {
	case !e.now.Before(lastLate):
	case absolute && m.MobileSeq == n.mobileSeq && n.agreesWith(m):
		n.confirmed = true
	case n.confirmed && !absolute: // one more request covers all further changes
		n.doubtAddresses(lastLate)
	default:
		n.doubtAddresses(e.now.Add(marRetry))
	}
}

// doubtAddresses schedules a request for all addresses of n, at the given time or before. The delay
// limits the rate of such requests.
func (n *node) doubtAddresses(at time.Time) {
	if !n.mobileInDoubt() || at.Before(n.confirmAt) {
		n.confirmAt = at
	}
}

func (n *node) mobileInDoubt() bool { return !n.confirmAt.IsZero() }

// agreesWith reports whether applying m, whose keys are distinct, would leave the stored addresses
// of n as they are.
func (n *node) agreesWith(m *MAU) bool {
	stored := func(key string) bool { _, ok := n.mobile[key]; return ok }
	missing := func(key string) bool { return address.Key(key).Synced() && !stored(key) }
	if m.Exist != nil {
		return !slices.ContainsFunc(m.Exist, missing) && len(m.Exist) >= len(n.mobile)
	}
	return !slices.ContainsFunc(m.Add, missing) && !slices.ContainsFunc(m.Delete, stored)
}

// flushMobile forgets all addresses of a router and their sequence number, and emits RemotesFlushed
// if there were any.
func (e *Engine) flushMobile(n *node) {
	n.mobileSeq, n.mar = 0, backoff{}
	n.confirmed = false
	n.unidentified, n.confirmAt = false, time.Time{}
	if len(n.mobile) > 0 {
		n.mobile = nil
		e.emit(RemotesFlushed{n.id})
	}
	e.logf(moduleRouter, Debug, "Remote destinations flushed from router %s", n.id)
}
