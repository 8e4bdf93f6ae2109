package external

import (
	"bytes"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func described(code uint64, value any) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: code, Value: value})
}

func entry(key amqp.Symbol, value any) amqp.Map { return amqp.Map{{Key: key, Value: value}} }

func TestStatesThatReachABroker(t *testing.T) {
	modified := func(m amqp.Map) amqp.Raw { return amqp.AppendModified(nil, true, false, amqp.AppendValue(nil, m)) }
	rejected := func(text string, info amqp.Raw) amqp.Raw {
		return amqp.AppendRejected(nil, &amqp.Error{Condition: "app:bad", Description: text, Info: info})
	}
	same, noFrame := amqp.Raw("same"), amqp.Raw("no frame")
	unknown, received := described(0x99, amqp.List{}), amqp.AppendReceived(nil, amqp.Received{})
	for _, c := range []struct {
		name      string
		product   Product
		state     amqp.Raw
		unsettled bool
		want      amqp.Raw
	}{
		{"accepted", rabbit, amqp.StateAccepted, false, same},
		{"extra fields", rabbit, described(amqp.CodeAccepted, amqp.List{unknown}), false, amqp.StateAccepted},
		{"unknown", artemis, unknown, false, stateFailed},
		{"unknown at Broker-J", ProductOf(entry("qpid.instance_name", "B")), unknown, false, stateFailed},
		{"unknown at another peer", other, unknown, false, same},
		{"unknown at qdrouter", ours, unknown, false, same},
		{"received", rabbit, received, true, noFrame},
		{"declared", rabbit, queuelink.Declared([]byte("t")), false, stateFailed},
		{"no state", artemis, nil, false, nil},
		{"no state at RabbitMQ", rabbit, nil, false, stateFailed},
		{"no state, unsettled", rabbit, nil, true, noFrame},
		{"error", rabbit, rejected("why", amqp.AppendValue(nil, entry("k", 1.5))), false, same},
		{"odd error", artemis, rejected("\xff", amqp.AppendValue(nil, entry("k", unknown))), false, rejected("?", nil)},
		{"not an error", artemis, described(amqp.CodeRejected, amqp.List{"text"}), false, amqp.AppendRejected(nil, nil)},
		{"annotation", rabbit, modified(entry("x-a", amqp.List{"b", []amqp.Symbol{"c"}})), false, same},
		{"string as key", rabbit, modified(amqp.Map{{Key: "x-a", Value: "b"}}), false, modified(entry("x-a", "b"))},
		{"nested descriptor", artemis, modified(entry("x-a", amqp.List{entry("b", unknown)})), false, stateFailed},
		{"no x-", artemis, modified(entry("a", nil)), false, same},
		{"no x- at RabbitMQ", rabbit, modified(entry("a", "b")), false, stateFailed},
		{"null at RabbitMQ", rabbit, modified(entry("x-a", nil)), false, stateFailed},
		{"float at RabbitMQ", rabbit, modified(entry("x-a", 1.5)), false, stateFailed},
		{"x-cc", rabbit, modified(entry(keyCC, amqp.List{"q"})), false, stateFailed},
		{"transaction", artemis, queuelink.State("t", amqp.StateAccepted), true, same},
		{"unknown in a transaction", artemis, queuelink.State("t", unknown), true, queuelink.State("t", nil)},
		{"unknown transaction", artemis, queuelink.State("u", amqp.StateAccepted), false, amqp.StateReleased},
	} {
		b := NewBoundary(c.product)
		b.NoteDeclared(queuelink.Declared([]byte("t")), 1)
		got, send := b.Disposition(amqp.RoleReceiver, c.state, !c.unsettled)
		if !send {
			got = noFrame
		}
		if bytes.Equal(c.want, same) {
			c.want = c.state
		}
		if !bytes.Equal(got, c.want) {
			t.Errorf("%s: the broker gets %q, want %q", c.name, got, c.want)
		}
	}
}
