package incident

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

// A repeated failure is counted and moves to the end. A new one evicts the oldest, and every text is truncated to the limit.
func TestFailuresAreBounded(t *testing.T) {
	var h History
	h.NoteFailure(Occurred(Failure{What: LinkRefused, Reason: "r", Host: "::1:1", Link: "a"}, time.Time{}))
	h.NoteFailure(Occurred(Failure{What: ConnectionRefused, Reason: "r", Host: "h:1"}, time.Time{}))
	h.NoteFailure(Occurred(Failure{What: LinkRefused, Reason: "r", Host: "::1:2", Link: "b"}, time.Time{}))
	f := h.Failures()
	if f.LinksRefused != 2 || f.ConnectionsRefused != 1 || f.ConnectionsFailed != 0 {
		t.Errorf("counts %d %d %d, want 2 1 0", f.LinksRefused, f.ConnectionsRefused, f.ConnectionsFailed)
	}
	if len(f.Recent) != 2 || f.Recent[1].Count != 2 || f.Recent[1].Link != "b" || f.Recent[0].Count != 1 {
		t.Errorf("recent %+v", f.Recent)
	}
	for i := range 3 * maxFailures {
		h.NoteFailure(Occurred(Failure{What: ConnectorFailed, Reason: fmt.Sprint(i, strings.Repeat("x", 1000))}, time.Time{}))
	}
	f = h.Failures()
	if len(f.Recent) != maxFailures || !strings.HasPrefix(f.Recent[0].Reason, fmt.Sprint(2*maxFailures)) {
		t.Errorf("%d failures, the oldest %.10s", len(f.Recent), f.Recent[0].Reason)
	}
	if n := len(f.Recent[0].Reason); n != maxFailureText {
		t.Errorf("the reason has %d bytes, want maxFailureText", n)
	}
}

// TestEventsEvictOnlyTheirGroup: a million different clients that connect and disconnect do not hide the loss of a router.
func TestEventsEvictOnlyTheirGroup(t *testing.T) {
	var h History
	h.NoteEvent(Occurred(Failure{What: RouterLost, Container: "B"}, time.Time{}))
	for i := range 10_000 {
		h.NoteEvent(Occurred(Failure{What: ConnectionOpened, Container: fmt.Sprint("client", i)}, time.Time{}))
		h.NoteFailure(Occurred(Failure{What: LinkRefused, Address: fmt.Sprint("a", i)}, time.Time{}))
	}
	all, lost := h.Events()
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
	var h History
	for i, container := range []string{
		"0b8d4a1c-7d0b-4c77-a0a5-4e9c9fbdc2a1", "orders", "NCsYalk5WZq0-B7t_Kf3mXv1pRd8LhEo2uJgTi6c", "billing-7d9f8b6c5d-x2x4z-of-the-north",
	} {
		h.NoteEvent(Occurred(Failure{What: ConnectionOpened, Host: fmt.Sprintf("10.0.0.1:%d", 1000+i), Container: container}, time.Time{}))
	}
	all, _ := h.Events()
	if len(all) != 3 || all[1].Count != 2 || all[1].ID != 3 || all[2].Container[:7] != "billing" {
		t.Errorf("events are %+v", all)
	}
}

// TestFailureReplacesClosedEvent: the failure that the transport reports later replaces the connection's closed event.
func TestFailureReplacesClosedEvent(t *testing.T) {
	var h History
	for id := range uint64(3) {
		h.NoteEvent(Occurred(Failure{What: ConnectionClosed, ConnectionID: id + 1, Host: "h:1"}, time.Time{}))
	}
	h.NoteFailure(Occurred(Failure{What: ConnectionFailed, ConnectionID: 3, Host: "h:1", Reason: "why"}, time.Time{}))
	all, _ := h.Events()
	if len(all) != 2 || all[0].Count != 2 || all[1].Reason != "why" {
		t.Errorf("events are %+v", all)
	}
}

func TestSlowConsumersEvictNoRefusal(t *testing.T) {
	var h History
	h.NoteFailure(Occurred(Failure{What: LinkRefused, Address: "a"}, time.Time{}))
	for i := range 2 * maxEvents {
		h.NoteEvent(Occurred(Failure{What: SlowConsumer, Address: fmt.Sprint("a", i)}, time.Time{}))
	}
	if all, _ := h.Events(); all[0].What != LinkRefused {
		t.Errorf("the oldest event is %s, want the refusal", all[0].What)
	}
}

// Two occurrences are one entry unless they differ in a field that identifies the cause.
func TestWhichFieldsSeparateEntries(t *testing.T) {
	first := Failure{What: LinkRefused, Host: "h:1"}
	separates := map[string]bool{"What": true, "Reason": true, "Where": true, "Host": true, "Container": true, "User": true, "Direction": true, "Address": true}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Failure]()) {
		second := first
		switch v := reflect.ValueOf(&second).Elem().FieldByIndex(field.Index); v.Kind() {
		case reflect.String:
			v.SetString("other")
		case reflect.Uint64:
			v.SetUint(7)
		}
		var h History
		h.NoteFailure(Occurred(first, time.Unix(1, 0)))
		h.NoteFailure(Occurred(second, time.Unix(2, 0)))
		events, _ := h.Events()
		if n := len(h.Failures().Recent); n != len(events) || (n == 2) != separates[field.Name] {
			t.Errorf("another %s gives %d failures and %d events, want two of each: %v", field.Name, n, len(events), separates[field.Name])
		}
	}
}

func TestEachKindEvictsOnlyItsGroup(t *testing.T) {
	for old, group := range eventGroupOf {
		for flood := range eventGroupOf {
			var h History
			h.NoteEvent(Failure{What: old})
			for i := range maxEvents {
				h.NoteEvent(Failure{What: flood, Address: fmt.Sprint(i)})
			}
			if all, _ := h.Events(); (all[0].ID != 1) != (eventGroupOf[flood] == group) {
				t.Errorf("after a flood of %q, %q is evicted: %v", flood, old, all[0].ID != 1)
			}
		}
	}
}
