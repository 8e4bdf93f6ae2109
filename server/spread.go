package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/internal/files/format"
	"qdrouter/logging"
	"qdrouter/router"
)

const (
	spreadInterval = time.Second
	// spreadMaxLag is the number of intervals by which a successor's last status may be behind the leader's commits.
	spreadMaxLag = 4
)

// A spreader carries out the decisions of spreadView.plan. One goroutine owns it.
type spreader struct {
	*Server
	clusters []*spreadCluster
	state    string // the terms, the numbers of leaders and the plan
	since    time.Time
}

// A spreadCluster is this router's member of a cluster.
type spreadCluster struct {
	*cluster.Member
	broker    string
	enabled   bool
	pause     spreadPause
	committed []uint64      // its commit index in the latest intervals, oldest first
	obstacle  string        // the last that was logged
	slowFor   time.Duration // how long it has been a leader with a slow disk
}

// startSpreading moves leaders off a slow disk, off a broker that lacks its store's shared text, and off a router that leads
// too many clusters, until stop is called. leaveClusters waits for the end.
func (s *Server) startSpreading() (stop func()) {
	p := &spreader{Server: s}
	for _, c := range s.cfg.Of("brokerCluster") {
		p.clusters = append(p.clusters, &spreadCluster{Member: s.Cluster(c.Str("broker")), broker: c.Str("broker"), enabled: c.Bool("spreadLeaders")})
	}
	ctx, stop := context.WithCancel(context.Background())
	if len(p.clusters) > 0 {
		s.clusterWatchers.Go(func() {
			for sleep(ctx, spreadInterval) {
				for _, c := range p.clusters {
					c.committed = append(c.committed[max(0, len(c.committed)-spreadMaxLag):], c.Status().Committed)
					p.relieve(ctx, c)
				}
				if len(p.clusters) > 1 {
					p.spread(ctx)
				}
			}
		})
	}
	return stop
}

// review plans the next handover, and reports this router's state to the other members.
func (p *spreader) review() (move spreadMove, due bool) {
	ready := len(p.notReadyReasons()) == 0
	v, state := p.observe(ready)
	for move, _ = v.plan(); move.broker != ""; move, _ = v.plan() {
		i := p.indexOf(move)
		if v.clusters[i].stays = p.hasObstacle(p.clusters[i], "fewer leaders"); !v.clusters[i].stays {
			break
		}
	}
	if state += fmt.Sprint(move); state != p.state {
		p.state, p.since = state, time.Now()
	}
	for _, c := range p.clusters {
		c.ReportSpread(cluster.Spread{Leads: v.leads(), Takes: ready && p.mayTakeOver(c), Claims: move.broker != ""})
	}
	v.unchanged = time.Since(p.since)
	return v.plan()
}

func (p *spreader) indexOf(move spreadMove) int {
	return slices.IndexFunc(p.clusters, func(c *spreadCluster) bool { return c.broker == move.broker })
}

// observe returns the view, and a text that changes with each election and each change of a router's number of leaders.
func (p *spreader) observe(ready bool) (v spreadView, state string) {
	v.router = p.cfg.Router().Str("id")
	for _, c := range p.clusters {
		self := c.Status()
		view := clusterView{broker: c.broker, leads: self.State == cluster.Active}
		view.stays = !ready || c.mustStay()
		state += fmt.Sprintln(self.Term, self.Leader)
		for _, other := range c.Others() {
			if other.Spread == nil || other.State == cluster.Silent {
				continue
			}
			view.others = append(view.others, memberView{
				member: other.Member, router: other.Router, leads: other.Spread.Leads, claims: other.Spread.Claims,
				fit: p.reaches(other.Router) && canTakeOver(&other, c.committed[0]),
			})
			state += fmt.Sprintln(other.Member, other.Spread.Leads)
		}
		v.clusters = append(v.clusters, view)
	}
	return v, state
}

// mustStay reports whether the router may not hand the cluster over by itself now.
func (c *spreadCluster) mustStay() bool { return c.IsChosen() || !c.mayHandOver() }

// mayHandOver reports whether the cluster's settings, its members' releases and the pause allow a handover now.
func (c *spreadCluster) mayHandOver() bool {
	return c.enabled && c.CommonVersion() >= format.Cluster && !time.Now().Before(c.pause.until)
}

// mayTakeOver reports whether this router's configuration lets its member take over the cluster.
func (p *spreader) mayTakeOver(c *spreadCluster) bool {
	return c.enabled && !p.agent.LacksStoredText(c.broker)
}

func (p *spreader) reaches(id string) bool {
	return slices.ContainsFunc(p.router.Nodes(), func(n router.NodeInfo) bool { return n.ID == id && n.Cost >= 0 })
}

// canTakeOver reports whether a member takes part in spreading, and is fit to lead.
func canTakeOver(s *cluster.Status, index uint64) bool {
	return s.Spread != nil && s.Spread.Takes && isFitToLead(s, index)
}

// isFitToLead reports whether a member is a healthy follower, and has applied the log up to an index.
func isFitToLead(s *cluster.Status, index uint64) bool {
	return s.State == cluster.Ready && s.Applied >= index && s.Intact && !s.Full && !s.Compacting && !s.Slow
}

// hasObstacle reports whether clients would notice a handover of the cluster, and logs each new reason. advantage is that of the successor.
func (p *spreader) hasObstacle(c *spreadCluster, advantage string) bool {
	err := p.Broker(c.broker).CheckHandover()
	if err != nil && err.Error() != c.obstacle {
		c.obstacle = err.Error()
		p.logf(logging.Container, logging.Notice, "Cluster %s: its leader is not moved to a router with %s, because %v", c.Name(), advantage, err)
	}
	return err != nil
}

// spread makes the handover that is due, if there is one.
func (p *spreader) spread(ctx context.Context) {
	if move, due := p.review(); due {
		p.move(ctx, p.clusters[p.indexOf(move)], move.member, "whose router leads fewer clusters", func() bool {
			again, due := p.review()
			return due && again == move
		})
	}
}

// move hands a cluster over as a drain does, if that is still wanted when its clients have been paused.
func (p *spreader) move(ctx context.Context, c *spreadCluster, member, why string, isWanted func() bool) {
	p.logf(logging.Container, logging.Notice, "Cluster %s: handing over to member %s, %s", c.Name(), member, why)
	waitIdle(ctx, handOverWait, func() router.Traffic { return p.router.PauseQueues(c.broker, true) })
	err := errors.New("the state of the clusters has changed meanwhile")
	if isWanted() && ctx.Err() == nil {
		err = c.Transfer(member)
	}
	c.pause.extend(time.Now())
	if err != nil && ctx.Err() == nil {
		p.logf(logging.Container, logging.Warning, "Cluster %s: cannot hand over the leadership: %v", c.Name(), err)
		p.router.PauseQueues(c.broker, false)
	}
}
