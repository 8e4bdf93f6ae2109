package management

import (
	"strconv"

	"qdrouter/router"
)

// An eventRow is an event, with what has become of the router that it concerns.
type eventRow struct {
	router.Event
	forgotten any // nil unless the event is a router's departure
}

var eventColumns = columns[eventRow]{
	"name":     func(e *eventRow) any { return "event/" + strconv.FormatUint(e.ID, 10) },
	"identity": func(e *eventRow) any { return strconv.FormatUint(e.ID, 10) },
	"type":     func(*eventRow) any { return longEvent },
	"time":     func(e *eventRow) any { return e.Time.UTC().Format(eventTime) },
	"count":    func(e *eventRow) any { return e.Count },
	"what":     func(e *eventRow) any { return e.What },
	"reason":   func(e *eventRow) any { return orNull(e.Reason) },
	"address":  func(e *eventRow) any { return orNull(e.Address) },
	"linkDir":  func(e *eventRow) any { return orNull(e.Direction) },
	"linkName": func(e *eventRow) any { return orNull(e.Link) },
	"connectionId": func(e *eventRow) any {
		if e.ConnectionID == 0 {
			return nil
		}
		return strconv.FormatUint(e.ConnectionID, 10)
	},
	"host":      func(e *eventRow) any { return orNull(e.Host) },
	"container": func(e *eventRow) any { return orNull(e.Container) },
	"user":      func(e *eventRow) any { return orNull(e.User) },
	"where":     func(e *eventRow) any { return orNull(e.Where) },
	"forgotten": func(e *eventRow) any { return e.forgotten },
}

// eventTime is RFC 3339 with milliseconds, so that timestamps sort correctly as text.
const eventTime = "2006-01-02T15:04:05.000Z07:00"

func eventRows(a *Agent, _ viewer) table {
	all, _ := a.core.Events()
	rows := make([]eventRow, len(all))
	for i, e := range all {
		rows[i].Event = e
		if e.IsDeparture() {
			// A retired site may leave after its broker was forgotten, because a hub that was cut off still admits it.
			at := a.core.ForgottenAt(e.Container)
			rows[i].forgotten = at >= e.Time.UnixMilli() || (at != 0 && a.server.HasRetired(e.Container))
		}
	}
	return &snapshot[eventRow]{rows, eventColumns}
}
