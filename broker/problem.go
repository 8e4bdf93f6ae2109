package broker

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// This file finds the problems of the broker as a whole, and problem_node.go those of a queue or
// topic (MG 18).

// DetectProblems raises the broker's current problems. router is the id of its router. A cluster's
// follower has none.
func (b *Broker) DetectProblems(router string, raise problem.Raise) {
	name := b.opts.Name
	b.Info().Store.DetectProblems(name, router, raise)
	if b.elsewhere != nil {
		return
	}
	if u := b.Usage(); u.Memory >= u.MemoryLimit/10*9 {
		raise(problem.BrokerMemory.New(problem.Warning, name, "Broker %s of router %s uses %s of its %s of memory (maxMemory)",
			name, router, problem.Size(u.Memory), problem.Size(u.MemoryLimit)))
	}
	k, y := b.lockYielding()
	defer k.unlock()
	if k.closed {
		return
	}
	k.detectQuotas(router, raise)
	k.findIdleTargets(y)
	for _, n := range k.nodes {
		n.detectReplication(k, router, raise)
		for _, f := range n.judge(k, problem.Info) {
			raise(k.listed(&f))
		}
		k.work++
		y.yieldIfDue()
	}
}

// listed converts a finding into an entry for the router's problem list. It adds the address and
// the client's location to the text, and hides the entry from a tenant if it names a client outside
// that tenant.
func (k *core) listed(f *problem.Finding) problem.Problem {
	p, state := f.Problem, ""
	if f.Severity >= problem.Warning && (f.Kind == problem.QueueFull || f.Kind == problem.DeadLettersWait || f.Code == "forward-wait") {
		state = " is blocked"
	}
	p.Text = fmt.Sprintf("Address %s%s: %s", p.Address, state, p.Text)
	if c := f.Client; c != nil {
		if space := unquoted(queuelink.TenantOf(c.User)); space == "" || !strings.HasPrefix(p.Owner, space) {
			p.Owner = ""
		}
		if c.Router != "" {
			p.Connection = c.Connection
		}
		if p.Connection != 0 && c.Router != k.opts.Router {
			p.ClientRouter = c.Router
			p.Text += p.ClientPlace()
		}
	}
	return p
}

// unquoted returns the text in a result of queuelink.TenantOf or PersonOf, or "".
func unquoted(quoted string) string {
	text, _ := strconv.Unquote(quoted)
	return text
}

func (k *core) detectQuotas(router string, raise problem.Raise) {
	for _, q := range k.quotas.NearlyUsed() {
		used, limit := problem.Size(q.Used), problem.Size(q.Limit)
		if strings.HasPrefix(q.Setting, "maxQueues") {
			used, limit = fmt.Sprint(q.Used), fmt.Sprint(q.Limit)
		}
		p := problem.Quota.New(problem.Warning, k.opts.Name+" "+q.Holder+" "+q.Setting, "At broker %s of router %s, %s has used %s of %s (%s)",
			k.opts.Name, router, q.Holder, used, limit, q.Setting)
		p.Owner = unquoted(q.Tenant)
		raise(p)
	}
}

// findIdleTargets looks up the target of every forwarder, and sets unknownTarget. A forwarder
// without messages does no lookup itself, so a wrong forwardTo would go unnoticed.
func (k *core) findIdleTargets(y yielder) {
	if len(k.forwarders) == 0 || k.opts.FindDestinations == nil || k.since(0) < patience { // after a start, the router needs time to learn of other brokers
		return
	}
	var asking []*forwarder
	var all []queuelink.Destination
	for _, f := range k.forwarders {
		asking, all = append(asking, f), append(all, queuelink.Destination{Name: address.Plain(f.to)})
	}
	y.unlocked(func() { k.opts.FindDestinations(all) })
	for i, f := range asking {
		f.unknownTarget = all[i].Unknown && !all[i].External
	}
}

// bridgeStateWords gives the wording for the bridge states whose names do not fit into a sentence.
var bridgeStateWords = map[BridgeState]string{BridgeGap: "stopped at a gap"}

func (n *node) detectReplication(k *core, router string, raise problem.Raise) {
	name := n.q.Definition.Name
	report := func(kind problem.Kind, severity problem.Severity, format string, args ...any) {
		raise(kind.New(severity, k.opts.Name+"/"+name, format, args...))
	}
	switch state := k.replicaState(n.q); {
	case n.bridge != nil && n.bridge.stats.State != BridgeRunning:
		report(problem.BridgeDown, problem.Warning, "The replicas at router %s are not being updated: bridge %s is %s",
			router, name, strings.TrimSuffix(cmp.Or(bridgeStateWords[n.bridge.stats.State], string(n.bridge.stats.State))+": "+n.bridge.stats.Why, ": "))
	case state == ReplicaStale && n.topic == nil:
		report(problem.ReplicaStale, problem.Warning, "The replica %s of router %s is stale: its queue is no longer replicated to it", name, router)
	case state == ReplicaPromoting && n.root(k) == n:
		report(problem.PromotionWaits, problem.Warning, "The promotion of %s at router %s waits for the other site. "+
			"Only if that site is lost, and messages that were not replicated yet may stay behind, run %s",
			name, router, safetext.NewCommand("qdreplicate").Option("--promote", name).Words("--force").At(router, k.opts.IsEdge))
	case n.log != nil && n.q.Stopped():
		report(problem.NotReplicated, problem.Critical, "Senders to the queues of router %s are blocked because the other site is not fetching the events of %s", router, name)
	case n.log != nil && len(n.receivers) == int(n.waypoints.consumers):
		report(problem.NotReplicated, problem.Warning, "No other site replicates the queues of router %s: no bridge is attached to %s, where %d events are waiting",
			router, name, n.q.Stats().Count)
	case n.isAnchor && n.role == queue.Copy:
		if t := k.templates.configured[strings.TrimPrefix(name, anchorPrefix)]; t != nil && t.Definition.Events != queue.AllEvents {
			report(problem.Configuration, problem.Warning, "The template %s is replicated from another site, but is live at router %s too: set its generateQueueEvents to 2",
				t.Prefix, router)
		}
	}
}

// newProblem returns a problem of the node, which its tenant may read.
func (n *node) newProblem(k *core, kind problem.Kind, severity problem.Severity, format string, args ...any) problem.Problem {
	d := n.q.Definition
	p := kind.New(severity, k.opts.Name+"/"+d.Name, format, args...).Of(address.Plain(d.Name))
	if n.isClientSubscription() {
		p.Address = address.Plain(d.Subscription.Topic)
	}
	return p
}

// logIncident logs an incident of n and adds it to the problem list. If n is nil, only operators
// may read the entry. The caller limits the rate.
func (k *core) logIncident(n *node, kind problem.Kind, severity problem.Severity, format string, args ...any) {
	k.opts.Logf(format, args...)
	text := problem.Capitalize(fmt.Sprintf(format, args...))
	if n == nil {
		k.opts.Problems.Note(kind.New(severity, k.opts.Name, "%s", text))
	} else {
		k.opts.Problems.Note(n.newProblem(k, kind, severity, "%s", text))
	}
}

// noteReplacement adds an entry to the problem list if the subscription n still has messages when
// its client replaces it. JMS requires that they are deleted.
func (n *node) noteReplacement(k *core) {
	if s, count := &n.q.Definition.Subscription, n.q.Stats().Count; count > 0 {
		p := n.newProblem(k, problem.MessagesLost, problem.Info,
			"The %s was deleted with %s, because its client has subscribed with another selector, topic or option",
			problem.SubscriptionLabel("", s.Name, s.Client, false), messages(count))
		p.Subject += " replaced" // a separate subject keeps this entry from replacing the report of another loss
		k.opts.Problems.Note(p.Advising("unless that is intended, give each selector a subscription name of its own"))
	}
}
