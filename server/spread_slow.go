package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"qdrouter/broker/cluster"
)

// slowPatience is how long a leader's disk must be slow before it hands over (QUEUE 13.3).
const slowPatience = 10 * time.Second

// relieve hands over a cluster that another member would serve better than this leader. It is called every spreadInterval.
func (p *spreader) relieve(ctx context.Context, c *spreadCluster) {
	c.ReportWilling(p.mayTakeOver(c) && len(p.notReadyReasons()) == 0)
	p.relieveIfUnconfigured(ctx, c)
	p.relieveIfSlow(ctx, c)
}

// relieveIfUnconfigured hands over a cluster whose broker lacks its store's shared text at this router (CFG B42b), even if an
// operator has chosen this leader. A member that lacks the text too is not willing, so the leadership does not cycle.
func (p *spreader) relieveIfUnconfigured(ctx context.Context, c *spreadCluster) {
	mayMove := func() bool {
		return p.agent.LacksStoredText(c.broker) && c.Status().State == cluster.Active && p.Broker(c.broker).Where() == nil &&
			!p.drain.started.Load() && c.mayHandOver() && !p.hasObstacle(c, "the shared text of the cluster's store")
	}
	if !mayMove() {
		return
	}
	if best, ok := p.fastestSuccessor(c); ok {
		p.move(ctx, c, best.Member, "because this router cannot use the shared text in the cluster's store", mayMove)
		if c.Status().State != cluster.Active { // the next term as an unconfigured leader must not wait out this handover's pause
			c.pause = spreadPause{}
		}
	}
}

// relieveIfSlow hands over a cluster whose commits wait for this router's disk.
func (p *spreader) relieveIfSlow(ctx context.Context, c *spreadCluster) {
	self := c.Status()
	if self.State != cluster.Active || !self.Slow {
		c.slowFor = 0
		return
	}
	c.slowFor += spreadInterval
	mayMove := func() bool {
		return c.Status().State == cluster.Active && !p.drain.started.Load() && !c.mustStay() && !p.hasObstacle(c, "a faster disk")
	}
	best, ok := p.fastestSuccessor(c)
	if c.slowFor < slowPatience || !ok || !mayMove() {
		return
	}
	why := fmt.Sprintf("whose disk syncs in %v, while this one takes %v", best.SyncTime.Round(100*time.Microsecond), self.SyncTime.Round(time.Millisecond))
	p.move(ctx, c, best.Member, why, mayMove)
}

// fastestSuccessor returns the member with the fastest disk among those that are willing and fit to take over.
func (p *spreader) fastestSuccessor(c *spreadCluster) (_ cluster.Status, ok bool) {
	fit := slices.DeleteFunc(c.Others(), func(s cluster.Status) bool {
		return !s.Willing || s.SyncTime == nil || !isFitToLead(&s, c.committed[0]) || !p.reaches(s.Router)
	})
	if len(fit) == 0 {
		return cluster.Status{}, false
	}
	return slices.MinFunc(fit, func(a, b cluster.Status) int { return cmp.Compare(*a.SyncTime, *b.SyncTime) }), true
}
