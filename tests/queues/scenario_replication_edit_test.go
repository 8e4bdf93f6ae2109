package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// These tests change generateQueueEvents at a site whose replica is promoted by force.

func TestPromotedQueueTakesEverySyncOfItsSource(t *testing.T) {
	t.Parallel()
	for _, events := range []int{0, 1} {
		simulated(t, fmt.Sprint("after mode ", events), func(t *simulation) {
			p := startSitePair(t, nil, nil)
			heal := t.cutOff(p.second)
			time.Sleep(30 * time.Second)
			p.second.promoteAll(true)
			for _, body := range []string{"1", "2"} {
				p.first.agent(t).changeQueue("orders", "generateQueueEvents", events)
				p.first.publish("orders", body)
				p.first.agent(t).changeQueue("orders", "generateQueueEvents", 2)
				time.Sleep(time.Second)
			}
			heal()
			time.Sleep(2 * time.Minute)
			p.first.awaitReplica("orders", 2)
			p.hub.expectQueued("orders", "1", "2")
		})
	}
}

func TestReplicationStaysOnDuringAHandover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		p.first.publish("orders", "delays the handover")
		p.first.connect(t).receiver("orders").fetch("delays the handover")
		p.second.agent(t).must("PROMOTE", "queue", "orders", attributes{"force": true})
		p.first.awaitLog("handing it over")
		_, err := p.first.agent(t).update("queue", "orders", attributes{"generateQueueEvents": 0})
		if err == nil || !strings.Contains(err.Error(), "until its messages have been sent") {
			t.Errorf("the update has the result %v, want a refusal for the handover", err)
		}
	})
}

// The directory does not know a queue without a waypoint, so only the bridge can demote it.
func TestQueueIsDemotedWhenItsReplicationIsOnAgain(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{section("queue", attributes{"name": "plain", "waypoint": "no", "generateQueueEvents": 2})}, nil)
		p.second.awaitReplica("plain", 0)
		heal := t.cutOff(p.second)
		time.Sleep(30 * time.Second)
		p.first.agent(t).changeQueue("plain", "generateQueueEvents", 0)
		p.second.promoteAll(true)
		heal()
		time.Sleep(time.Minute)
		p.first.agent(t).changeQueue("plain", "generateQueueEvents", 2)
		p.first.awaitReplica("plain", 0)
	})
}
