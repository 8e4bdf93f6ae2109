// Package roster tests the fleets whose shared file lists their hubs and sites (CFG 2.9, SEC 13).
package roster

import (
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
)

func TestMain(m *testing.M) { Main(m) }

var (
	plainly  = apply.Options{}
	withAll  = apply.Options{All: true}
	dryRun   = apply.Options{DryRun: true}
	briefly  = apply.Options{Timeout: 10 * time.Second}
	declined = apply.Options{Confirm: func() (bool, error) { return false, nil }}
)

func simulate(t *testing.T, test func(*Simulation)) {
	t.Parallel()
	Simulate(t, 5*time.Millisecond, test)
}

// expectTrade checks that a sale reaches the hub, and a price the site.
func expectTrade(hub *Router, site *Site) {
	hub.T.Helper()
	site.Publish(site.ID+".sales", "sale")
	hub.ExpectQueued("sales", "sale")
	hub.Publish("prices", "price")
	site.ExpectQueued(site.ID+".prices", "price")
}

// expectShutOut checks that a site has no uplink at the hubs, also after several attempts.
func expectShutOut(id string, hubs ...*Router) {
	for _, pause := range []time.Duration{time.Second, time.Minute} {
		time.Sleep(pause)
		for _, hub := range hubs {
			hub.T.Helper()
			if n := hub.Uplinks(id); n != 0 {
				hub.T.Fatalf("router %s has %d uplinks of %s, want none", hub.ID, n, id)
			}
		}
	}
}

func countLogged(r *Router, text string) int {
	return strings.Count(strings.Join(r.Process.Log(), "\n"), text)
}

func serialOf(r *Router) int {
	serial, _ := r.SharedStatus()
	return serial
}
