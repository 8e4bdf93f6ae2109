//go:build interop

package interop

import (
	"slices"
	"strings"
	"testing"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/standard"
	"qdrouter/tests/internal/testbed"
)

// The routers of each standard deployment are drained and restarted one after another, while Qpid JMS applications with failover: URLs
// send and receive at each entrance. No message is lost, and no application gets an exception (see Traffic.java).
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	for _, kind := range standard.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			const queue = "orders"
			d := standard.New(t, kind, standard.Artemis(t))
			d.AddQueues(queue)
			for _, r := range d.Routers {
				r.Settings = frames.Attributes{"drainOnSigterm": "yes"}
			}
			d.Start()
			jms := rig.StartJMS(t)
			for _, entrance := range d.Entrances {
				jms.Must(t, "traffic-start", "failover:("+standard.URLs(entrance)+")", queue)
			}
			for _, tier := range d.Tiers {
				restartLeadersFirst(t, d, tier, func() { jms.Must(t, "traffic-advance", 20) })
			}
			jms.Must(t, "traffic-advance", 20)
			t.Log(jms.Must(t, "traffic-stop"))
		})
	}
}

// restartLeadersFirst restarts each router of a tier. A cluster's leader goes first where possible, so that the test includes as many
// handovers as it can. advance must succeed before each stop, and also after it unless the router had the only copy of its queues.
func restartLeadersFirst(t *testing.T, d *standard.Deployment, tier standard.Tier, advance func()) {
	restarted := map[*testbed.Router]bool{}
	for range tier.Routers {
		advance()
		waiting := slices.DeleteFunc(slices.Clone(d.RestartOrder(tier)), func(r *testbed.Router) bool { return restarted[r] })
		r := waiting[len(waiting)-1]
		restarted[r] = true
		r.Process.Terminate(t)
		if log := strings.Join(r.Process.Log(), "\n"); !strings.Contains(log, "Drain finished") || strings.Contains(log, "cannot hand over") {
			t.Errorf("router %s did not drain", r.ID)
		}
		if d.Kind == standard.Cluster || !slices.Contains(d.Brokers, r) {
			advance()
		}
		testbed.Start(r)
		d.AwaitWhole()
	}
}
