package router

import (
	"fmt"
	"testing"
)

// TestEventsEvictOnlyTheirGroup: a million different clients that connect and disconnect do not hide the loss of a router.
func TestEventsEvictOnlyTheirGroup(t *testing.T) {
	var r Router
	r.NoteEvent(Failure{What: RouterLost, Container: "B"})
	for i := range 10_000 {
		r.NoteEvent(Failure{What: ConnectionOpened, Container: fmt.Sprint("client", i)})
		r.NoteFailure(Failure{What: LinkRefused, Address: fmt.Sprint("a", i)})
	}
	all, lost := r.Events()
	if len(all) != 1+2*maxEvents || all[0].What != RouterLost || lost != 2*(10_000-maxEvents) {
		t.Errorf("%d events, the first %s, and %d evicted; want the router's loss first and only client events evicted", len(all), all[0].What, lost)
	}
	for i := 1; i < len(all); i++ {
		if all[i].ID <= all[i-1].ID {
			t.Fatalf("event %d is listed after %d", all[i].ID, all[i-1].ID)
		}
	}
}

// TestRepeatedEventsAreMerged: events of clients with generated container ids are merged, and those of named clients are not.
func TestRepeatedEventsAreMerged(t *testing.T) {
	var r Router
	for i, container := range []string{
		"0b8d4a1c-7d0b-4c77-a0a5-4e9c9fbdc2a1", "orders", "NCsYalk5WZq0-B7t_Kf3mXv1pRd8LhEo2uJgTi6c", "billing-7d9f8b6c5d-x2x4z-of-the-north",
	} {
		r.NoteEvent(Failure{What: ConnectionOpened, Host: fmt.Sprintf("10.0.0.1:%d", 1000+i), Container: container})
	}
	all, _ := r.Events()
	if len(all) != 3 || all[1].Count != 2 || all[1].ID != 3 || all[2].Container[:7] != "billing" {
		t.Errorf("events are %+v", all)
	}
}

// TestFailureReplacesClosedEvent: the failure that the transport reports later replaces the connection's closed event.
func TestFailureReplacesClosedEvent(t *testing.T) {
	var r Router
	for id := range uint64(3) {
		r.NoteEvent(Failure{What: ConnectionClosed, ConnectionID: id + 1, Host: "h:1"})
	}
	r.NoteFailure(Failure{What: ConnectionFailed, ConnectionID: 3, Host: "h:1", Reason: "why"})
	all, _ := r.Events()
	if len(all) != 2 || all[0].Count != 2 || all[1].Reason != "why" {
		t.Errorf("events are %+v", all)
	}
}

func TestSlowConsumersEvictNoRefusal(t *testing.T) {
	var r Router
	r.NoteFailure(Failure{What: LinkRefused, Address: "a"})
	for i := range 2 * maxEvents {
		r.NoteEvent(Failure{What: SlowConsumer, Address: fmt.Sprint("a", i)})
	}
	if all, _ := r.Events(); all[0].What != LinkRefused {
		t.Errorf("the oldest event is %s, want the refusal", all[0].What)
	}
}
