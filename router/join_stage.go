package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A neighbour that is new and cut off knows no more of the network than a new router does. New
// routers therefore tell each other how far they have got (QUEUE 2.11a).

// A joinStage is how far a router has got in reaching its network. The numbers are those on the wire.
type joinStage int32

const (
	stageCutOff    joinStage = 1 // a connector to another router has never connected
	stageConnected joinStage = 2 // all those connectors have connected, but perhaps only to new routers
	stageInformed  joinStage = 3 // the router has reached its network, or does not wait for that
)

// propJoinStage is a joinStage in the properties of a new router's open, and of its later flows.
const propJoinStage amqp.Symbol = "qd.join-stage"

// stage returns this router's own stage.
func (j *joinState) stage() joinStage {
	switch {
	case !j.isCutOff.Load():
		return stageInformed
	case slices.ContainsFunc(j.connectors, func(host string) bool { return !j.answered[host] }):
		return stageCutOff
	}
	return stageConnected
}

// hasReachedNetwork reports whether a new router has the lists of a neighbour that is informed. In a
// network of only new routers, it is enough that an interior router and its neighbours are connected.
// An edge router's stage never counts, because it knows only its site.
func (j *joinState) hasReachedNetwork() bool {
	if e := j.core.edge; e != nil {
		return e.active() != nil && j.stageOf(e.active()) == stageInformed
	}
	lowest, hasNeighbour := j.stage(), false
	for c := range j.core.open.routers {
		if c.opts.Role != RoleInterRouter {
			continue
		}
		stage := j.stageOf(c)
		if stage == stageInformed {
			return true
		}
		lowest, hasNeighbour = min(lowest, stage), true
	}
	return hasNeighbour && lowest == stageConnected
}

// stageOf returns the stage of a neighbour. It is stageCutOff until that neighbour's lists have arrived.
func (j *joinState) stageOf(c *Conn) joinStage {
	_, hasLists := c.remote.Load().properties.Get(capLists)
	if x := j.core.lists.byConn[c]; hasLists && (x == nil || !x.peer.Synchronized() || x.peer.AwaitsRoutes()) {
		return stageCutOff
	}
	if c.isNewRouter() {
		return max(stageCutOff, joinStage(c.joinStage.Load()))
	}
	return stageInformed
}

// isNewRouter reports whether the peer was waiting for its network when it opened the connection.
func (c *Conn) isNewRouter() bool {
	_, isNew := c.remote.Load().properties.Get(propJoinStage)
	return isNew
}

// noteJoinStage reads the stage that another router has put in a flow.
func (c *Conn) noteJoinStage(f *amqp.Flow, b *batch) {
	if len(f.Properties) == 0 || !c.opts.Role.OfRouters() {
		return
	}
	if stage, _ := queuelink.Lookup(f.Properties, propJoinStage).Int(); stage > int64(c.joinStage.Load()) && stage <= int64(stageInformed) {
		c.joinStage.Store(int32(stage))
		b.post(event{kind: eventCall, call: func(co *core) { co.join.update() }})
	}
}

// tellStage reports this router's stage to the new neighbours that have yet to hear it. It tries again
// after heldMessageInterval for those that it cannot tell yet.
func (j *joinState) tellStage() {
	stage, isBehind := j.stage(), false
	for c, told := range j.told {
		if told < stage && j.core.open.all[c.opts.ID] != nil && !j.sendStage(c, stage) {
			isBehind = true
		} else if j.told[c] = stage; stage == stageInformed || j.core.open.all[c.opts.ID] == nil {
			delete(j.told, c)
		}
	}
	if isBehind && j.retell == nil {
		j.retell = j.core.after(heldMessageInterval, func() {
			j.retell = nil
			j.tellStage()
		})
	}
}

// sendStage reports a stage to a neighbour, and returns whether it could. The report must follow this
// router's lists. It travels on the control link, or on an edge router's tracking link.
func (j *joinState) sendStage(c *Conn, stage joinStage) (isSent bool) {
	out := c.reportedToEdge.out
	if c.neighbour != nil {
		out = c.neighbour.control.Load()
	}
	x := j.core.lists.byConn[c]
	if out == nil || (x != nil && x.peer.Speaks() && (!x.up || x.peer.HasNext())) {
		return false
	}
	j.core.withConnLocked(c, func(lc *lockedConn, _ *batch) {
		isSent = !lc.dead && !out.closed && (x == nil || x.out == nil || x.out.out.queue.len() == 0)
		if isSent {
			queuelink.SetProperty(out.amqp, propJoinStage, int32(stage))
		}
	})
	return isSent
}
