package timing

import (
	"math"
	"testing"
	"time"
)

func TestTimesOutlastWhatTheyWaitFor(t *testing.T) {
	for rule, c := range map[string]struct{ wait, awaited time.Duration }{
		"a starting router is dialled before it gives up":     {RedialLimit, max(ConnectorDelay, RedialInterval)},
		"clients wait for every neighbour's connector":        {JoinLimit, max(RedialLimit, EdgeConnectorDelay)},
		"a broker waits for replicas until routes converge":   {ReplicaPatience, JoinLimit},
		"a restarted broker waits for its consumers' routers": {ReconnectGrace, max(EdgeConnectorDelay, ConnectorDelay+RetryPatience)},
		"that wait can be extended":                           {MaxReconnectGrace, ReconnectGrace},
		"a temporary node waits for its broker's start":       {HostPatience, max(ReplicaPatience, MaxReconnectGrace)},
		"sends to a temporary node outlast its move":          {SendPatience, HostPatience + RetryPatience},
		"links to a temporary node outlast its move":          {NodeGrace, HostPatience + RetryPatience},
		"a broker remembers the messages that a router holds": {SendMemory, SendPatience},
		"a new connection outlasts the defence of its id":     {IDPatience, IDDefence},
		"a broker outlasts the registrar's decision":          {IDContest, IDPatience},
	} {
		if c.wait <= c.awaited {
			t.Errorf("%s: %v does not exceed %v", rule, c.wait, c.awaited)
		}
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	b := Backoff{First: 3, Max: 20}
	for failures, want := range map[int]time.Duration{-1: 0, 0: 0, 1: 3, 2: 6, 3: 12, 4: 20, 5: 20, math.MaxInt: 20} {
		if got := b.After(failures); got != want {
			t.Errorf("after %d failures: got %d, want %d", failures, got, want)
		}
	}
}
