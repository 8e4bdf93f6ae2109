package report

import (
	"fmt"
	"maps"
	"slices"
)

// printReplication implements --replication: the router's replication sources, its bridges, and its replicated queues.
func (p *routerView) printReplication(frame bool) error {
	sources, bridges := p.tableColumns("replicationSource", "name state events lagSeconds"), p.tableColumns("replicationBridge", "name source state copies lagMilliseconds reason")
	var tables []table
	for _, part := range []struct {
		title, entityType string
		shown             []column
	}{{"Events for Other Sites", "replicationSource", sources}, {"Bridges from Other Sites", "replicationBridge", bridges}} {
		rows, err := p.queryColumns(part.entityType, part.shown)
		if err != nil {
			return err
		}
		if rows.Len() > 0 {
			tables = append(tables, rows.table(part.title, part.shown, 0))
		}
	}
	shown := selectColumns("queue", "name broker site msgDepth byteDepth replicaState")
	queues, err := p.queryAndFrame(frame, "queue", p.attributesOf("queue", append(shown, column{reads: "generateQueueEvents"})), p.opts.Limit)
	if err != nil {
		return err
	}
	if copies := queues.where(isReplicated); copies.Len() > 0 {
		tables = append(tables, copies.table("Queues", shown, -1))
	}
	for _, note := range p.unlisted {
		fmt.Fprintln(p.out, p.safeLine(note))
	}
	if len(tables)+len(p.unlisted) == 0 {
		fmt.Fprintln(p.out, "Replication\nNo queue of this router is replicated to or from another site")
	}
	for i, t := range tables {
		if i > 0 {
			fmt.Fprintln(p.out)
		}
		p.printTable(t)
	}
	return nil
}

// isReplicated reports whether a queue is replicated to or from another site.
func isReplicated(queue row) bool {
	return queue.text("site") != "log" && (queue.text("site") != "live" || queue.number("generateQueueEvents") != 0)
}

// explainReplication adds a reason if site replication makes the address's queue or topic unavailable or blocks its senders. served says
// whether the network has a live one, besides which replicas are no problem.
func (d *diagnosis) explainReplication(served bool) {
	level := severityNormal
	if d.has(codeBrokerDown) { // a client is waiting for the queue
		level = severityFault
	}
	for _, q := range d.hosted() {
		switch site := q.text("site"); {
		case site == "live" && q.number("generateQueueEvents") != 0 && q.at.hasBlockedSource(q.text("broker")):
			d.add(q.reason(codeOtherSite, severityNormal, "Senders are blocked because another site is not fetching the replication events of the %s at router %s", d.noun(), q.at.router))
		case served:
		case q.isReplica():
			r := q.reason(codeCopy, level, "The %s at router %s is a replica: clients can use it only after it is promoted", d.noun(), q.at.router)
			r.next = q.at.promoteStep()
			d.add(r)
		case site == "former":
			d.add(q.reason(codeCopy, level, "The %s at router %s has moved to another site, where its replica was promoted", d.noun(), q.at.router))
		}
	}
}

// hasBlockedSource reports whether a replication source of the broker has paused the senders to its queues.
func (s *routerState) hasBlockedSource(broker string) bool {
	for source := range s.sources.all() {
		if source.text("state") == "blocked" && source.text("broker") == broker {
			return true
		}
	}
	return false
}

func (h hostedRow) isReplica() bool {
	return h.text("site") == "copy" || h.text("site") == "incomplete"
}

// promoteStep returns the suggestion to promote the router's replicas.
func (s *routerState) promoteStep() step {
	return s.targetOption().qdstat("--replication").advising("if the other site is lost, promote the replicas at this router with qdreplicate --promote")
}

// standbyFor returns a router with a replica whose clients wait for an offline broker, or nil.
func (n *snapshot) standbyFor(broker string) *routerState {
	for _, name := range slices.Sorted(maps.Keys(n.addresses)) {
		hosted := n.addresses[name].hosted()
		i := slices.IndexFunc(hosted, hostedRow.isReplica)
		if i < 0 || slices.ContainsFunc(hosted, hostedRow.live) {
			continue
		}
		s := hosted[i].at
		status := s.readNameStatus(name)
		n.noteOwner(s, name, status)
		if why, _ := s.parseReason(status.Map("blockedReason")); why.awaited == broker {
			return s
		}
	}
	return nil
}
