//go:build interop

package interop

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// paths are the ways to a broker. The first is the reference for the others, each of which adds a router.
var paths = []string{"direct", "one", "two", "edge"}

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

func queueOf(program any, path int) string { return fmt.Sprint("orders.", program, ".", paths[path]) }

func newComparison(t *testing.T, kind string) *comparison {
	c := &comparison{kind: kind, jms: rig.StartJMS(t), proton: rig.StartProton(t)}
	if kind == "artemis" {
		c.broker, c.prefix = rig.StartJavaBroker(t, kind), queuePrefix
	} else {
		queues := []string{"orders.secret"}
		for path := range paths {
			queues = append(queues, queueOf("restart", path))
			for i, p := range programs {
				if p.only != "artemis" {
					queues = append(queues, queueOf(i, path))
				}
			}
		}
		c.broker, c.prefix = rig.StartRabbit4(t, queues...), "/queues/"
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
	for _, config := range []string{
		section("router", "mode: interior", "id: A") + socket("listener", "inter-router", between) +
			socket("connector", "route-container", c.broker.Port()) + routes("connection: route-container"),
		section("router", "mode: interior", "id: B") + socket("connector", "inter-router", between) + socket("listener", "edge", uplink) + routes(""),
		section("router", "mode: edge", "id: E") + socket("connector", "edge", uplink),
	} {
		config += socket("listener", "normal", 0)
		c.configs, c.routers = append(c.configs, config), append(c.routers, rig.StartText(t, config))
	}
	return c
}

func (c *comparison) visit(t *testing.T, program any, path int) *visit {
	name := queueOf(program, path)
	return &visit{T: t, comparison: c, path: path, queue: c.prefix + name, topic: topicPrefix + "news." + name}
}

// Through link routes, a program gets what the broker would give it.
func TestLinkRoutesAgreeWithADirectConnection(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"artemis", "rabbitmq"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := newComparison(t, kind)
			c.visit(t, "restart", len(paths)-1).awaitRoutes()
			for i, p := range programs {
				if p.only != "" && p.only != kind {
					continue
				}
				t.Run(p.name, func(t *testing.T) {
					direct := p.run(c.visit(t, i, 0))
					if !strings.Contains(direct, p.shows) {
						t.Fatalf("direct: %s, want it to show %s", direct, p.shows)
					}
					for path := 1; path < len(paths); path++ {
						if got := p.run(c.visit(t, i, path)); got != direct {
							t.Errorf("%s: %s\ndirect: %s", paths[path], got, direct)
						}
					}
				})
			}
			t.Run("restarts", c.restartEachPart)
		})
	}
}

// restartEachPart kills the broker and each router in turn, while a consumer on each path holds messages.
func (c *comparison) restartEachPart(t *testing.T) {
	for part := range paths {
		var visits []*visit
		for path := part; path < len(paths); path++ {
			v := c.visit(t, "restart", path)
			v.fill(5)
			v.next(v.consume(v.connect(""), nil))
			visits = append(visits, v)
		}
		if part == 0 {
			c.broker.Kill(t)
			c.broker.Start(t)
		} else {
			c.routers[part-1].Kill()
			c.routers[part-1] = rig.StartText(t, c.configs[part-1])
		}
		for _, v := range visits {
			v.awaitRoutes()
			if got := v.take(5); got != "[0 1 2 3 4]" {
				t.Errorf("after a restart of part %d, %s has %s", part, v.queue, got)
			}
		}
	}
}
