// Package cloud tests clusters with slow disks, pauses and wrong clocks (QUEUE 13). All times are virtual.
package cloud

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { Main(m) }

const ms = time.Millisecond

func statusOf(r *Router) cluster.Status { return r.Process.(*SimProcess).Cluster("broker").Status() }

// setSyncs gives the leader's disk and the others' their sync times.
func setSyncs(c *Cluster, own, others time.Duration) (leader *Router) {
	leader = c.AwaitLeader()
	for _, r := range c.Members {
		r.SyncTime.Store(int64(others))
	}
	leader.SyncTime.Store(int64(own))
	return leader
}

// timeSends returns the mean time of count sends, one after the other.
func timeSends(p *Sender, count int) time.Duration {
	began := time.Now()
	for range count {
		p.Put(Durable("m"))
	}
	return time.Since(began) / time.Duration(count)
}

// sendSteadily sends count messages at an interval, and waits until all are accepted.
func sendSteadily(p *Sender, count int, interval time.Duration) {
	var sent []*Delivery
	for _, body := range Numbers(0, count) {
		sent = append(sent, p.Send(Durable(body)))
		time.Sleep(interval)
	}
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
}

func expectBetween(t *Simulation, what string, got, least, most time.Duration) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s takes %v, want %v to %v", what, got, least, most)
	}
}
