package directory

import "qdrouter/internal/queuelink"

// A wave is a network-wide round of probes that finds out when all reachable routers can use a
// version of a broker's list of names (QUEUE 2.8). A router passes the first probe of a wave on to
// its other peers. It answers that probe when they have answered and it can use the list itself. It
// answers any later probe at once.
type wave struct {
	Announcement
	parent           *Peer // the peer that sent the first probe; nil at the router that has started the wave
	waiting          map[*Peer]struct{}
	hasDispatch      bool // a router that the wave has reached has a neighbour that exchanges no lists
	endsAt           int64
	host             queuelink.Host
	hasProbedViewers bool // the sites with a view have been probed, which must wait until the list has arrived
}

// A Confirmation reports that all reachable routers can use a version of a broker's list; see
// [Directory.Confirm].
type Confirmation struct {
	Wave string
	// HasDispatch means that the network also has routers that exchange no lists. They, and the routers
	// behind them, may not have the names yet.
	HasDispatch bool
}

const (
	waveLifetime = 5000
	// answerPatience is the time, in milliseconds, after which an edge router's answer to
	// a probe, which asks whether a list has arrived, is overdue. It is shorter than the time for
	// which a management CREATE waits for all answers.
	answerPatience = 2500
	// maxWaves bounds the unanswered waves (requests to confirm that a list has arrived) of a
	// restricted edge router, and maxBacklog the items that wait for a peer.
	maxWaves   = 16
	maxBacklog = 1 << 14
)

// Confirm starts a wave of probes, which finds out when all reachable routers can use the current
// version of a list. id must be unique. The result appears in [Changes.Confirmed], unless the wave
// times out.
func (d *Directory) Confirm(id string, list ID) {
	if a, ok := d.Announcement(list); ok {
		d.startWave(id, a, d.lists[list].Host, nil)
	}
}

func (d *Directory) startWave(id string, a Announcement, host queuelink.Host, parent *Peer) {
	w := &wave{Announcement: a, host: host, parent: parent, waiting: map[*Peer]struct{}{}, hasDispatch: d.HasDispatchNeighbour()}
	d.setTimer(&w.endsAt, d.Now()+waveLifetime, func() { d.endWave(id) })
	if l := d.lists[a.ID]; l == nil || d.isRemoteSite(l) {
		d.UseList(a.ID)
	}
	d.waves[id] = w
	if parent != nil {
		parent.openWaves++
	}
	for p := range d.openPeers {
		p.sendProbe(id, w, a)
	}
}

// sendProbe asks the peer whether it can use a version of a list, unless the wave has come from it.
func (p *Peer) sendProbe(id string, w *wave, a Announcement) {
	if p == w.parent {
		return
	}
	p.timeProbe(id)
	if !p.slow {
		w.waiting[p] = struct{}{}
	}
	p.queueItem(appendProbe(nil, id, a, w.host))
}

// probeViewers passes a wave on to the sites with a view that may know its list l.
func (d *Directory) probeViewers(id string, w *wave, l *list) {
	w.hasProbedViewers = true
	for p := range d.viewersOf(l, d.viewers) {
		p.sendProbe(id, w, Announcement{w.ID, excerptVersion(w.Version)})
	}
}

// timeProbe starts to time an edge router's answer to a probe, which asks whether a list
// has arrived. After an overdue answer, such confirmations do not wait for that router until it
// answers in time.
func (p *Peer) timeProbe(wave string) {
	if p.relation != Edge || (p.probe != "" && !p.isOverdue()) {
		return
	}
	p.slow = p.slow || p.probe != ""
	p.probe, p.probedAt = wave, p.d.Now()
}

func (p *Peer) isOverdue() bool { return p.d.Now()-p.probedAt >= answerPatience }

// queueItem adds a confirmation probe or its answer to the peer's output. It drops the item if the
// peer has stopped reading.
func (p *Peer) queueItem(item []byte) {
	if len(p.out) < maxBacklog || !p.opened {
		p.send(item)
	}
}

func (p *Peer) receiveWave(kind itemKind, r *reader) {
	d, id := p.d, r.text()
	w := d.waves[id]
	if kind == itemAnswer {
		if id != "" && id == p.probe {
			p.probe, p.slow = "", p.isOverdue()
		}
		if hasDispatch := r.flag(); w != nil && r.err == nil {
			delete(w.waiting, p)
			w.hasDispatch = w.hasDispatch || hasDispatch
		}
		return
	}
	a, host := Announcement{ID(r.text()), r.number()}, queuelink.Host(r.text())
	known := r.err == nil && len(id) <= 64
	if p.sponsor != "" { // the network has the list that this router has written for the host
		a, known = d.Announcement(Source{host, p.sponsor}.ID())
		known = known && len(id) <= 64 && p.openWaves < maxWaves
	}
	switch {
	case !known:
	case w != nil:
		p.queueItem(appendAnswer(nil, id, false))
	default:
		d.startWave(id, a, host, p)
	}
}

func (d *Directory) endWave(id string) {
	if parent := d.waves[id].parent; parent != nil {
		parent.openWaves--
	}
	d.waves[id].endsAt = 0
	delete(d.waves, id)
}

// advanceWaves answers each request to confirm a list's arrival (wave) for which all peers have
// answered and this router can use the list. The result of a local request goes to
// [Changes.Confirmed].
func (d *Directory) advanceWaves() {
	for id, w := range d.waves {
		l := d.lists[w.ID]
		if l == nil || l.version < w.Version {
			continue
		}
		if !w.hasProbedViewers {
			d.probeViewers(id, w, l)
		}
		if len(w.waiting) > 0 || !d.isOnline(w.ID) {
			continue
		}
		if w.parent == nil {
			d.changes.Confirmed = append(d.changes.Confirmed, Confirmation{id, w.hasDispatch})
		} else {
			w.parent.queueItem(appendAnswer(nil, id, w.hasDispatch))
		}
		d.endWave(id) // no further probe is expected: every peer has received or sent one
	}
}
