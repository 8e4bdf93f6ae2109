package report

import (
	"fmt"
)

// replication is --replication: who tells other sites of queues, who follows those of others, and what the queues are to them.
func (p *printer) replication(frame bool) error {
	sources, bridges := p.layout("replicationSource", "name state events lagSeconds"), p.layout("replicationBridge", "name source state copies lagMilliseconds reason")
	var tables []table
	for _, part := range []struct {
		title, entityType string
		shown             []column
	}{{"Events for Other Sites", "replicationSource", sources}, {"Bridges from Other Sites", "replicationBridge", bridges}} {
		rows, err := p.ask(part.entityType, part.shown)
		if err != nil {
			return err
		}
		if rows.Len() > 0 {
			tables = append(tables, rows.table(part.title, part.shown, 0))
		}
	}
	copies, err := p.copies()
	if err != nil {
		return err
	}
	if len(copies.rows) > 0 {
		tables = append(tables, copies)
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if len(tables) == 0 {
		fmt.Fprintln(p.out, "Replication\nNo queues of this router have copies at other sites, or are copies")
	}
	for i, t := range tables {
		if i > 0 {
			fmt.Fprintln(p.out)
		}
		p.print(t)
	}
	return nil
}

// copies are the queues that are not, or not only, this site's.
func (p *printer) copies() (table, error) {
	shown := columns("queue", "name broker site msgDepth byteDepth replicaState")
	t := table{title: "Queues"}
	for _, c := range shown {
		t.heads = append(t.heads, c.head)
	}
	all, err := p.ask("queue", append(shown, column{reads: "generateQueueEvents"}))
	if err != nil || !all.has("site") {
		return t, err
	}
	for q := range all.all() {
		if site := q.text("site"); site == "log" || site == "live" && q.text("generateQueueEvents") == "0" {
			continue
		}
		cells := make([]string, len(shown))
		for i, c := range shown {
			cells[i] = c.cell(q)
		}
		t.add(cells...)
	}
	return t, nil
}

// sites tells what another site has to do with the queue of an address.
func (q *inquest) sites(p *printer) {
	queues, err := p.all("queue", "name", "site", "flowStopped", "generateQueueEvents")
	if err != nil || !queues.has("site") {
		return // an older router has no such queues
	}
	for row := range queues.all() {
		if row.text("name") != q.address {
			continue
		}
		r := reason{code: "copy", router: p.router, option: p.option()}
		switch site := row.text("site"); {
		case site == "copy" || site == "incomplete":
			r.text = fmt.Sprintf("The queue of router %s is a copy: clients may use it when it is promoted", p.router)
		case site == "former":
			r.text = fmt.Sprintf("The queue of router %s has moved to another site, where its copy was promoted", p.router)
		case site == "live" && row.text("generateQueueEvents") != "0" && p.blocks():
			r.code, r.text = "other-site", fmt.Sprintf("Senders wait for another site, which does not fetch what happens to the queue of router %s", p.router)
		default:
			continue
		}
		q.reasons = append(q.reasons, r)
	}
}

// blocks reports whether a site that follows the queues of a router has their senders wait.
func (p *printer) blocks() bool {
	sources, err := p.all("replicationSource", "state")
	if err != nil {
		return false
	}
	for s := range sources.all() {
		if s.text("state") == "blocked" {
			return true
		}
	}
	return false
}

// replication tells of bridges that do not run, and of sites that nobody follows any more.
func (x *examination) replication(p *printer) error {
	next := "qdstat " + p.option() + " --replication"
	bridges, err := p.all("replicationBridge")
	if err != nil {
		return err
	}
	for b := range bridges.all() {
		if state := b.text("state"); state != "running" {
			x.fail(p.router, fmt.Sprintf("The copies of router %s do not follow their queues: bridge %s is %s: %s", p.router, b.text("name"), state, b.text("reason")), next)
		}
	}
	queues, err := p.all("queue", "name", "replicaState")
	if err != nil {
		return err
	}
	for q := range queues.all() {
		switch q.text("replicaState") {
		case "stale":
			x.fail(p.router, fmt.Sprintf("The replica %s of router %s is stale: its queue is no longer replicated to it. "+
				"Set generateQueueEvents to 2 at the other site and check the bridge, or delete the replica", q.text("name"), p.router), next)
		case "promoting":
			x.fail(p.router, fmt.Sprintf("The promotion of %s at router %s waits for the other site. "+
				"If that site is lost, run qdreplicate --promote %[1]s --force", q.text("name"), p.router), next)
		}
	}
	sources, err := p.all("replicationSource")
	if err != nil {
		return err
	}
	for s := range sources.all() {
		switch s.text("state") {
		case "blocked":
			x.fail(p.router, fmt.Sprintf("Senders to queues of router %s wait, since the other site does not fetch the events of %s", p.router, s.text("name")), next)
		case "waiting":
			x.fail(p.router, fmt.Sprintf("No other site follows the queues of router %s: no bridge is at %s, where %s events wait", p.router, s.text("name"), text(s.get("events"))), next)
		}
	}
	return nil
}
