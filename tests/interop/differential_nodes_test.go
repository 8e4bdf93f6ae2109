//go:build interop

package interop

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/Azure/go-amqp"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// A node is what the broker has for a visit, and how its autolinks name it.
type node struct {
	kind      string         // as in Broker.java; "" = a plain queue
	arguments map[string]any // at RabbitMQ, where the default here is a quorum queue
	small     bool           // the first shard is full with about three messages, and the second is plain
	twice     bool           // there is a second queue, whose name ends in "-2"

	format       string // of the external address, for the name; "" = the usual one
	mode         string
	sharedReason any // of the in autolinks, after the program
}

var (
	plainQueue     = node{}
	twoQueues      = node{twice: true}
	classicQueue   = node{arguments: map[string]any{"x-queue-type": "classic"}}
	strictQueue    = node{kind: "three-attempts", arguments: map[string]any{"x-delivery-limit": 2}}
	exclusiveQueue = node{kind: "exclusive", arguments: map[string]any{"x-single-active-consumer": true}}
	smallQueue     = node{small: true, kind: "small", arguments: map[string]any{"x-max-length": 3, "x-overflow": "reject-publish"}}
	topicOrStream  = node{kind: "topic", arguments: map[string]any{"x-queue-type": "stream"}, sharedReason: "topic"}
)

func (n node) classic() node {
	n.arguments = maps.Clone(n.arguments)
	maps.Copy(n.arguments, classicQueue.arguments)
	return n
}

func (n node) at(format string) node {
	n.format = format
	return n
}

func (v *visit) hasAutoLinks() bool { return v.way&(linked|sharded) != 0 }

// shards returns the broker's names for the queue, in the order of the routers.
func (v *visit) shards() []string {
	if v.way == sharded {
		return []string{v.name, v.name + ".b"}
	}
	return []string{v.name}
}

// atBroker returns a direct visit to one shard.
func (v *visit) atBroker(shard string) *visit {
	return &visit{T: v.T, comparison: v.comparison, way: direct, name: shard, queue: v.prefix + shard}
}

// provide creates the node and its autolinks until the test ends.
func (v *visit) provide() {
	if v.node.twice {
		second := *v
		second.node, second.name, second.queue = plainQueue, v.name+"-2", v.queue+"-2"
		second.provide()
	}
	v.declare()
	v.Cleanup(v.remove)
	for router := range v.shards() {
		agent := v.agent(router)
		for name, values := range v.autoLinks(router) {
			agent.MustCreate(autoLinkType, name, values)
			v.Cleanup(func() { agent.Must("DELETE", autoLinkType, name, nil) })
		}
	}
}

func (v *visit) declare() {
	for i, name := range v.shards() {
		n := v.node
		if n.small && i > 0 {
			n = plainQueue
		}
		switch v.kind {
		case "rabbitmq":
			arguments := map[string]any{"x-queue-type": "quorum"}
			maps.Copy(arguments, n.arguments)
			v.manageRabbit("PUT", name, map[string]any{"durable": true, "arguments": arguments})
		default:
			v.broker.(*rig.JavaBroker).Must(v, "declare", name, cmp.Or(n.kind, "plain"))
		}
	}
}

func (v *visit) remove() {
	for _, name := range v.shards() {
		switch v.kind {
		case "rabbitmq":
			v.manageRabbit("DELETE", name, amqp.Null{})
		case "artemis": // it throws an exception if a consumer is just closing
			var err error
			rig.Eventually(v, patience, func() bool {
				_, err = v.broker.(*rig.JavaBroker).Do("delete", name)
				return err == nil
			}, func() string { return err.Error() })
		}
	}
}

// manageRabbit repeats a request that has overtaken the credit for its reply, which go-amqp sends in the background.
func (v *visit) manageRabbit(method, queue string, body any) {
	var reply *amqp.Message
	var err error
	rig.Eventually(v, patience, func() bool {
		reply, err = v.askRabbit(method, queue, body)
		return err == nil
	}, func() string { return err.Error() })
	if status := *reply.Properties.Subject; !strings.HasPrefix(status, "2") {
		v.Fatalf("%s of %s: %s %v", method, queue, status, reply.Value)
	}
}

func (v *visit) askRabbit(method, queue string, body any) (*amqp.Message, error) {
	const address = "/management"
	c, ctx := v.atBroker(queue).connect(""), v.within(patience)
	defer c.conn.Close()
	paired, settled, first := map[string]any{"paired": true}, amqp.SenderSettleModeSettled.Ptr(), amqp.ReceiverSettleModeFirst.Ptr()
	r, err := c.NewReceiver(ctx, address, &amqp.ReceiverOptions{
		Name: "pair", TargetAddress: address, Properties: paired, RequestedSenderSettleMode: settled, SettlementMode: first})
	v.must(err)
	s, err := c.NewSender(ctx, address, &amqp.SenderOptions{
		Name: "pair", SourceAddress: address, Properties: paired, SettlementMode: settled, RequestedReceiverSettleMode: first})
	v.must(err)
	request := &amqp.MessageProperties{MessageID: "1", To: new("/queues/" + queue), Subject: &method, ReplyTo: new("$me")}
	err = s.Send(ctx, &amqp.Message{Properties: request, Value: body}, nil)
	if err != nil {
		return nil, err
	}
	return r.Receive(ctx, nil)
}

const autoLinkType = "router.config.autoLink"

// autoLinks returns those at one router, by name.
func (v *visit) autoLinks(router int) map[string]frames.Attributes {
	if !v.hasAutoLinks() || router >= len(v.shards()) {
		return nil
	}
	address := v.shards()[router] // without Artemis's prefix, which would state the kind of node
	if v.node.format != "" {
		address = fmt.Sprintf(v.node.format, address)
	} else if v.kind == "rabbitmq" {
		address = v.prefix + address
	}
	all := map[string]frames.Attributes{}
	for _, direction := range []string{"in", "out"} {
		values := frames.Attributes{"address": v.queue, "externalAddress": address, "direction": direction, "connection": "route-container"}
		if v.node.mode != "" {
			values["mode"] = v.node.mode
		} else if v.kind == "activemq" {
			values["mode"] = "queue"
		}
		all[v.name+"."+direction] = values
	}
	return all
}

func (v *visit) autoLinkSections(router int) (text string) {
	for name, values := range v.autoLinks(router) {
		lines := []string{"name: " + name}
		for key, value := range values {
			lines = append(lines, fmt.Sprint(key, ": ", value))
		}
		text += section("autoLink", lines...)
	}
	return text
}

func (v *visit) agent(router int) *frames.Agent {
	return frames.Dial(v, v.routers[router].Port(v, "clients")).Session().Agent()
}

// awaitAutoLink waits until those of one direction have some attributes, at each shard.
func (v *visit) awaitAutoLink(direction string, want frames.Attributes) {
	v.Helper()
	if !v.hasAutoLinks() {
		return
	}
	for router := range v.shards() {
		agent := v.agent(router)
		agent.Await(autoLinkType, v.name+"."+direction, want)
		agent.Requests.Conn.Close()
	}
}

// awaitAutoLinks waits until the client's router gives private links to all shards.
func (v *visit) awaitAutoLinks() {
	if !v.hasAutoLinks() {
		return
	}
	if v.node.sharedReason == "product" {
		v.expectSharedReason()
		return
	}
	c := v.connect("")
	v.produce(c, v.queue)
	v.awaitAutoLink("out", frames.Attributes{"operStatus": "active", "privateLinks": 1})
	if v.node.sharedReason == nil {
		v.consume(c, &amqp.ReceiverOptions{Credit: -1})
		v.awaitAutoLink("in", frames.Attributes{"privateLinks": 1})
	}
	c.conn.Close()
	v.awaitAutoLink("in", frames.Attributes{"operStatus": "active", "privateLinks": 0})
}

func (v *visit) expectSharedReason() {
	v.Helper()
	v.awaitAutoLink("in", frames.Attributes{"operStatus": "active", "sharedReason": v.node.sharedReason})
	if v.node.sharedReason != "product" {
		v.awaitAutoLink("out", frames.Attributes{"operStatus": "active", "sharedReason": nil})
	}
}
