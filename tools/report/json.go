package report

import (
	"cmp"
	"errors"
	"io"

	"qdrouter/config"
	"qdrouter/management/client"
)

// documentVersion is incremented when a key of the JSON document is removed or changes its meaning. New keys do not change it.
const documentVersion = 1

// A section is one per-router key of the JSON document, with the function that builds its value.
type section struct {
	Key
	build func(p *routerView) (any, error)
}

// Keys returns the per-router keys of the report's JSON document, other than "id".
func (r Report) Keys() []Key {
	keys := make([]Key, len(r.sections))
	for i, s := range r.sections {
		keys[i] = s.Key
	}
	return keys
}

// A Key is one per-router key of the JSON document.
type Key struct {
	Name       string
	EntityType string // schema name; "" if the value is built by qdstat
	Single     bool   // a map or null, not a list of maps
}

// listSection returns a section that lists the entities of a type.
func listSection(key, entityType string) section {
	return section{Key{key, entityType, false}, func(p *routerView) (any, error) { return p.entities(entityType, p.opts.Limit, nil) }}
}

// networkSection returns a section that lists the queues, topics or subscriptions that the text form lists, each with its router.
func networkSection(key, entityType string) section {
	return section{Key{key, entityType, false}, func(p *routerView) (any, error) {
		own, err := p.query(entityType, nil, p.opts.Limit)
		if err != nil {
			return nil, err
		}
		others, more, err := p.queryOthers(own, nil)
		p.unlisted = others.Missing
		objects := []any{}
		for _, table := range append([]*rows{own}, more...) {
			for entity := range table.all() {
				objects = append(objects, entity.jsonObject().With("router", cmp.Or(table.router, p.listed)))
			}
		}
		return objects, err
	}}
}

// nullIfRefused wraps s so that its value is null if the router refuses the query.
func nullIfRefused(s section) section {
	return section{s.Key, func(p *routerView) (any, error) {
		v, err := s.build(p)
		if _, ok := errors.AsType[*client.StatusError](err); ok {
			return nil, nil
		}
		return v, err
	}}
}

// singleSection returns a section for a type that has one entity.
func singleSection(key, entityType string) section {
	return section{Key{key, entityType, true}, func(p *routerView) (any, error) {
		all, err := p.entities(entityType, 1, nil)
		if err != nil || len(all) == 0 {
			return nil, err
		}
		return all[0], nil
	}}
}

// The sections of the JSON documents, which 1.19 (MG 13) lacks. Their key names are a stable interface.
var (
	routerSection        = singleSection("router", "router")
	connectionsSection   = listSection("connections", "connection")
	connectorsSection    = nullIfRefused(listSection("connectors", "connector"))
	listenersSection     = nullIfRefused(listSection("listeners", "listener"))
	failuresSection      = section{Key{Name: "recentFailures"}, func(p *routerView) (any, error) { return p.recentFailures() }}
	linksSection         = listSection("links", "router.link")
	nodesSection         = listSection("nodes", "router.node")
	addressesSection     = listSection("addresses", "router.address")
	queuesSection        = networkSection("queues", "queue")
	topicsSection        = nullIfRefused(networkSection("topics", "topic"))
	subscriptionsSection = nullIfRefused(networkSection("subscriptions", "subscription"))
	brokersSection       = listSection("brokers", "broker")
	clustersSection      = listSection("clusters", "brokerCluster")
	membersSection       = listSection("members", "brokerMember")
	sourcesSection       = listSection("replicationSources", "replicationSource")
	bridgesSection       = listSection("replicationBridges", "replicationBridge")
	autoLinksSection     = listSection("autoLinks", "router.config.autoLink")
	linkRoutesSection    = listSection("linkRoutes", "router.config.linkRoute")
	policySection        = singleSection("policy", "policy")
	vhostsSection        = listSection("vhosts", "vhost")
	vhostStatsSection    = listSection("vhostStats", "vhostStats")
	memorySection        = section{Key{Name: "memory", Single: true}, (*routerView).memoryObject}
	groupsSection        = section{Key{Name: "vhostGroups"}, (*routerView).groupObjects}
	logSection           = section{Key{Name: "log"}, (*routerView).logObjects}
	unlistedSection      = section{Key{Name: "notKnown"}, func(p *routerView) (any, error) { return textList(p.unlisted), nil }}
	replicatedSection    = section{Key{Name: "queues", EntityType: "queue"}, func(p *routerView) (any, error) {
		return p.entities("queue", p.opts.Limit, isReplicated)
	}}
	clientLinksSection = section{Key{Name: "links", EntityType: "router.link"}, func(p *routerView) (any, error) {
		conns, err := p.query("connection", []string{"identity", "container"}, 0)
		if err != nil {
			return nil, err
		}
		return p.entities("router.link", p.opts.Limit, p.clientLinkTest(conns))
	}}
	edgesSection = section{Key{Name: "edgeConnections", EntityType: "connection"}, func(p *routerView) (any, error) {
		return p.entities("connection", p.opts.Limit, func(conn row) bool { return conn.text("role") == "edge" })
	}}
	neighboursSection = section{Key{Name: "routerConnections", EntityType: "connection"}, func(p *routerView) (any, error) {
		all, err := p.entities("connection", 0, leadsToRouter)
		if p.opts.Limit > 0 {
			all = all[:min(len(all), p.opts.Limit)]
		}
		return all, err
	}}
)

// writeJSON writes the report for all nodes as one JSON document. It writes nothing if any query fails.
func (r Report) writeJSON(open Open, nodes []string, p *routerView) error {
	routers := []any{}
	add := func(id string) error {
		p.listed = id
		of := client.Map{{Key: "id", Value: id}}
		for _, s := range r.sections {
			v, err := s.build(p)
			if err != nil {
				return err
			}
			of = append(of, client.Entry{Key: s.Name, Value: v})
		}
		routers = append(routers, of)
		return nil
	}
	err := p.visitEach(open, nodes, func() error { return add(p.router) })
	if nodes == nil {
		var self *rows
		if self, err = p.query("router", []string{"id"}, 0); err == nil {
			err = add(self.first().text("id"))
		}
	}
	if err != nil {
		return err
	}
	return writeDocument(p.out, p.rates != nil, r.Name, p.opts, client.Map{{Key: "routers", Value: routers}})
}

// entities returns the entities of a type that accept selects, with all attributes. A nil accept selects every entity.
func (p *routerView) entities(entityType string, limit int, accept func(row) bool) ([]any, error) {
	all, err := p.query(entityType, nil, limit)
	if err != nil {
		return nil, err
	}
	objects := []any{}
	for entity := range all.all() {
		if accept == nil || accept(entity) {
			objects = append(objects, entity.jsonObject())
		}
	}
	return objects, nil
}

// jsonObject returns an entity's attributes in the router's order, then the derived keys, then the rates of its counters under
// perSecond. Secrets are omitted.
func (r row) jsonObject() client.Map {
	t := config.TypeByName(r.rows.entityType)
	object := make(client.Map, 0, len(r.values)+4)
	for i, name := range r.rows.Names {
		if a := t.Attribute(name); a != nil && a.Hidden {
			continue
		}
		object = append(object, client.Entry{Key: name, Value: r.values[i]})
	}
	key, ok := map[string]string{"router.link": "owningAddr", "router.address": "name"}[r.rows.entityType]
	if ok {
		a := parseAddress(r.get(key))
		object = object.With("addressClass", a.class).With("addressText", a.text).With("addressPhase", a.phase)
	}
	if r.rows.entityType == "router.node" {
		object = object.With("lost", r.isLost())
	}
	var perSecond client.Map
	for _, a := range t.Attributes {
		if !a.Counter {
			continue
		}
		if rate, ok := r.perSecond(a.Name); ok {
			perSecond = append(perSecond, client.Entry{Key: a.Name, Value: rate})
		}
	}
	if perSecond != nil {
		object = append(object, client.Entry{Key: "perSecond", Value: perSecond})
	}
	return object
}

func (p *routerView) memoryObject() (any, error) {
	pools, err := p.entities("allocator", 0, nil)
	if err != nil {
		return nil, err
	}
	var used any
	if routers, err := p.query("router", []string{"memoryUsage"}, 0); err == nil {
		used = routers.first().get("memoryUsage")
	}
	return client.Map{{Key: "memoryUsage", Value: used}, {Key: "pools", Value: pools}}, nil
}

// groupObjects returns the user groups of all vhosts with their effective settings: their own, else the defaults of the router's
// schema.
func (p *routerView) groupObjects() (any, error) {
	vhosts, err := p.query("vhost", nil, p.opts.Limit)
	if err != nil {
		return nil, err
	}
	defaults, err := p.groupDefaults()
	if err != nil {
		return nil, err
	}
	groups := []any{}
	for vhost := range vhosts.all() {
		for _, e := range groupsOf(vhost) {
			own, _ := e.Value.(client.Map)
			object := client.Map{{Key: "vhost", Value: vhost.get("hostname")}, {Key: "group", Value: e.Key}}
			for _, names := range [][]string{groupTexts, groupNumbers, groupFlags} {
				for _, name := range names {
					v, _ := defaults.setting(own, name)
					object = append(object, client.Entry{Key: name, Value: v})
				}
			}
			groups = append(groups, object)
		}
	}
	return groups, nil
}

// writeDocument writes the JSON document of a report. It uses one line if the report refreshes.
func writeDocument(out io.Writer, refreshes bool, name string, opts Options, of client.Map) error {
	head := client.Map{
		{Key: "version", Value: int64(documentVersion)},
		{Key: "date", Value: opts.Now().UTC().Format("2006-01-02T15:04:05.000000Z07:00")},
		{Key: "report", Value: name},
	}
	indent := 2
	if refreshes {
		indent = client.OneLine
	}
	_, err := out.Write(append(client.AppendJSON(nil, append(head, of...), indent), '\n'))
	return err
}
