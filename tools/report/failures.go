package report

import (
	"errors"
	"io"
	"strings"

	"qdrouter/management/client"
)

// printFailures implements --failures, which 1.19 lacks. It shows the lastError of listeners and connectors, and the router's
// recentFailures for connections and links, whose entities no longer exist.
func (p *routerView) printFailures(frame bool) error {
	routers, err := p.queryAndFrame(frame, "router", nil, 0)
	if err != nil {
		return err
	}
	p.printTable(routers.attributeTable("Refused and Failed", selectColumns("router", failureCounts)))
	if err := p.printEndpoints(); err != nil {
		return err
	}
	recent := mapsIn(routers.first().get("recentFailures"))
	p.printFailureTable("Refused and Failed Connections", "connect", recent)
	p.printFailureTable("Expired Tokens", "token", recent)
	p.printFailureTable("Refused Token Renewals", "renewal", recent)
	p.printFailureTable("Refused Links", "link", recent)
	p.printFailureTable("Refused Messages", "messages", recent)
	p.printFailureTable("Bypassed Topics", "topic", recent)
	p.printFailureTable("Duplicate Router IDs", "router", recent)
	return nil
}

// failureCounts are the router's counters that only --failures shows.
const failureCounts = "linksRefused connectionsRefused connectionsFailed"

// recentFailures returns the router's recent refusals and failures, newest first. It is empty for Qpid Dispatch.
func (p *routerView) recentFailures() ([]any, error) {
	routers, err := p.query("router", nil, 0)
	if err != nil {
		return nil, err
	}
	list, _ := routers.first().get("recentFailures").([]any)
	return append([]any{}, list...), nil
}

// printFailureTable prints the recent failures whose "what" starts with the given prefix, if there are any.
func (p *routerView) printFailureTable(title, what string, recent []client.Map) {
	keys := []string{"time", "count", "what", "where", "connectionId", "host", "container", "user"}
	heads := []string{"time", "count", "what", "where", "conn id", "host", "container", "user"}
	switch what {
	case "link":
		keys = append(keys, "linkDir", "address", "linkName")
		heads = append(heads, "dir", "addr", "name")
	case "topic":
		keys, heads = []string{"time", "address"}, []string{"time", "addr"}
	}
	t := table{title: "\n" + title, heads: append(heads, "reason")}
	keys = append(keys, "reason")
	for _, failure := range recent {
		if !strings.HasPrefix(failure.Text("what"), what) {
			continue
		}
		cells := make([]string, len(keys))
		for i, key := range keys {
			v, _ := failure.Get(key)
			cells[i] = text(v)
		}
		t.add(cells...)
	}
	if len(t.rows) > 0 {
		p.printTable(t)
	}
}

// printEndpoints prints the listeners and connectors with their last errors.
func (p *routerView) printEndpoints() error {
	if err := p.printEndpointTable("Listeners", "listener", "name host port role"); err != nil {
		return err
	}
	return p.printEndpointTable("Connectors", "connector", "name host port role connectionStatus attempts failures lastErr",
		column{head: "lastErr", cell: func(r row) string {
			if r.rows.has("lastError") {
				return r.text("lastError")
			}
			return r.text("connectionMsg")
		}})
}

func (p *routerView) printEndpointTable(title, entityType, order string, own ...column) error {
	endpoints, err := p.query(entityType, nil, p.opts.Limit)
	if _, ok := errors.AsType[*client.StatusError](err); ok {
		return nil // the user is not allowed to see them
	}
	if err != nil || endpoints.Len() == 0 {
		return err
	}
	io.WriteString(p.out, "\n")
	p.printTable(endpoints.table(title, p.tableColumns(entityType, order, own...), -1))
	return nil
}
