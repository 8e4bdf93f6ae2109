package sites

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// These tests change generateQueueEvents at a site whose replica is promoted by force.

func TestPromotedQueueTakesEverySyncOfItsSource(t *testing.T) {
	t.Parallel()
	for _, events := range []int{0, 1} {
		Simulated(t, fmt.Sprint("after mode ", events), func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			heal := t.CutOff(p.Second)
			time.Sleep(30 * time.Second)
			p.Second.PromoteAll(true)
			for _, body := range []string{"1", "2"} {
				p.First.Agent(t).ChangeQueue("orders", "generateQueueEvents", events)
				p.First.Publish("orders", body)
				p.First.Agent(t).ChangeQueue("orders", "generateQueueEvents", 2)
				time.Sleep(time.Second)
			}
			heal()
			time.Sleep(2 * time.Minute)
			p.First.AwaitReplica("orders", 2)
			p.Hub.ExpectQueued("orders", "1", "2")
		})
	}
}

func TestReplicationStaysOnDuringAHandover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		p.First.Publish("orders", "delays the handover")
		p.First.Connect(t).Receiver("orders").Fetch("delays the handover")
		p.Second.Agent(t).Must("PROMOTE", "queue", "orders", Attributes{"force": true})
		p.First.AwaitLog("handing it over")
		_, err := p.First.Agent(t).Update("queue", "orders", Attributes{"generateQueueEvents": 0})
		if err == nil || !strings.Contains(err.Error(), "until its messages have been sent") {
			t.Errorf("the update has the result %v, want a refusal for the handover", err)
		}
	})
}

// The directory does not know a queue without a waypoint, so only the bridge can demote it.
func TestQueueIsDemotedWhenItsReplicationIsOnAgain(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "plain", "waypoint": "no", "generateQueueEvents": 2})}, nil)
		p.Second.AwaitReplica("plain", 0)
		heal := t.CutOff(p.Second)
		time.Sleep(30 * time.Second)
		p.First.Agent(t).ChangeQueue("plain", "generateQueueEvents", 0)
		p.Second.PromoteAll(true)
		heal()
		time.Sleep(time.Minute)
		p.First.Agent(t).ChangeQueue("plain", "generateQueueEvents", 2)
		p.First.AwaitReplica("plain", 0)
	})
}
