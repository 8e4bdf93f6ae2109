package router

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// TestInstance: a router's instance is the next full second (IR 2.3), and it sends no HELLO before then. Neighbours can therefore
// detect a restart, even within one second (IR 2.11).
func TestInstance(t *testing.T) {
	g := newRig(t, func(o *Options) { o.Mode = Interior })
	instance := g.r.Nodes()[0].Instance
	if want := g.r.start.Unix() + 1; instance != want || instance != int64(int32(instance)) {
		t.Errorf("instance %d of a start at %v, want %d", instance, g.r.start, want)
	}
	if line := fmt.Sprintf("Router Engine Instantiated: id=R instance=%d", instance); !slices.Contains(g.log.take("ROUTER"), line) {
		t.Errorf("no log line %q", line)
	}
	g.inCore(func(*Core) {
		if due := g.r.core.linkState.Due(); due.Before(time.Unix(instance, 0)) {
			t.Errorf("the first HELLO is due at %v, before the instance time %d", due, instance)
		}
	})
}
