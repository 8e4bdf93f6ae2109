package compare

import (
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// DepartureAttributes are the attributes of the entity type event that [Departed] reads, in its order.
var DepartureAttributes = []string{"what", "container", "time"}

// Departed returns the routers that an interior router has lost, or seen leave, within
// problem.Window. Some may have returned. events may be nil.
func Departed(events *client.Table, now time.Time) (ids []string) {
	if events == nil || len(events.Names) != len(DepartureAttributes) {
		return nil
	}
	for row := range events.All() {
		id, _ := row[1].(string)
		text, _ := row[2].(string)
		at, err := time.Parse(time.RFC3339, text)
		if (row[0] == "router lost" || row[0] == "router left") && id != "" && err == nil && now.Sub(at) < problem.Window {
			ids = append(ids, id)
		}
	}
	return ids
}
