package server

import (
	"slices"
	"strings"
	"testing"
)

func TestJoinWaitIsChecked(t *testing.T) {
	for _, c := range []struct{ mode, seconds, want string }{
		{"interior", "0", "must be 1 to 3600"},
		{"edge", "3601", "must be 1 to 3600"},
		{"standalone", "5", "needs mode interior or edge"},
	} {
		_, err := Check(parse(t, section("router", "mode: "+c.mode, "id: A", "joinWaitSeconds: "+c.seconds)))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("mode %s with joinWaitSeconds %s: got %v, want an error that contains %q", c.mode, c.seconds, err, c.want)
		}
	}
}

// QUEUE 2.11: a router that waits for the directory is not ready, and a waiting client does not keep it from stopping.
func TestJoiningRouterIsNotReady(t *testing.T) {
	r := start(t, section("router", "mode: interior", "id: A", "joinWaitSeconds: 1h")+listenerL)
	reasons := r.notReadyReasons()
	if !slices.ContainsFunc(reasons, func(why string) bool { return strings.Contains(why, "waiting for other routers") }) {
		t.Errorf("the reasons for not being ready are %q, want one about other routers", reasons)
	}
	nc := r.dialTo("l")
	eventually(t, "the accepted connection", func() bool {
		_, _, current := r.limiter.counts()
		return current == 1
	})
	r.shutDown()
	wantEOF(t, nc)
}
