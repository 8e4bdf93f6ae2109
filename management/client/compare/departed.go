package compare

import (
	"slices"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// The attributes of the entity types event and knownBroker that [Expected] reads.
var (
	DepartureAttributes   = []string{"what", "container", "time", "forgotten"}
	KnownBrokerAttributes = []string{"router", "online"}
)

// A Witness has the tables in which an interior router remembers other routers. Either may be nil.
type Witness struct{ KnownBrokers, Events *client.Table }

// Expected returns the sorted ids of the routers that a rollout must list even if they cannot be
// found: those of the roster, those with an offline broker, and those that have [Departed]. A router
// is absent if it is expected, and the caller has not found it.
func Expected(roster []string, witnesses []Witness, now time.Time) []string {
	ids := slices.Clone(roster)
	for _, w := range witnesses {
		ids = append(ids, Departed(w.Events, now)...)
		forEachRow(w.KnownBrokers, func(get func(string) any) {
			if id, ok := get("router").(string); ok && get("online") == false {
				ids = append(ids, id)
			}
		})
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Departed returns the routers that an interior router has lost, or seen leave, within
// problem.Window, unless they have been forgotten since or retired. Some may have returned. events may be nil.
func Departed(events *client.Table, now time.Time) (ids []string) {
	forEachRow(events, func(get func(string) any) {
		id, _ := get("container").(string)
		text, _ := get("time").(string)
		at, err := time.Parse(time.RFC3339, text)
		hasLeft := get("what") == "router lost" || get("what") == "router left"
		if hasLeft && id != "" && get("forgotten") != true && err == nil && now.Sub(at) < problem.Window {
			ids = append(ids, id)
		}
	})
	return ids
}

// forEachRow calls visit for each row of a table, which may be nil. get returns nil for an attribute
// that the router lacks.
func forEachRow(t *client.Table, visit func(get func(attribute string) any)) {
	if t == nil {
		return
	}
	for row := range t.All() {
		visit(func(attribute string) any {
			if i := t.Column(attribute); i >= 0 {
				return row[i]
			}
			return nil
		})
	}
}
