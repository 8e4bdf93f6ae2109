package management

import (
	"cmp"
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/forwardloop"
	"qdrouter/internal/queuelink"
)

// This file checks the requests that set forwardTo on a queue or subscription.

// checkForwardLoop refuses a request that closes a loop among those of this router's queues that the requester may see.
func (a *Agent) checkForwardLoop(req *Request, e *config.Entity) error {
	if attributeText(req, "forwardTo") == "" {
		return nil
	}
	graph := forwardloop.NewGraph()
	graph.Add(e.Str("name"), e.Str("topic"), e.Str("forwardTo"))
	for _, owner := range a.brokers() {
		b := a.server.Broker(owner.Str("name"))
		if b == nil {
			continue
		}
		for _, q := range b.List(broker.AllKinds&^broker.KindTopic, tenantSpace(req)).Queues() {
			graph.Add(q.Definition.Name, q.Definition.Subscription.Topic, q.Definition.Forward.To)
		}
	}
	if err := graph.Check(e.Str("name"), e.Str("forwardTo")); err != nil {
		return badRequest("'forwardTo': %v", err)
	}
	return nil
}

// checkForwardRights refuses a forwardTo unless the requester's connection could move those messages itself (MG 9). Only the router of
// that connection has its policy, so the check precedes the choice of the router that answers.
func (a *Agent) checkForwardRights(req *Request) *Error {
	to := attributeText(req, "forwardTo")
	if to == "" {
		return nil
	}
	if req.envelope != nil && !req.envelope.checked {
		return &Error{StatusForbidden, "A router of an earlier release cannot pass on a request with forwardTo: connect to an upgraded router"}
	}
	rights := a.core.RightsOf(req.From.Connection)
	if req.requester.Restricted && (req.envelope == nil || rights == nil) {
		return &Error{StatusForbidden, "This router cannot check forwardTo against your sources and targets: make the request without naming a router"}
	}
	if rights == nil {
		return nil
	}
	user, space := req.requester.User, string(req.requester.Space)
	if req.requester.Forwarded { // the policy is that of an edge router
		for _, c := range a.core.Connections(req.From.Connection) {
			user, space = c.User, c.Tenant
		}
	}
	if target, ok := strings.CutPrefix(address.Plain(to), space); !ok || !rights.Targets.Has(target, user) {
		return &Error{StatusForbidden, fmt.Sprintf("The forwardTo '%s' is not among your targets", to)}
	}
	name, isSubscription := a.forwardSourceOf(req)
	source, ok := strings.CutPrefix(address.Plain(name), space)
	if !ok || !rights.Sources.Has(source, user) || (isSubscription && !opensSubscription(rights.Sources, source, user)) {
		return &Error{StatusForbidden, fmt.Sprintf("To set its forwardTo, you need '%s' among your sources", name)}
	}
	return nil
}

// forwardSourceOf returns the name of the queue or subscription that a CREATE or UPDATE is about.
func (a *Agent) forwardSourceOf(req *Request) (name string, isSubscription bool) {
	op, k := a.queueOperation(req)
	name, isSubscription = cmp.Or(req.text("name"), attributeText(req, "name")), k != nil && k.Name == "subscription"
	switch key, _ := selectorKey(req); {
	case op != opCreate && key == "identity":
		_, name, _ = strings.Cut(req.text(key), "/")
	case op == opCreate && isSubscription:
		prefix := subscribedTopic(req) + queuelink.DeclaredMark
		name = prefix + strings.TrimPrefix(name, prefix)
	}
	return name, isSubscription
}

// opensSubscription reports whether sources that have the name of a declared subscription are meant for it, and for all its topics.
func opensSubscription(sources *address.List, name, user string) bool {
	if topic, _, _ := queuelink.SplitDeclared(name); queuelink.IsWildcard(topic) && !sources.HasExactly(name) {
		if exact, covered := sources.Covers(address.Pattern(topic), user); !covered || exact > 0 {
			return false
		}
	}
	return !queuelink.LacksDeclared(sources, name, user)
}
