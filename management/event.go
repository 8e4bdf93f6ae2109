package management

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/router"
)

var eventColumns = columns[router.Event]{
	"name":     func(e *router.Event) any { return "event/" + strconv.FormatUint(e.ID, 10) },
	"identity": func(e *router.Event) any { return strconv.FormatUint(e.ID, 10) },
	"type":     func(*router.Event) any { return longEvent },
	"time":     func(e *router.Event) any { return e.Time.UTC().Format(eventTime) },
	"count":    func(e *router.Event) any { return e.Count },
	"what":     func(e *router.Event) any { return e.What },
	"reason":   func(e *router.Event) any { return orNull(e.Reason) },
	"address":  func(e *router.Event) any { return orNull(e.Address) },
	"linkDir":  func(e *router.Event) any { return orNull(e.Direction) },
	"linkName": func(e *router.Event) any { return orNull(e.Link) },
	"connectionId": func(e *router.Event) any {
		if e.ConnectionID == 0 {
			return nil
		}
		return strconv.FormatUint(e.ConnectionID, 10)
	},
	"host":      func(e *router.Event) any { return orNull(e.Host) },
	"container": func(e *router.Event) any { return orNull(e.Container) },
	"user":      func(e *router.Event) any { return orNull(e.User) },
	"where":     func(e *router.Event) any { return orNull(e.Where) },
}

// eventTime is RFC 3339 with milliseconds, so that timestamps sort correctly as text.
const eventTime = "2006-01-02T15:04:05.000Z07:00"

func eventRows(a *Agent, _ Asker) table {
	all, _ := a.core.Events()
	return &snapshot[router.Event]{all, eventColumns}
}

// describeRequest returns the operation, its object and its attributes, without secrets.
func describeRequest(op string, req *Request) string {
	var text []string
	for _, word := range []string{strings.ToLower(op), shortTypeName(cmp.Or(req.text("type"), req.text("entityType"))), req.text("name"), req.text("identity")} {
		if word != "" {
			text = append(text, string(appendLogged(nil, "", word)))
		}
	}
	if to := req.text("to"); to != "" { // the destination of MOVE
		text = append(text, "to", string(appendLogged(nil, "", to)))
	}
	if body, _ := req.Body.(amqp.Map); len(body) > 0 {
		text = append(text, string(appendLogged(nil, "", body)))
	}
	return strings.Join(text, " ")
}

// describeRequester names the sender of a request for the log.
func describeRequester(req *Request) string {
	who := req.requester
	switch {
	case req.From.Connection == 0:
		return "the router itself"
	case who.Forwarded && who.User == "":
		return fmt.Sprintf("an unknown user of router %s [C%d]", routerOfReplyTo(req.ReplyTo, who.Container), req.From.Connection)
	case who.Forwarded:
		return fmt.Sprintf("user '%s' of router %s [C%d]", who.User, routerOfReplyTo(req.ReplyTo, who.Container), req.From.Connection)
	}
	return fmt.Sprintf("user '%s' at %s [C%d]", cmp.Or(who.User, "anonymous"), who.Host, req.From.Connection)
}

// shortTypeName returns the short name of a type, or typeName if the type is unknown.
func shortTypeName(typeName string) string {
	if t := config.TypeByName(typeName); t != nil {
		return t.ShortName()
	}
	return typeName
}

// routerOfReplyTo returns the router id in a reply address, amqp:/_topo/AREA/ID/… or amqp:/_edge/ID/…. For any other address it
// returns otherwise.
func routerOfReplyTo(replyTo, otherwise string) string {
	parts := strings.Split(strings.TrimPrefix(replyTo, "amqp:/"), "/")
	switch {
	case len(parts) > 3 && parts[0] == "_topo":
		return parts[2]
	case len(parts) > 2 && parts[0] == "_edge":
		return parts[1]
	}
	return otherwise
}

// changesState reports whether an operation modifies the router, and so is recorded as an event.
func changesState(op string) bool { return !config.Looks(op) && op != "BROWSE" && op != "CALLME" }
