package cluster

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/problem"
)

func TestJudge(t *testing.T) {
	leader, follower, silent := Status{State: Active}, Status{State: Ready}, Status{State: Silent}
	for name, c := range map[string]struct {
		self, other Status
		served      bool
		want        string
	}{
		"healthy":            {leader, follower, false, ""},
		"a member is silent": {leader, silent, false, "warning member-down "},
		"no majority":        {Status{State: Stalled}, silent, false, "critical no-leader warning member-down warning member-down "},
		"cut off alone":      {Status{State: Stalled}, silent, true, "warning member-down "},
		"impaired":           {Status{State: Ready, Why: "its disk is nearly full"}, leader, true, "warning member-down "},
		"wrong clock":        {Status{State: Ready, Skew: -time.Hour}, leader, true, "warning clock-skew "},
		"deposed once":       {Status{State: Ready, Deposed: 1}, leader, true, ""},
		"deposed twice":      {Status{State: Ready, Deposed: 2}, leader, true, "warning elections "},
		"slow follower":      {Status{State: Ready, Slow: true, SyncTime: new(time.Second)}, leader, true, "warning slow-disk "},
		"slow leader":        {Status{State: Active, Slow: true, SyncTime: new(time.Second)}, follower, false, "critical slow-disk "},
	} {
		got := ""
		judge("c", c.self, []Status{c.other}, c.served, func(p problem.Problem) { got += fmt.Sprintf("%v %s ", p.Severity, p.Kind) })
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// QUEUE 13.8
func TestMemberThatWaitsToBeAddedReportsOnlyItself(t *testing.T) {
	t.Parallel()
	var answer atomic.Value
	answer.Store(`{"Error":"unknown","Unlisted":true}`)
	m := startMember(t, optionsWithPeer(t, t.TempDir(), scriptedPeer(t, &answer)))
	defer m.Close()
	m.pollPeers()
	var got []string
	m.DetectProblems(false, func(p problem.Problem) { got = append(got, p.Text) })
	if len(got) != 1 || !strings.HasPrefix(got[0], "Member n2 of the cluster c is STARTING") {
		t.Errorf("the problems are %q, want only that of n2", got)
	}
}
