package management

import (
	"strconv"

	"qdrouter/amqp"
	"qdrouter/router"
)

var linkColumns = columns[router.LinkInfo]{
	"name":                   func(l *router.LinkInfo) any { return orNull(l.Name) },
	"identity":               func(l *router.LinkInfo) any { return strconv.FormatUint(l.ID, 10) },
	"type":                   func(*router.LinkInfo) any { return longLink },
	"linkName":               func(l *router.LinkInfo) any { return l.Name },
	"linkType":               func(l *router.LinkInfo) any { return l.Type },
	"linkDir":                func(l *router.LinkInfo) any { return directionName(l.Incoming) },
	"owningAddr":             func(l *router.LinkInfo) any { return orNull(l.OwningAddr) },
	"capacity":               func(l *router.LinkInfo) any { return l.Capacity },
	"peer":                   func(l *router.LinkInfo) any { return identityOrNull(l.Peer) },
	"connectionId":           func(l *router.LinkInfo) any { return strconv.FormatUint(l.ConnectionID, 10) },
	"adminStatus":            func(*router.LinkInfo) any { return "enabled" },
	"operStatus":             func(l *router.LinkInfo) any { return either(l.Up, "up", "down") },
	"undeliveredCount":       func(l *router.LinkInfo) any { return l.Undelivered },
	"unsettledCount":         func(l *router.LinkInfo) any { return l.Unsettled },
	"deliveryCount":          func(l *router.LinkInfo) any { return l.Deliveries },
	"presettledCount":        func(l *router.LinkInfo) any { return l.Presettled },
	"droppedPresettledCount": func(l *router.LinkInfo) any { return l.DroppedPresettled },
	"acceptedCount":          func(l *router.LinkInfo) any { return l.Accepted },
	"rejectedCount":          func(l *router.LinkInfo) any { return l.Rejected },
	"releasedCount":          func(l *router.LinkInfo) any { return l.Released },
	"modifiedCount":          func(l *router.LinkInfo) any { return l.Modified },
	"deliveriesDelayed1Sec":  func(l *router.LinkInfo) any { return l.Delayed1Sec },
	"deliveriesDelayed10Sec": func(l *router.LinkInfo) any { return l.Delayed10Sec },
	"deliveriesStuck":        func(l *router.LinkInfo) any { return l.Stuck },
	"ingressHistogram":       func(l *router.LinkInfo) any { return perRouterList(l.IngressHistogram) },
	"priority":               func(l *router.LinkInfo) any { return l.Priority },
	"settleRate":             func(l *router.LinkInfo) any { return l.SettleRate },
	"creditAvailable":        func(l *router.LinkInfo) any { return l.CreditAvailable },
	"zeroCreditSeconds":      func(l *router.LinkInfo) any { return l.ZeroCreditSeconds },
	"internal":               func(l *router.LinkInfo) any { return l.Internal },
	"blockedReason":          func(l *router.LinkInfo) any { return blockedReason(l.Blocked()) },
}

// blockedReason returns the value of the blockedReason attribute, which is null if b is nil.
func blockedReason(b *router.Blocked) any {
	if b == nil {
		return nil
	}
	reason := amqp.Map{{Key: "code", Value: b.Code}, {Key: "text", Value: b.Text}}
	if b.Connection != 0 {
		reason = append(reason, amqp.MapEntry{Key: "connection", Value: strconv.FormatUint(b.Connection, 10)})
	}
	if b.Moving {
		reason = append(reason, amqp.MapEntry{Key: "moving", Value: true})
	}
	return appendIfSet(appendIfSet(reason, "router", b.Router), "user", b.User)
}

// hideForeignBlocker returns the value of blockedReason for the tenant with that address space.
func hideForeignBlocker(value any, space string) any {
	m, _ := value.(amqp.Map)
	if user, named := m.Get("user"); !named || !isForeign(user, space) {
		return value
	}
	code, _ := m.Get("code")
	at, _ := m.Get("router")
	b := router.Blocked{Code: scalarText(code)}
	b.Router, _ = at.(string)
	_, b.Moving = m.Get("moving")
	return blockedReason(b.Anonymous())
}

// identityOrNull returns an identity as text, or nil for 0, which is never a valid identity.
func identityOrNull(id uint64) any {
	if id == 0 {
		return nil
	}
	return strconv.FormatUint(id, 10)
}

// perRouterList converts counters that are indexed by router. Unlike 1.19, which always sends 128 numbers, it does not pad the list
// with zeros: Proton clients silently lose every value after the first 65,535 in a message.
func perRouterList[T uint64 | int64](numbers []T) any {
	if numbers == nil {
		return nil
	}
	list := make(amqp.List, len(numbers))
	for i, n := range numbers {
		list[i] = n
	}
	return list
}

func linkRows(a *Agent, _ viewer) table {
	return &snapshot[router.LinkInfo]{a.core.Links(), linkColumns}
}

// updateLink answers UPDATE of a link. As in 1.19, the request succeeds and changes nothing (MG 7.11).
func updateLink(a *Agent, k *entityKind, req *Request) (any, error) {
	body, _ := req.Body.(amqp.Map)
	if admin, _ := body.Get("adminStatus"); admin == nil {
		return nil, badRequest("Bad Request")
	}
	return coreRead(a, k, req)
}
