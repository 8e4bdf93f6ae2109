package management

import (
	"maps"
	"slices"
	"strconv"

	"qdrouter/amqp"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// LinkRoutes manages the running link routes; *linkroute.LinkRoutes implements it. Its methods may be called from any goroutine,
// and lists are in creation order. The methods that end in For manage connection-scoped link routes.
type LinkRoutes interface {
	Add(linkroute.LinkRoute) (linkroute.LinkRoute, error)
	Delete(id uint64) error
	List(only ...uint64) []linkroute.LinkRoute

	AddFor(connection uint64, l linkroute.LinkRoute) (linkroute.LinkRoute, error)
	DeleteFor(connection, id uint64) error
	ListFor(connection uint64) []linkroute.LinkRoute
}

var linkRouteColumns = columns[linkroute.LinkRoute]{
	"name":              func(l *linkroute.LinkRoute) any { return orNull(l.Name) },
	"identity":          func(l *linkroute.LinkRoute) any { return strconv.FormatUint(l.ID, 10) },
	"type":              func(*linkroute.LinkRoute) any { return longLinkRoute },
	"prefix":            func(l *linkroute.LinkRoute) any { return orNull(l.Prefix) },
	"pattern":           func(l *linkroute.LinkRoute) any { return orNull(l.Pattern) },
	"distribution":      func(*linkroute.LinkRoute) any { return router.LinkBalanced.String() },
	"connection":        func(l *linkroute.LinkRoute) any { return orNull(l.Connection) },
	"containerId":       func(l *linkroute.LinkRoute) any { return orNull(l.ContainerID) },
	"direction":         func(l *linkroute.LinkRoute) any { return l.Direction },
	"dir":               func(l *linkroute.LinkRoute) any { return l.Direction },
	"addExternalPrefix": func(l *linkroute.LinkRoute) any { return orNull(l.AddExternalPrefix) },
	"delExternalPrefix": func(l *linkroute.LinkRoute) any { return orNull(l.DelExternalPrefix) },
	"subscriptionNames": func(l *linkroute.LinkRoute) any {
		if l.NamesByClient {
			return "client"
		}
		return "edge"
	},
	"subscriptionOwners": func(l *linkroute.LinkRoute) any {
		if len(l.SubscriptionOwners) == 0 {
			return nil
		}
		var owners amqp.Map
		for _, broker := range slices.Sorted(maps.Keys(l.SubscriptionOwners)) {
			owners = append(owners, amqp.MapEntry{Key: broker, Value: l.SubscriptionOwners[broker]})
		}
		return owners
	},
	"operStatus": func(l *linkroute.LinkRoute) any {
		if l.Active {
			return "active"
		}
		return "inactive"
	},
}

var connectionLinkRouteColumns = columns[linkroute.LinkRoute]{
	"name":        linkRouteColumns["name"],
	"identity":    linkRouteColumns["identity"],
	"type":        func(*linkroute.LinkRoute) any { return longConnectionLinkRoute },
	"pattern":     linkRouteColumns["pattern"],
	"direction":   linkRouteColumns["direction"],
	"containerId": linkRouteColumns["containerId"],
}

func linkRouteRows(a *Agent, _ viewer) table {
	return &snapshot[linkroute.LinkRoute]{a.linkRoutes.List(), linkRouteColumns}
}

// connectionLinkRouteRows returns only the link routes of the requesting connection (RT L24).
func connectionLinkRouteRows(a *Agent, from viewer) table {
	return &snapshot[linkroute.LinkRoute]{a.linkRoutes.ListFor(from.Connection), connectionLinkRouteColumns}
}

// createLinkRoute adds the link route that a CREATE describes, and returns its attributes (MG 7.6). The checks and error texts are
// those of 1.19's core.
func createLinkRoute(a *Agent, k *entityKind, req *Request) (any, error) {
	if _, isMap := req.Body.(amqp.Map); !isMap {
		return nil, badRequest("Body of request must be a map")
	}
	body, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	given := func(name string) bool { return body[name] != nil }
	direction := "direction"
	if !given(direction) && given("dir") {
		direction = "dir"
		a.warningf("The 'dir' attribute of linkRoute has been deprecated. Use 'direction' instead")
	}
	switch {
	case given("connection") && given("containerId"):
		return nil, badRequest("%s", linkroute.ErrBothSelectors)
	case !given(direction):
		return nil, badRequest("%s", linkroute.ErrNoDirection)
	}
	if err := checkNonEmptyString(body, "prefix", "Prefix"); err != nil {
		return nil, err
	}
	if err := checkNonEmptyString(body, "pattern", "Pattern"); err != nil {
		return nil, err
	}
	if given("distribution") && k.Attribute("distribution").Tag(body["distribution"]) != router.LinkBalanced.String() {
		return nil, badRequest("%s", linkroute.ErrDistribution)
	}
	names := k.Attribute("subscriptionNames").Tag(body["subscriptionNames"])
	if given("subscriptionNames") && names != "edge" && names != "client" {
		return nil, badRequest("subscriptionNames must be edge or client")
	}
	wanted := linkroute.LinkRoute{
		Name: req.text("name"), Prefix: scalarText(body["prefix"]), Pattern: scalarText(body["pattern"]),
		Direction: k.Attribute("direction").Tag(body[direction]), Connection: scalarText(body["connection"]), ContainerID: scalarText(body["containerId"]),
		AddExternalPrefix: scalarText(body["addExternalPrefix"]), DelExternalPrefix: scalarText(body["delExternalPrefix"]),
		NamesByClient: names == "client", Embedded: req.forQueue,
	}
	if wanted.Name == "" {
		wanted.Name = scalarText(body["name"])
	}
	made, err := a.linkRoutes.Add(wanted)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[linkroute.LinkRoute]{[]linkroute.LinkRoute{made}, linkRouteColumns}, 0), nil
}

// checkNonEmptyString refuses body[name] if it is present but is not a non-empty string (RT F8). title names the attribute in the
// error.
func checkNonEmptyString(body map[string]any, name, title string) error {
	if body[name] == nil {
		return nil
	}
	if s, ok := body[name].(string); !ok || s == "" {
		return badRequest("%s must be a non-empty string type", title)
	}
	return nil
}

// createConnectionLinkRoute adds a link route whose links the requesting connection serves, and returns its attributes (RT L23).
// The requester needs the permission RouteLinks.
func createConnectionLinkRoute(a *Agent, k *entityKind, req *Request) (any, error) {
	if !req.requester.RouteLinks {
		return nil, errForbidden
	}
	if _, isMap := req.Body.(amqp.Map); !isMap {
		return nil, badRequest("Body of request must be a map")
	}
	body, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	if body["pattern"] == nil {
		return nil, badRequest("%s", linkroute.ErrNoPattern)
	}
	if err := checkNonEmptyString(body, "pattern", "Pattern"); err != nil {
		return nil, err
	}
	if body["direction"] == nil {
		return nil, badRequest("Missing value for 'direction'")
	}
	wanted := linkroute.LinkRoute{Name: req.text("name"), Pattern: scalarText(body["pattern"]), Direction: k.Attribute("direction").Tag(body["direction"])}
	if wanted.Name == "" {
		wanted.Name = scalarText(body["name"])
	}
	wanted.Owner = a.ownerOfPatterns(req)
	made, err := a.linkRoutes.AddFor(req.From.Connection, wanted)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[linkroute.LinkRoute]{[]linkroute.LinkRoute{made}, connectionLinkRouteColumns}, 0), nil
}
