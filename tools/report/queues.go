package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/problem"
)

// printQueues implements --queues.
func (p *routerView) printQueues(frame bool) error {
	shown := p.tableColumns("queue", "name broker msgDepth byteDepth unsettled oldestAgeSeconds producerCount consumerCount "+
		"msgTotalEnqueues msgTotalDequeues deadLettered stopped flowStoppedCount",
		flagColumn("stopped", "flowStopped"))
	queues, err := p.queryColumns("queue", append(slices.Clip(shown), storageColumn))
	if err != nil {
		return err
	}
	return p.printBrokerTable(frame, "Queues", queues, shown, storageColumn)
}

// storageColumn shows where a queue is stored.
var storageColumn = column{head: "storage", reads: "durable", cell: func(r row) string {
	if r.isTrue("durable") {
		return "disk"
	}
	return "memory"
}}

// printTopics implements --topics.
func (p *routerView) printTopics(frame bool) error {
	return p.printIfSupported(frame, "Topics", "topic", []column{
		plainColumn("name", "name"), plainColumn("broker", "broker"), plainColumn("subs", "subscriptionCount"), plainColumn("prod", "producerCount"),
		plainColumn("published", "msgTotalPublished"), plainColumn("depth", "msgDepth"), plainColumn("slow", "slowSubscriberPolicy"), flagColumn("stopped", "flowStopped"),
	})
}

// printSubscriptions implements --subscriptions.
func (p *routerView) printSubscriptions(frame bool) error {
	shown := []column{
		plainColumn("topic", "topic"), plainColumn("client", "clientId"), plainColumn("subscription", "subscriptionName"),
		flagColumn("durable", "durable"), flagColumn("shared", "shared"), plainColumn("cons", "consumerCount"), plainColumn("depth", "msgDepth"),
		{head: "idle", reads: "idleSeconds", cell: func(r row) string {
			if r.number("consumerCount") > 0 {
				return "-"
			}
			return problem.Age(r.number("idleSeconds"))
		}},
		plainColumn("selector", "selector"),
	}
	if p.opts.Verbose {
		shown = append(shown, flagColumn("noLocal", "noLocal"), plainColumn("name", "name"))
	}
	return p.printIfSupported(frame, "Subscriptions", "subscription", shown)
}

// plainColumn returns a column that shows an attribute as it is.
func plainColumn(head, attribute string) column {
	return column{head: head, reads: attribute, cell: func(r row) string { return r.text(attribute) }}
}

// flagColumn returns a column that shows a boolean attribute as yes or no.
func flagColumn(head, attribute string) column {
	return column{head: head, reads: attribute, cell: func(r row) string { return yesOrNo(r.isTrue(attribute)) }}
}

func yesOrNo(flag bool) string {
	if flag {
		return "yes"
	}
	return "no"
}

// queryOthers returns the entities of the type of own at the other routers, unless the user has selected one router.
func (p *routerView) queryOthers(own *rows, attributes []string) (others Remote, tables []*rows, err error) {
	if p.network {
		others, err = QueryRemote(p.ctx, p.agent, config.LongName(own.entityType), attributes, p.opts.Limit, own.Len())
	}
	for _, t := range others.Tables {
		if t.Len() > 0 {
			tables = append(tables, p.rowsOf(t.Table, t.Router, own.entityType))
		}
	}
	return others, tables, err
}

// printBrokerTable prints this router's entities and those of the other routers, after a line for each broker that does not serve normally.
// The columns in last follow the column router, which scripts find by its position.
func (p *routerView) printBrokerTable(frame bool, title string, found *rows, shown []column, last ...column) error {
	brokers, err := p.queryIfAllowed("broker", "name", "state", "lastError") // hidden from tenants
	if err != nil {
		return err
	}
	if err := p.printFrame(frame); err != nil {
		return err
	}
	others, more, err := p.queryOthers(found, found.Names)
	if err != nil {
		return err
	}
	elsewhere := false
	for b := range brokers.all() {
		switch b.text("state") {
		case "failed":
			fmt.Fprintf(p.out, "Broker %s has failed: %s\n", p.safeLine(b.text("name")), p.safeLine(b.text("lastError")))
		case "following":
			if leader, _, _ := p.leaderOf(b.text("name")); slices.ContainsFunc(others.Tables, func(t RemoteTable) bool { return t.Router == leader }) {
				continue
			}
			elsewhere = true
			if err := p.printLeader(b, strings.ToLower(title)); err != nil {
				return err
			}
		case "full":
			fmt.Fprintf(p.out, "The disk of broker %s is nearly full: it refuses durable messages\n", p.safeLine(b.text("name")))
		}
	}
	for _, note := range others.Missing {
		fmt.Fprintln(p.out, p.safeLine(note))
	}
	namesRouter := len(more) > 0
	if !namesRouter && p.network && brokers.Len() > 0 { // a cluster's leader shows the same columns as its followers
		clusters, err := p.queryIfAllowed("brokerCluster", "name")
		if err != nil {
			return err
		}
		namesRouter = clusters.Len() > 0
	}
	if namesRouter {
		shown = append(shown, column{head: "router", cell: func(r row) string { return cmp.Or(r.rows.router, others.Self) }})
	}
	switch {
	case found.Len() > 0 || len(more) > 0:
		p.printTable(found.table(title, append(shown, last...), 0, more...))
	case !elsewhere && others.Missing == nil:
		fmt.Fprintf(p.out, "%s\nNo %[1]s found\n", title)
	}
	return nil
}
