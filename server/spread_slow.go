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

// relieveIfSlow hands over a cluster whose commits wait for this router's disk. It is called every spreadInterval.
func (p *spreader) relieveIfSlow(ctx context.Context, c *spreadCluster) {
	c.ReportWilling(c.enabled && len(p.notReadyReasons()) == 0)
	self := c.Status()
	if self.State != cluster.Active || !self.Slow {
		c.slowFor = 0
		return
	}
	c.slowFor += spreadInterval
	mayMove := func() bool {
		return c.Status().State == cluster.Active && !p.drain.started.Load() && !c.mustStay() && !p.hasObstacle(c, "a faster disk")
	}
	fit := slices.DeleteFunc(c.Others(), func(s cluster.Status) bool {
		return !s.Willing || s.SyncTime == nil || !isFitToLead(&s, c.committed[0]) || !p.reaches(s.Router)
	})
	if c.slowFor < slowPatience || len(fit) == 0 || !mayMove() {
		return
	}
	best := slices.MinFunc(fit, func(a, b cluster.Status) int { return cmp.Compare(*a.SyncTime, *b.SyncTime) })
	why := fmt.Sprintf("whose disk syncs in %v, while this one takes %v", best.SyncTime.Round(100*time.Microsecond), self.SyncTime.Round(time.Millisecond))
	p.move(ctx, c, best.Member, why, mayMove)
}
