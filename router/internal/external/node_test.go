package external

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func TestWhyShared(t *testing.T) {
	for facts, want := range map[Facts]string{
		{"auto", true, rabbit, Queue}:                         "",
		{"auto", true, rabbit, ExclusiveQueue}:                "",
		{"auto", true, rabbit, Uninspected}:                   "",
		{"auto", true, rabbit, Unknown}:                       "node",
		{"auto", true, rabbit, Topic}:                         "topic",
		{"auto", true, other, Queue}:                          "product",
		{"auto", true, products["ActiveMQ"], ExclusiveQueue}:  "product",
		{"queue", true, products["ActiveMQ"], ExclusiveQueue}: "",
		{"auto", false, rabbit, Queue}:                        "address",
		{"queue", true, other, Unknown}:                       "",
		{"queue", true, rabbit, Topic}:                        "topic",
		{"queue", false, rabbit, Queue}:                       "address",
		{"shared", true, rabbit, Queue}:                       "mode",
	} {
		if got := facts.WhyShared(); got != want {
			t.Errorf("%+v: %q, want %q", facts, got, want)
		}
	}
}

func TestNodeOfAnAttach(t *testing.T) {
	plain := &amqp.Attach{Source: &amqp.Source{}}
	for _, c := range []struct {
		product    Product
		address    string
		capability amqp.Symbol
		answer     *amqp.Attach
		want       Node
	}{
		{rabbit, "/queues/q", "", plain, Uninspected},
		{rabbit, "/queues/q", "queue", plain, Uninspected},
		{rabbit, "/exchange/x/key", "", plain, Topic},
		{artemis, "q", "", plain, Uninspected},
		{artemis, "q", "queue", plain, Queue},
		{artemis, "q", "topic", nil, Topic},
		{artemis, "news::q", "topic", plain, Queue},
		{products["ActiveMQ"], "q", "", plain, ExclusiveQueue},
		{products["ActiveMQ"], "q,topic://t", "queue", plain, Topic},
		{ours, "q", "", nil, Uninspected},
		{ours, "q", "", plain, Unknown},
		{ours, "q", "", &amqp.Attach{OfferedCapabilities: queuelink.NodeCapabilities(false, true)}, Queue},
		{ours, "q", "", &amqp.Attach{OfferedCapabilities: queuelink.NodeCapabilities(false, false)}, FragileQueue},
		{ours, "q", "", &amqp.Attach{OfferedCapabilities: queuelink.NodeCapabilities(true, true)}, ExclusiveQueue},
		{other, "q", "", &amqp.Attach{Source: browser}, Topic},
	} {
		source := &amqp.Source{Address: amqp.Some(c.address), Capabilities: amqp.AppendSymbol(nil, c.capability)}
		if got := c.product.NodeOf(source, c.answer); got != c.want {
			t.Errorf("%+v: node %d", c, got)
		}
	}
}

func TestNodeOfProbe(t *testing.T) {
	for refusal, want := range map[*amqp.Error]Node{
		nil:                                   Queue,
		artemisLimit:                          Queue,
		{Condition: amqp.ErrCondIllegalState}: Topic,
		{Condition: amqp.ErrCondNotFound}:     Unknown,
	} {
		if got := artemis.NodeOfProbe(refusal); got != want {
			t.Errorf("%v: node %d, want %d", refusal, got, want)
		}
	}
}

func TestQueueNamesOfRabbitMQ(t *testing.T) {
	for address, want := range map[string]string{
		"/queues/a%20b":    "a%20b",
		"/queue/a b+c":     "a%20b%2Bc",
		"/amq/queue/a%2Fb": "a%2Fb",
		"orders":           "orders",
		"/exchanges/x/key": "",
		"/topic/key":       "",
	} {
		if got := queueName(address); got != want {
			t.Errorf("%s: %q, want %q", address, got, want)
		}
	}
}

func TestNodeOfReply(t *testing.T) {
	queue := func(kind string, autoDelete bool, arguments ...amqp.MapEntry) amqp.Map {
		return amqp.Map{{Key: "type", Value: kind}, {Key: "auto_delete", Value: autoDelete}, {Key: "arguments", Value: amqp.Map(arguments)}}
	}
	single, expires := amqp.MapEntry{Key: "x-single-active-consumer", Value: true}, amqp.MapEntry{Key: "x-expires", Value: int64(1000)}
	for _, c := range []struct {
		body any
		want Node
	}{
		{queue("quorum", false), Queue},
		{queue("classic", true), FragileQueue},
		{queue("quorum", false, expires), FragileQueue},
		{queue("quorum", false, single), ExclusiveQueue},
		{queue("classic", true, single), Unknown},
		{queue("quorum", false, single, expires), Unknown},
		{queue("stream", false), Topic},
		{queue("another", false), Unknown},
		{"not found", Unknown},
	} {
		reply := amqp.Message{BodyKind: amqp.BodyValue, Body: c.body}
		if got := NodeOfReply(reply.Append(nil)); got != c.want {
			t.Errorf("%v: node %d, want %d", c.body, got, c.want)
		}
	}
}

func TestNodeOfTopicProbe(t *testing.T) {
	for refusal, want := range map[*amqp.Error]Node{
		nil:                                   Unknown,
		{Condition: amqp.ErrCondIllegalState}: Queue,
		{Condition: amqp.ErrCondUnauthorizedAccess}: Unknown,
	} {
		if got := NodeOfTopicProbe(refusal); got != want {
			t.Errorf("%v: node %d, want %d", refusal, got, want)
		}
	}
}
