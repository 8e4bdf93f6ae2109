package management

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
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
	seen := map[string]bool{"": true}
	for open := []string{e.Str("forwardTo")}; len(open) > 0; open = open[1:] { // only the queues beyond the new target can be in the loop
		name := address.Plain(open[0])
		if seen[name] {
			continue
		}
		seen[name] = true
		for _, d := range a.queuesFedBy(name, tenantSpace(req)) {
			graph.Add(d.Name, d.Subscription.Topic, d.Forward.To)
			open = append(open, d.Forward.To)
		}
	}
	if err := graph.Check(e.Str("name"), e.Str("forwardTo")); err != nil {
		return badRequest("'forwardTo': %v", err)
	}
	return nil
}

// queuesFedBy returns the result of Broker.FedBy for all brokers, within an address space.
func (a *Agent) queuesFedBy(name, space string) (all []queue.Definition) {
	for _, owner := range a.brokers() {
		if b := a.server.Broker(owner.Str("name")); b != nil {
			all = append(all, b.FedBy(name)...)
		}
	}
	return slices.DeleteFunc(all, func(d queue.Definition) bool { return !strings.HasPrefix(address.Plain(d.Name), space) })
}

// checkForwardRights refuses a forwardTo unless the requester's connection could move those messages itself (MG 9). Only the router of
// that connection has its policy, so the check precedes the choice of the router that answers.
func (a *Agent) checkForwardRights(req *Request) *statusError {
	return a.checkRightToForward(req, attributeText(req, "forwardTo"))
}

// vouchesForForwarding reports whether the routers so far have checked a request's forwardTo, or would allow any.
func vouchesForForwarding(req *Request) bool {
	return (req.envelope == nil || req.envelope.checked) && (!req.requester.Restricted || attributeText(req, "forwardTo") != "")
}

// checkNewSelector treats another selector for a subscription that forwards as a request for its forwardTo. e has the new settings.
func (a *Agent) checkNewSelector(req *Request, was string, e *config.Entity) error {
	if req.requester == nil || e.Str("selector") == was {
		return nil
	}
	if refusal := a.checkRightToForward(req, e.Str("forwardTo")); refusal != nil {
		return refusal
	}
	return nil
}

// A payer is who is charged for a queue or subscription that a request defines. The zero value is the configuration.
type payer struct {
	space string // of the tenant, or ""
	user  string // for its forwarding
}

func payerOf(req *Request) payer {
	if req.requester == nil {
		return payer{}
	}
	return payer{tenantSpace(req), req.requester.QuotaUser}
}

func (a *Agent) checkRightToForward(req *Request, to string) *statusError {
	if to == "" {
		return nil
	}
	if req.envelope != nil && !req.envelope.checked {
		return &statusError{statusForbidden, "Your router has not checked your right to forward: state forwardTo in the request"}
	}
	rights := a.core.RightsOf(req.From.Connection)
	if req.requester.Forwarded && req.requester.Restricted && (req.envelope == nil || rights == nil) {
		return &statusError{statusForbidden, "This router cannot check forwardTo against your sources and targets: make the request without naming a router"}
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
		return &statusError{statusForbidden, fmt.Sprintf("The forwardTo '%s' is not among your targets", to)}
	}
	name, isSubscription := a.forwardSourceOf(req)
	source, ok := strings.CutPrefix(address.Plain(name), space)
	if !ok || !rights.Sources.Has(source, user) || rights.LacksDeadLetters(source, user) || (isSubscription && !opensSubscription(rights.Sources, source, user)) {
		return &statusError{statusForbidden, fmt.Sprintf("To forward its messages, you need '%s' among your sources", name)}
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

// forwardRouters returns the routers that have the address in a queue's forwardTo, or nil if it does not forward.
func (q *queueRow) forwardRouters() any {
	if q.Definition.Forward.To == "" || q.names == nil {
		return nil
	}
	ids := amqp.List{}
	for _, id := range q.names.RoutersWith(address.Plain(q.Definition.Forward.To)) {
		ids = append(ids, id)
	}
	return ids
}
