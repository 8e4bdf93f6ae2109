//go:build interop

package interop

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// paths are where a client connects. The first is the reference for the others, each of which adds a router.
var paths = []string{"direct", "one", "two", "edge"}

// A way is how a client's address leads to the broker, or a set of those.
type way uint8

const (
	direct  way = 1 << iota
	routed      // a link route at the first router
	linked      // autolinks at the first router
	sharded     // those, and autolinks to another queue at the second

	everyWay  = direct | routed | linked | sharded
	unsharded = everyWay &^ sharded
)

func (w way) String() string {
	return map[way]string{direct: "direct", routed: "routed", linked: "linked", sharded: "sharded"}[w]
}

// A comparison is a broker with a chain of three routers in front of it.
type comparison struct {
	kind   string
	broker interface {
		Port() int
		Kill(testing.TB)
		Start(testing.TB)
	}
	prefix      string // of a queue's address
	configs     []string
	routers     []*rig.Router
	jms, proton *rig.Process
}

func newComparison(t *testing.T, kind string) *comparison {
	c := &comparison{kind: kind, jms: rig.StartJMS(t), proton: rig.StartProton(t)}
	if kind == "rabbitmq" {
		c.broker, c.prefix = rig.StartRabbit4(t, "orders.secret"), "/queues/"
	} else {
		c.broker, c.prefix = rig.StartJavaBroker(t, kind), queuePrefix
	}
	// These are in the files, and exist from the start: a kill makes RabbitMQ forget a quorum queue that it has just created.
	lasting := slices.Concat(c.visits(t, "restart", everyWay), c.visits(t, "traffic", linked|sharded))
	for _, v := range lasting {
		v.declare()
	}
	if kind == "artemis" {
		lasting = append(lasting, c.visits(t, "undeclared", linked)...)
	}
	routes := func(connection string) (text string) {
		for _, prefix := range []string{c.prefix + "orders", topicPrefix + "news", "$coordinator", "$subscription"} {
			text += section("linkRoute", "prefix: "+prefix, "direction: in", connection) + section("linkRoute", "prefix: "+prefix, "direction: out", connection)
		}
		return text
	}
	socket := func(kind, role string, port int) string {
		return section(kind, "name: "+strings.Replace(role, "normal", "clients", 1), "role: "+role, "host: 127.0.0.1", fmt.Sprint("port: ", port), "saslMechanisms: ANONYMOUS")
	}
	between, uplink := freeport.Get(t), freeport.Get(t)
	toBroker := socket("connector", "route-container", c.broker.Port()) + section("address", "prefix: kept", "waypoint: yes")
	for i, config := range []string{
		section("router", "mode: interior", "id: A") + socket("listener", "inter-router", between) + toBroker + routes("connection: route-container"),
		section("router", "mode: interior", "id: B") + socket("connector", "inter-router", between) + socket("listener", "edge", uplink) + toBroker + routes(""),
		section("router", "mode: edge", "id: E") + socket("connector", "edge", uplink),
	} {
		config += socket("listener", "normal", 0)
		for _, v := range lasting {
			config += v.autoLinkSections(i)
		}
		c.configs, c.routers = append(c.configs, config), append(c.routers, rig.StartText(t, config))
	}
	return c
}

// visits returns one for each of the ways on each of its paths.
func (c *comparison) visits(t *testing.T, program any, ways way) (list []*visit) {
	if c.kind == "activemq" { // TestFeatures has its link routes
		ways &^= routed
	}
	for w := direct; w <= sharded; w <<= 1 {
		for path := range paths {
			if ways&w == 0 || (w == direct) != (path == 0) {
				continue
			}
			name := fmt.Sprint("orders.", program, ".", w, ".", paths[path])
			v := &visit{T: t, comparison: c, way: w, path: path, name: name, queue: c.prefix + name, topic: topicPrefix + "news." + name}
			if v.hasAutoLinks() {
				v.queue = "kept." + name
			}
			list = append(list, v)
		}
	}
	return list
}

// Through link routes and autolinks, a program gets what the broker would give it.
func TestRoutersAgreeWithADirectConnection(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"rabbitmq", "artemis", "activemq"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := newComparison(t, kind)
			for _, v := range c.visits(t, "restart", everyWay) {
				v.awaitRoutes()
			}
			for i, p := range slices.Concat(programs, autoLinkPrograms, transactionPrograms) {
				if p.runsAt(kind) {
					t.Run(p.name, func(t *testing.T) { p.compare(t, c.visits(t, i, p.ways)) })
				}
			}
			if kind == "artemis" {
				t.Run("undeclared address", c.storeAtUndeclaredAddress)
			}
			t.Run("standard deployments", c.compareDeployments)
			t.Run("restarts", c.restartEachPart)
		})
	}
}

func (p program) runsAt(broker string) bool { return p.only == "" || strings.Contains(p.only, broker) }

func (p program) compare(t *testing.T, visits []*visit) {
	for _, v := range visits {
		v.node = p.node
		v.provide()
	}
	reference := ""
	for _, v := range visits {
		t.Run(fmt.Sprint(v.way, "/", paths[v.path]), func(t *testing.T) {
			v := *v
			v.T = t
			v.awaitAutoLinks()
			got := p.run(&v)
			if v.way == direct {
				reference = got
			}
			if !strings.Contains(got, p.shows) || got != cmp.Or(reference, got) {
				t.Errorf("%s, want it to show %s\ndirect: %s", got, p.shows, reference)
			}
			v.expectSharedReason()
		})
	}
}

// restartEachPart kills the broker and each router in turn, while a consumer on each path holds messages.
func (c *comparison) restartEachPart(t *testing.T) {
	for part := range paths {
		visits := slices.DeleteFunc(c.visits(t, "restart", everyWay), func(v *visit) bool { return v.path < part })
		var holders []connection
		for _, v := range visits {
			v.fill(5)
			holder := v.connect("")
			v.next(v.consume(holder, nil))
			holders = append(holders, holder)
		}
		if part == 0 {
			t.Run("under traffic", c.killBrokerUnderTraffic)
		} else {
			c.routers[part-1].Kill()
			c.routers[part-1] = rig.StartText(t, c.configs[part-1])
		}
		for i, v := range visits {
			if v.hasAutoLinks() { // it may still be attached
				holders[i].conn.Close()
			}
			v.awaitRoutes()
			if got := v.take(5); got != "[0 1 2 3 4]" {
				t.Errorf("after a restart of part %d, %s has %s", part, v.queue, got)
			}
		}
	}
}
