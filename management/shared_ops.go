package management

import (
	"strings"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/internal/access"
)

// This file answers the requests of qdmanage apply, qdstat --rollout and a hub's /metrics?router=ID (MG 4.17).

const (
	opPlanShared  = "PLAN-SHARED"
	opApplyShared = "APPLY-SHARED"
	opGetRoster   = "GET-ROSTER"
	opGetHub      = "GET-HUB-STATUS"
)

// A sharedServer is the part of a [Server] that has the network's shared file.
type sharedServer interface {
	// SharedReport returns the state of the router's shared text.
	SharedReport() SharedReport
	// StoredTextChanged reports that a cluster's store has a newer shared text. It does not block.
	StoredTextChanged()
	// SetRoster applies the roster section e of the router's own file, or its removal if e is nil.
	SetRoster(e *config.Entity)
	// Sites returns the roster whose sites the router admits, or nil.
	Sites() *roster.Roster
	// HubStatus returns the key that the router presents as a hub, or "", and the edge routers whose uplinks have outdated rights.
	HubStatus() (key string, outdated []string)
	// HasRetired reports whether the shared text in force has a confirmed retirement of the site.
	HasRetired(site string) bool
	// PackedMetrics returns the router's metrics, in the form in which a hub passes them on.
	PackedMetrics() ([]byte, error)
	// ProposeShared plans or applies a text. It reloads the agent, so the caller holds none of the agent's locks.
	ProposeShared(SharedProposal) (SharedPlan, error)
}

// A SharedReport says which shared text a router has.
type SharedReport struct {
	IsConfigured bool   // the router has a sharedConfiguration or roster section
	Serial       int64  // of the text in force, or 0
	Digest       string // of that text
	Refused      int64  // the serial of a newer text that the router has refused, or 0
	LacksCopy    bool   // the router has failed to write its copy of the text in force
	Fault        string // why the router may lack the newest text, or ""
}

// A SharedProposal is a shared file that an operator sends to a hub.
type SharedProposal struct {
	Name   string
	Data   []byte
	Serial int64  // 0 = the hub chooses
	Base   string // the Base of the plan that the operator has confirmed; "" asks only for the plan
}

// A SharedPlan says what a proposal changes.
type SharedPlan struct {
	Base              string // identifies the text that the proposal replaces
	BaseSerial        int64  // of that text, or 0
	IsNew             bool   // false if the hub has the text already
	Serial            int64
	Digest            string
	Changes, Warnings []string
	Affected          []string // the sites that get another login, other rights or other sections
	LoggedOut         []string // the sites whose present login ends
	Hubs              []string // of the new text
	RemovedKeys       []string // the hubs' keys that the new text lacks
	Retired           []RetiredSite
}

// A RetiredSite is a site that leaves the roster, with the entities that are deleted with it.
type RetiredSite struct {
	Site    string
	Deletes []Deletion
}

// A Deletion is a queue, topic or subscription, with the routers that may have it. A hub keeps a name that has left it while that has messages.
type Deletion struct {
	Type, Name string
	Routers    []string
}

func setRoster(a *Agent, e *entity) error    { a.server.SetRoster(e.config); return nil }
func deleteRoster(a *Agent, _ *entity) error { a.server.SetRoster(nil); return nil }

// getRoster lists the ids of the hubs and sites. Both lists are empty at a router that is not a hub.
func getRoster(a *Agent, _ *Request) (any, error) {
	r := a.server.Sites()
	sites := make(amqp.List, len(r.Sites()))
	for i, site := range r.Sites() {
		sites[i] = site.Name
	}
	return amqp.Map{{Key: "hubs", Value: stringList(r.HubIDs())}, {Key: "sites", Value: sites}}, nil
}

func getHubStatus(a *Agent, _ *Request) (any, error) {
	key, outdated := a.server.HubStatus()
	return amqp.Map{{Key: "key", Value: key}, {Key: "outdated", Value: stringList(outdated)}}, nil
}

// getMetrics answers only the routers of the network, because a listener's settings decide which clients get metrics.
func getMetrics(a *Agent, req *Request) (any, error) {
	if who := req.requester; !who.Forwarded || who.User != "" || who.Scope != access.Network {
		return nil, &statusError{statusForbidden, "Only a hub may ask for the metrics: use its /metrics?router=ID"}
	}
	a.mu.unwatch()
	return a.server.PackedMetrics()
}

func (r *Request) proposesShared() bool {
	op := strings.ToUpper(r.text("operation"))
	return op == opPlanShared || op == opApplyShared
}

var errNeedsNetwork = &statusError{statusForbidden,
	"The shared file applies to every router and address, so it needs the right to change the whole network, without limits on sources or targets"}

// answerProposal answers PLAN-SHARED or APPLY-SHARED on its own goroutine, because the server then reloads the agent.
func (a *Agent) answerProposal(p *pendingRequest) {
	p.settle(amqp.StateAccepted)
	a.goroutines.Go(func() {
		defer p.memory.release()
		resp := a.handleProposal(&p.Request)
		a.reply(&p.Request, &resp, p.memory)
	})
}

func (a *Agent) handleProposal(req *Request) Response {
	op := strings.ToUpper(req.text("operation"))
	if req.requester == nil {
		req.requester = a.requesterOf(req.From.Connection)
	}
	who := req.requester
	if e := authorize(who, nil, op); e != nil {
		return a.refuse(op, req, e)
	}
	if who.Scope != access.Network || who.Restricted || who.Space != "" {
		return a.refuse(op, req, errNeedsNetwork)
	}
	q := SharedProposal{Name: req.text("file")}
	q.Data, _ = req.Body.([]byte)
	serial, _, err := req.integer("serial")
	if q.Serial = serial; op == opApplyShared {
		q.Base = req.text("base")
	}
	if err != nil || q.Name == "" || len(q.Name) > maxFileName || len(q.Data) == 0 || (op == opApplyShared && q.Base == "") {
		return badRequest("%s needs the shared file as a binary body, and its name in the property file: use qdmanage apply", op).response()
	}
	plan, err := a.server.ProposeShared(q)
	if err != nil {
		a.infof("Refused %s for %s: %s", describeRequest(op, req), describeRequester(req), oneLine(err))
		return successResponse(statusOK, amqp.Map{{Key: "errors", Value: stringList(strings.Split(err.Error(), "\n"))}})
	}
	if op == opApplyShared {
		a.audit(op, req, " as serial "+scalarText(plan.Serial))
	}
	return successResponse(statusOK, plan.body())
}

// maxFileName bounds the name of a proposed file, which is stored and sent with it.
const maxFileName = 255

func (p *SharedPlan) body() amqp.Map {
	retired := amqp.List{}
	for _, r := range p.Retired {
		deletes := amqp.List{}
		for _, d := range r.Deletes {
			deletes = append(deletes, amqp.Map{{Key: "type", Value: d.Type}, {Key: "name", Value: d.Name}, {Key: "routers", Value: stringList(d.Routers)}})
		}
		retired = append(retired, amqp.Map{{Key: "site", Value: r.Site}, {Key: "deletes", Value: deletes}})
	}
	return amqp.Map{{Key: "base", Value: p.Base}, {Key: "isNew", Value: p.IsNew}, {Key: "serial", Value: p.Serial}, {Key: "digest", Value: p.Digest},
		{Key: "baseSerial", Value: p.BaseSerial}, {Key: "hubs", Value: stringList(p.Hubs)}, {Key: "removedKeys", Value: stringList(p.RemovedKeys)},
		{Key: "changes", Value: stringList(p.Changes)}, {Key: "warnings", Value: stringList(p.Warnings)},
		{Key: "affected", Value: stringList(p.Affected)}, {Key: "loggedOut", Value: stringList(p.LoggedOut)}, {Key: "retired", Value: retired}}
}
