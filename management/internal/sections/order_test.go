package sections

import (
	"slices"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

func parseFile(t *testing.T, text string) *config.Config {
	t.Helper()
	c, err := config.Parse("test.conf", config.FormatConf, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSectionsFollowTheirTargets(t *testing.T) {
	file := parseFile(t, `
broker {
 name: b
}
queue {
 name: orders
 deadLetterAddress: dead
 expiryAddress: late::kept
}
queue {
 name: parked
}
topic {
 name: dead
 deadLetterAddress: parked
 expiryAddress: dead::audit
}
topicTemplate {
 prefix: late
}
subscription {
 name: dead::audit
}
subscription {
 name: late::kept
}
`)
	var got []string
	for _, e := range Order(Listed(file)) {
		got = append(got, e.Str("name"))
	}
	if want := []string{"parked", "dead", "dead::audit", "late::kept", "orders"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTargetIsRemovedOnlyAfterItsLastUse(t *testing.T) {
	running := parseFile(t, "queue {\n name: q\n}\nqueue {\n name: dead\n}\n")
	edited, removed := running.Of("queue")[:1], running.Of("queue")[1:]
	for i := range 8 {
		ofSection, ofTemplate, editFails := i&1 != 0, i&2 != 0, i&4 != 0
		h := fakeHost{"q": {Name: "q", Waypoint: true}, "dead": {Name: "dead", Waypoint: true}}
		if ofSection {
			h["q"].DeadLetterAddress = "dead"
		}
		if ofTemplate {
			h["t/1"] = &queue.Definition{Name: "t/1", DeadLetterAddress: "dead"}
		}
		removals := PlanRemovals(h, running, removed, edited)
		if editFails {
			KeepForFailed(h, removals, edited)
		}
		if r := removals[0]; r.Postponed != ofSection || (r.Refusal != nil) != (ofTemplate || (ofSection && editFails)) {
			t.Errorf("target of a section %v, of a template %v, the edit fails %v: got %+v", ofSection, ofTemplate, editFails, r)
		}
	}
}
