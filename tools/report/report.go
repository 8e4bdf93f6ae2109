// Package report produces the reports of qdstat (MG 13). It queries agents through package client and writes text; the caller owns
// the connection.
//
// [Reports] lists the tabular reports. Those that Qpid Dispatch 1.19 has print exactly its output, because scripts parse the
// columns. [Options] can select a JSON document instead, and [Report.Watch] refreshes a report. [Why], [Doctor], [Events], [Top],
// [Trace] and [Rollout] diagnose a whole network.
package report

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"qdrouter/management/client"
)

// A Report is one of the displays of qdstat.
type Report struct {
	Name  string // the long option
	Short string // the short option, or ""
	Usage string // the option's help text
	Added bool   // not in 1.19

	show     func(p *routerView, frame bool) error
	sections []section // keys of the JSON document
	ofLeader bool      // a cluster's follower lacks the entities, so its leader is asked unless the user has selected a router
}

// Reports lists the reports in the order of the help text; the first is the
// default.
var Reports = []Report{
	{Name: "general", Short: "g", Usage: "show general router statistics", show: (*routerView).printGeneral,
		sections: []section{routerSection}},
	{Name: "connections", Short: "c", Usage: "show connections", show: (*routerView).printConnections,
		sections: []section{connectionsSection, listenersSection, connectorsSection, failuresSection}},
	{Name: "links", Short: "l", Usage: "show router links", show: (*routerView).printLinks,
		sections: []section{linksSection, failuresSection}},
	{Name: "nodes", Short: "n", Usage: "show the routers of the network", show: (*routerView).printNodes,
		sections: []section{nodesSection}},
	{Name: "edge", Short: "e", Usage: "show edge connections", show: (*routerView).printEdges,
		sections: []section{edgesSection}},
	{Name: "address", Short: "a", Usage: "show router addresses", show: (*routerView).printAddresses,
		sections: []section{addressesSection}},
	{Name: "memory", Short: "m", Usage: "show memory statistics", show: (*routerView).printMemory,
		sections: []section{memorySection}},
	{Name: "policy", Short: "p", Usage: "show policy settings and statistics", show: (*routerView).printPolicy,
		sections: []section{policySection}},
	{Name: "autolinks", Usage: "show auto links", show: (*routerView).printAutoLinks,
		sections: []section{autoLinksSection}},
	{Name: "linkroutes", Usage: "show link routes", show: (*routerView).printLinkRoutes,
		sections: []section{linkRoutesSection}},
	{Name: "queues", Usage: "show the queues of the network, or with -r or -d those of one router", Added: true, show: (*routerView).printQueues,
		sections: []section{queuesSection, brokersSection, unlistedSection}},
	{Name: "topics", Usage: "show the topics, as --queues shows the queues", Added: true, show: (*routerView).printTopics,
		sections: []section{topicsSection, nullIfRefused(brokersSection), unlistedSection}},
	{Name: "subscriptions", Usage: "show the subscriptions to those topics", Added: true, show: (*routerView).printSubscriptions,
		sections: []section{subscriptionsSection, nullIfRefused(brokersSection), unlistedSection}},
	{Name: "cluster", Usage: "show the members of the router's broker clusters", Added: true, show: (*routerView).printCluster,
		sections: []section{clustersSection, membersSection}},
	{Name: "replication", Usage: "show the replication of queues between sites, and its lag", Added: true, show: (*routerView).printReplication, ofLeader: true,
		sections: []section{sourcesSection, bridgesSection, replicatedSection, unlistedSection}},
	{Name: "vhosts", Usage: "show vhosts", show: (*routerView).printVhosts,
		sections: []section{vhostsSection}},
	{Name: "vhostgroups", Usage: "show the user groups of vhosts", show: (*routerView).printVhostGroups,
		sections: []section{groupsSection}},
	{Name: "vhoststats", Usage: "show vhost statistics", show: (*routerView).printVhostStats,
		sections: []section{vhostStatsSection}},
	{Name: "log", Usage: "show recent log entries", show: (*routerView).printLog,
		sections: []section{logSection}},
	{Name: "failures", Usage: "show recent refusals and failures, with their reasons", Added: true, show: (*routerView).printFailures,
		sections: []section{routerSection, listenersSection, connectorsSection, failuresSection}},
	{Name: "clients", Usage: "show client links with their hosts and backlogs, most congested first", Added: true,
		show: (*routerView).printClients, sections: []section{connectionsSection, clientLinksSection}},
	{Name: "neighbours", Usage: "show the round trip, throughput and queueing delay of connections to other routers", Added: true,
		show: (*routerView).printNeighbours, sections: []section{neighboursSection}},
	{Name: "all-entities", Usage: "show all entities; may be combined with --all-routers", show: (*routerView).printAllEntities, sections: []section{
		linksSection, addressesSection, connectionsSection, listenersSection, connectorsSection, autoLinksSection,
		linkRoutesSection, routerSection, memorySection, policySection, vhostsSection, vhostStatsSection,
	}},
}

// Options control how a report is shown.
type Options struct {
	AllRouters bool // report on every router of the network
	Limit      int  // maximum number of rows; 0 or less means all
	CSV        bool
	JSON       bool // print one JSON document in place of tables
	Verbose    bool // more columns in some reports
	Compact    bool // a very long cell does not widen its column; always set for reports that 1.19 lacks
	Now        func() time.Time
	Self       string   // the tool's own container-id, which is hidden from lists of clients
	Bus        string   // the value of -b, if given
	Login      []string // the other connection arguments of suggested commands

	// Concurrent lets a diagnosis ask many routers at a time. Several goroutines then call Open, and each uses the agent that it got.
	Concurrent bool
	// Progress, unless it is nil, is called whenever one more router of a round of requests has answered or failed. The calls do not
	// overlap, and the last of a round has done equal to total.
	Progress func(done, total int)
}

// Open returns the agent at an address.
type Open func(ctx context.Context, address string) (*client.Agent, error)

// reusing returns an Open that opens each agent only once, for a report that repeats. A router logs each attach and detach.
func (open Open) reusing() Open {
	var agents sync.Map
	return func(ctx context.Context, address string) (*client.Agent, error) {
		if agent, isOpen := agents.Load(address); isOpen {
			return agent.(*client.Agent), nil
		}
		agent, err := open(ctx, address)
		if err == nil {
			agents.Store(address, agent)
		}
		return agent, err
	}
}

// Run writes a report about the router whose agent is at address.
func (r Report) Run(ctx context.Context, open Open, address string, opts Options, out io.Writer) error {
	return r.run(ctx, open, address, opts, nil, out)
}

// run shows the report once. rates is nil without --watch.
func (r Report) run(ctx context.Context, open Open, address string, opts Options, rates *rates, out io.Writer) error {
	agent, err := open(ctx, address)
	if err != nil {
		return err
	}
	nodes, err := agent.Nodes(ctx)
	if err != nil {
		return err
	}
	opts.Compact = opts.Compact || r.Added
	p := &routerView{ctx: ctx, agent: agent, opts: opts, rates: rates, out: out, network: !opts.AllRouters && !selectsRouter(address)}
	if r.ofLeader && p.network {
		if err := p.turnToLeader(open); err != nil {
			return err
		}
	}
	if !opts.AllRouters || len(nodes) < 2 {
		nodes = nil
	}
	if opts.JSON {
		return r.writeJSON(open, nodes, p)
	}
	if nodes == nil {
		return r.show(p, true)
	}
	p.printDate()
	return p.visitEach(open, nodes, func() error {
		fmt.Fprintf(out, "Router  %s\n\n", p.safeLine(p.router))
		err := r.show(p, false)
		if err == nil {
			fmt.Fprintln(out)
		}
		return err
	})
}

// visitEach turns p to the agent of each node in turn, and calls visit, until something fails.
func (p *routerView) visitEach(open Open, nodes []string, visit func() error) (err error) {
	for i := 0; i < len(nodes) && err == nil; i++ {
		p.router = nodeID(nodes[i])
		if p.agent, err = open(p.ctx, strings.TrimPrefix(nodes[i], "amqp:/")); err == nil {
			err = visit()
		}
	}
	return err
}

// nodeID takes the router's id from the address of its agent,
// amqp:/_topo/<area>/<id>/$management.
func nodeID(node string) string {
	parts := strings.Split(node, "/")
	if len(parts) < 4 {
		return node
	}
	return parts[3]
}

// A routerView queries one router's agent and prints its reports. The frame parameter of its print methods selects whether the date
// and the router's id are printed first.
type routerView struct {
	ctx     context.Context // the context of the run that created this view
	agent   *client.Agent
	router  string          // the router's id; may be empty if only one router is queried
	address string          // of the agent, until a survey has opened it
	edge    bool            // whether the router is an edge router
	lacks   map[string]bool // entity types that the router is known not to have
	failure error           // of an earlier request; a diagnosis does not wait for the router again
	network bool            // list the other routers' queues too
	opts    Options
	rates   *rates // nil without --watch
	out     io.Writer

	listed   string   // the id of the router whose part of a JSON document is being built
	unlisted []string // why the report lacks the entities of other routers

	restrictedEdges []string // the connected edge routers that policy restricts; set by a survey
}

// with returns a view of the same router whose requests have one more application property.
func (p routerView) with(property string, value any) *routerView {
	p.agent = p.agent.With(property, value)
	return &p
}

func (p *routerView) printTable(t table) {
	t.compact = p.opts.Compact
	layout := t.writeText
	if p.opts.CSV {
		layout = t.writeCSV
	}
	layout(p.out)
}

// safeLine escapes untrusted text for printing outside a table. With --csv, a spreadsheet splits such a line into cells too.
func (p *routerView) safeLine(text string) string {
	text = escapeInvisible(text)
	if !p.opts.CSV {
		return text
	}
	cells := strings.Split(text, ",")
	for i, cell := range cells {
		if isFormula([]byte(cell)) {
			cells[i] = "'" + cell
		}
	}
	return strings.Join(cells, ",")
}

func (p *routerView) printDate() {
	now := p.opts.Now().UTC()
	layout := "2006-01-02 15:04:05.000000"
	if now.Nanosecond() < int(time.Microsecond) {
		layout = time.DateTime
	}
	fmt.Fprintf(p.out, "%s UTC\n", now.Format(layout))
}

// printFrame prints the date and the router's id if wanted is set (MG 13.2).
func (p *routerView) printFrame(wanted bool) error {
	if !wanted {
		return nil
	}
	p.printDate()
	routers, err := p.query("router", nil, 0)
	if err != nil {
		return err
	}
	for r := range routers.all() {
		fmt.Fprintln(p.out, p.safeLine(text(r.get("id"))))
	}
	fmt.Fprintln(p.out)
	return nil
}

// queryAndFrame is query followed by printFrame, so that a refused query prints nothing.
func (p *routerView) queryAndFrame(frame bool, entityType string, attributes []string, limit int) (*rows, error) {
	found, err := p.query(entityType, attributes, limit)
	if err == nil {
		err = p.printFrame(frame)
	}
	return found, err
}

// printList prints the frame and a table of the entities of a type, as rows.table sorts it. If there are none, the line ifEmpty
// follows the title, unless it is "".
func (p *routerView) printList(frame bool, title, entityType string, shown []column, sortBy int, ifEmpty string) error {
	found, err := p.queryAndFrame(frame, entityType, p.attributesOf(entityType, shown), p.opts.Limit)
	if err == nil && found.Len() == 0 && ifEmpty != "" {
		fmt.Fprintf(p.out, "%s\n%s\n", title, ifEmpty)
	} else if err == nil {
		p.printTable(found.table(title, shown, sortBy))
	}
	return err
}
