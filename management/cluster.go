package management

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// refreshCluster adds how the part is that this router has in a cluster.
func refreshCluster(a *Agent, e *entity, attrs map[string]any) {
	m := a.server.Cluster(e.config.Str("broker"))
	if m == nil {
		return // it is being made
	}
	s := m.Status()
	attrs["clusterID"], attrs["status"], attrs["reason"], attrs["leader"] = orNull(s.Cluster), s.State, orNull(s.Why), orNull(s.Leader)
	attrs["term"], attrs["commitIndex"], attrs["appliedIndex"] = int64(s.Term), int64(s.Committed), int64(s.Applied)
}

// A memberRow is a member of a cluster, with the last entry that a majority has.
type memberRow struct {
	cluster string
	last    uint64
	cluster.Status
}

func (m *memberRow) identity() string { return m.cluster + "/" + m.Member }

var memberColumns = columns[memberRow]{
	"name":      func(m *memberRow) any { return m.Member },
	"identity":  func(m *memberRow) any { return m.identity() },
	"type":      func(*memberRow) any { return longMember },
	"cluster":   func(m *memberRow) any { return m.cluster },
	"status":    func(m *memberRow) any { return m.State },
	"reason":    func(m *memberRow) any { return orNull(m.Why) },
	"behind":    func(m *memberRow) any { return max(m.last, m.Applied) - m.Applied },
	"lastIndex": func(m *memberRow) any { return m.Last },
	"address":   func(m *memberRow) any { return m.Address },
	"url":       func(m *memberRow) any { return orNull(m.URL) },
	"router":    func(m *memberRow) any { return orNull(m.Router) },
}

var longMember = config.LongName("brokerMember")

func memberRows(a *Agent, _ Asker) table {
	t := &snapshot[memberRow]{columns: memberColumns}
	a.eachCluster(func(name string, m *cluster.Member) {
		members := m.Members()
		last := uint64(0)
		for _, s := range members {
			last = max(last, s.Committed)
		}
		for _, s := range members {
			t.rows = append(t.rows, memberRow{name, last, s})
		}
	})
	return t
}

func (a *Agent) eachCluster(f func(name string, m *cluster.Member)) {
	for e := range a.entities.list.All() {
		if e.kind.Name != "brokerCluster" {
			continue
		}
		if m := a.server.Cluster(e.config.Str("broker")); m != nil {
			f(e.config.Str("name"), m)
		}
	}
}

// memberOp makes an operation of the members of clusters. It may take as long as an election, and the agent has other things to
// do: it is begun here, and the log says how it ended.
func memberOp(do func(m *cluster.Member, id string) error) coreOp {
	return func(a *Agent, k *kind, req *Request) (any, error) {
		key, err := selector(req)
		if err != nil {
			return nil, err
		}
		var found []func() error
		for _, row := range memberRows(a, Asker{}).(*snapshot[memberRow]).rows {
			if row.identity() != req.text(key) && row.Member != req.text(key) {
				continue
			}
			a.eachCluster(func(name string, m *cluster.Member) {
				if name == row.cluster {
					found = append(found, func() error { return do(m, row.Member) })
				}
			})
		}
		if len(found) != 1 {
			return nil, notFound("There are %d members '%s'", len(found), req.text(key))
		}
		done := make(chan error, 1)
		go func() { done <- found[0]() }()
		select {
		case err = <-done:
		case <-time.After(memberPatience):
			return amqp.Map{{Key: "state", Value: "begun"}}, nil
		}
		if err != nil {
			return nil, badRequest("%s", oneLine(err))
		}
		return amqp.Map{{Key: "state", Value: "done"}}, nil
	}
}

// memberPatience is how long an operation may keep the agent: one that ends the part of this router waits for the agent.
const memberPatience = time.Second

func recoverCluster(m *cluster.Member, id string) error {
	if m.Status().Member != id {
		return fmt.Errorf("only the member of the router that is asked can be recovered: ask that of %s", id)
	}
	_, err := m.Recover()
	return err
}

// BrokerOpened makes the queues of the file at a broker that has its queues here from now on.
func (a *Agent) BrokerOpened(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := setTemplates(a, name, nil); err != nil {
		a.errorf("The broker %s has no queueTemplates: %s", name, oneLine(err))
	}
	a.putReplicas(a.replicasInFile(name))
	a.putQueues(a.queuesInFile(name))
	a.restoreWaypoints(name)
}

func (a *Agent) queuesInFile(broker string) []*config.Entity {
	return slices.DeleteFunc(slices.Clone(a.file.Of("queue")), func(e *config.Entity) bool { return e.Str("broker") != broker })
}

// BrokerFollows gives the router the addresses that the queues of a broker need that are elsewhere: clients of this router send
// and receive there.
func (a *Agent) BrokerFollows(name string, queues []queue.Definition) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.server.Broker(name).Where() == nil {
		return // they are here by now
	}
	needed := map[string]bool{}
	for _, e := range a.queuesInFile(name) {
		needed[e.Str("name")] = e.Bool("waypoint")
	}
	for _, d := range queues {
		if needed[d.Name] = serves(&d); !serves(&d) {
			continue
		}
		if err := a.addWaypoint(name, &d); err != nil {
			a.errorf("The queue %s/%s has no address: %s", name, d.Name, oneLine(err))
		}
	}
	for queue, w := range a.waypoints {
		if w.autoLinks[name] != nil && !needed[queue] {
			a.dropWaypoint(name, queue)
		}
	}
}
