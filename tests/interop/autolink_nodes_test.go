//go:build interop

package interop

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// These tests check which node an autolink creates at a real broker, and that it harms no existing one (QUEUE 12.1, 12.4).

var autoLinkOrders = []string{"out", "in", "out in", "in out"}

func (c *comparison) startOneRouter(t *testing.T) {
	c.routers = append(c.routers, rig.StartText(t, section("listener", "name: clients", "host: 127.0.0.1", "port: 0")+
		section("connector", "name: broker", "role: route-container", "host: 127.0.0.1", fmt.Sprint("port: ", c.broker.Port()), "saslMechanisms: ANONYMOUS")+
		section("address", "prefix: kept", "waypoint: yes")+section("address", "prefix: kept.multicast", "waypoint: yes", "distribution: multicast")))
}

// atNode runs a subtest whose node has its name.
func (c *comparison) atNode(t *testing.T, name string, test func(*visit)) {
	name = strings.ReplaceAll(name, " ", "-")
	t.Run(name, func(t *testing.T) {
		test(&visit{T: t, comparison: c, way: linked, path: 1, name: name, queue: "kept." + name})
	})
}

// addAutoLinks adds each direction when the previous one is active.
func (v *visit) addAutoLinks(directions, prefix string, settings frames.Attributes) {
	for direction := range strings.FieldsSeq(directions) {
		values := frames.Attributes{"address": v.queue, "externalAddress": prefix + v.name, "direction": direction, "connection": "broker"}
		maps.Copy(values, settings)
		v.agent(0).MustCreate(autoLinkType, v.name+"."+direction, values)
		v.awaitAutoLink(direction, frames.Attributes{"operStatus": "active", "durable": false, "capability": settings["capability"]})
	}
}

func (v *visit) passOneMessage() {
	r := v.consume(v.connect(""), nil)
	v.fill(1)
	v.accept(r, 1)
	v.must(r.Close(v.within(patience)))
	v.awaitAutoLink("in", frames.Attributes{"privateLinks": 0})
}

func (v *visit) awaitRabbitQueue(key string, want any) {
	v.Helper()
	var queue map[string]any
	rig.Eventually(v, patience, func() bool {
		if reply, err := v.askRabbit("GET", v.name, amqp.Null{}); err == nil {
			queue, _ = reply.Value.(map[string]any)
		}
		return fmt.Sprint(queue[key]) == fmt.Sprint(want)
	}, func() string { return fmt.Sprintf("the queue is %v, want %s %v", queue, key, want) })
}

func showsItsDeletion(v *visit) {
	v.declare()
	v.addAutoLinks("in", v.prefix, nil)
	v.remove()
	v.awaitAutoLink("in", frames.Attributes{"operStatus": "failed"})
	v.declare()
	v.awaitAutoLink("in", frames.Attributes{"operStatus": "active"})
}

func TestNodesOfAutoLinksAtRabbitMQ(t *testing.T) {
	t.Parallel()
	c := &comparison{kind: "rabbitmq", broker: rig.StartRabbit4(t), prefix: "/queues/"}
	c.startOneRouter(t)
	for _, order := range autoLinkOrders {
		for name, settings := range map[string]frames.Attributes{"default": nil, "transient": {"durable": false}, "topic": {"capability": "topic"}, "multicast": nil} {
			c.atNode(t, name+"."+order, func(v *visit) {
				v.addAutoLinks(order, "/queue/", settings)
				v.awaitRabbitQueue("durable", name == "default")
			})
		}
	}
	for name, q := range map[string]struct {
		durable, autoDelete bool
		arguments           map[string]any
		consumers           int
	}{
		"transient":   {false, false, nil, 0},
		"quorum":      {true, false, map[string]any{"x-queue-type": "quorum"}, 0},
		"stream":      {true, false, map[string]any{"x-queue-type": "stream"}, 1},
		"auto-delete": {true, true, nil, 1},
		"expiring":    {true, false, map[string]any{"x-expires": 60_000}, 1},
	} {
		c.atNode(t, "existing "+name, func(v *visit) {
			v.manageRabbit("PUT", v.name, map[string]any{"durable": q.durable, "auto_delete": q.autoDelete, "arguments": q.arguments})
			v.addAutoLinks("out in", "/queue/", nil)
			v.passOneMessage()
			v.awaitRabbitQueue("durable", q.durable)
			v.awaitRabbitQueue("auto_delete", q.autoDelete)
			if name != "stream" { // its consumers are not counted
				v.awaitRabbitQueue("consumer_count", q.consumers)
			}
		})
	}
	c.atNode(t, "deleted", showsItsDeletion)
}

func TestNodesOfAutoLinksAtArtemis(t *testing.T) {
	t.Parallel()
	b := rig.StartJavaBroker(t, "artemis")
	c := &comparison{kind: "artemis", broker: b}
	c.startOneRouter(t)
	expectDepth := func(v *visit, want int) { // -1 means that no queue has the name
		v.Helper()
		rig.Eventually(v, patience, func() bool { return b.Depth(v, v.name) == want }, func() string { return fmt.Sprint("the depth is not ", want) })
	}
	var stored []string
	for _, order := range autoLinkOrders {
		c.atNode(t, "default."+order, func(v *visit) {
			v.addAutoLinks(order, "", nil)
			expectDepth(v, 0)
			if order != "in" {
				v.fill(2)
				stored = append(stored, v.name)
			}
		})
		for name, settings := range map[string]frames.Attributes{"topic": {"capability": "topic"}, "multicast": nil, "existing": nil, "prefixed": nil} {
			c.atNode(t, name+"."+order, func(v *visit) {
				if name == "existing" {
					b.Must(v, "declare", v.name, "topic")
				}
				v.addAutoLinks(order, map[string]string{"prefixed": topicPrefix}[name], settings)
				if strings.Contains(order, " ") {
					v.passOneMessage()
				}
				expectDepth(v, -1)
			})
		}
	}
	c.atNode(t, "queue and topic", func(v *visit) {
		at := v.atBroker(v.name)
		subscriber := at.consume(at.connect(""), &amqp.ReceiverOptions{SourceCapabilities: []string{"topic"}})
		_, err := at.connect("").NewSender(v.within(patience), v.name, &amqp.SenderOptions{TargetCapabilities: []string{"queue"}})
		v.must(err)
		expectDepth(v, 0)
		at.fill(1)
		at.accept(subscriber, 1)
		v.addAutoLinks("out", "", nil)
		v.fill(1)
		v.accept(subscriber, 1)
	})
	c.atNode(t, "created again", func(v *visit) { // as after Artemis has deleted an empty queue without consumers
		v.addAutoLinks("out in", "", nil)
		v.remove()
		v.fill(1)
		expectDepth(v, 1)
	})
	c.atNode(t, "deleted", showsItsDeletion)
	b.Kill(t)
	b.Start(t)
	for _, name := range stored {
		expectDepth(&visit{T: t, name: name}, 2)
	}
}
