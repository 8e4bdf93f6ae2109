package sim

import (
	"fmt"
	"sync/atomic"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// addClientIDs adds an application that moves between routers with its own client id, and two instances that have the same one.
func addClientIDs(r *run) {
	r.declare(r.place(true), history.Topic, "identified", nil)
	r.addApp("mover", &r.sending, moveWithID)
	var holders atomic.Int32
	for i := range 2 {
		r.addApp(fmt.Sprint("twin", i), &r.sending, func(a *app) { competeForID(a, &holders) })
	}
}

// moveWithID connects to one router after the other, and leaves each in a different way. No fault may cost it its id.
func moveWithID(a *app) {
	for last := false; !last; {
		last = a.ending()
		a.hostile = !last // the other routers may be down
		a.try(func(*Session) {
			for range 4 {
				began := a.history.Now()
				c := ClaimID(a, Pick(a.random, a.nodes...).appPort, "moving")
				a.think(20 * time.Second)
				if c.HasLostID() {
					a.report(history.ClientIDLost, began, "%v", Locked(c, func() any { return c.PeerClose }))
				}
				Pick(a.random, c.Close, c.Cut, c.FallSilent)()
			}
		})
	}
}

// competeForID holds an id that another instance wants too. Only a fault may let both have it, or take it from the holder.
func competeForID(a *app, holders *atomic.Int32) {
	for !a.ending() {
		a.try(func(*Session) {
			began := a.history.Now()
			c := ClaimID(a, a.node.appPort, "twins")
			if c.WasRefused() || !c.OffersUniqueID() { // a router that has just started may know no topic
				return
			}
			holders.Add(1)
			defer holders.Add(-1)
			for n := a.random.IntN(90); n >= 0 && Locked(c, func() bool { return c.PeerClose == nil && c.Err == nil }); n-- {
				if holders.Load() > 1 && a.calm() {
					a.report(history.ClientIDShared, began, "at router %s", a.node.ID)
				}
				time.Sleep(time.Second)
			}
			if c.HasLostID() && !a.hadFaultSince(began) {
				a.report(history.ClientIDLost, began, "the other instance has taken it")
			}
		})
		a.think(10 * time.Second)
	}
}
