//go:build interop

package interop

import (
	"fmt"
	"strings"

	"github.com/Azure/go-amqp"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

func inJMS(lines ...string) func(*visit) string {
	return func(v *visit) string { return v.commands(v.jms, lines...) }
}

func inProton(lines ...string) func(*visit) string {
	return func(v *visit) string { return v.commands(v.proton, lines...) }
}

// A program returns what it has seen, which must be the same on all its ways.
type program struct {
	name  string
	only  string // the brokers that have the feature; "" = all
	ways  way
	node  node
	shows string // is part of the result
	run   func(*visit) string
}

// A program that depends on the order of messages is unsharded.
var programs = []program{
	{"JMS workers", "", everyWay, plainQueue, "[16 14]", inJMS("send Q 16 auto", "workers Q 14")},
	{"JMSContext", "", everyWay, plainQueue, "[5]", inJMS("context Q 5")},
	{"transacted JMSContext", "artemis activemq", unsharded, twoQueues, "[10 10 10 0]", inJMS("send Q 10 auto", "context-move Q Q-2 10", "receive Q-2 10 auto", "browse Q")},
	{"JMS batches", "artemis activemq", unsharded, plainQueue, "[40 40 0]", inJMS("send Q 40 commit", "batches Q 40", "browse Q")},
	{"JMS delivery delay", "artemis", direct | linked, plainQueue, "[0]", inJMS("overtake Q")},
	{"consumer priority", "artemis rabbitmq", unsharded, plainQueue, "[0 1 2 3 4 5]", outranksAnother},
	{"outcome before its settlement", "", linked | routed, plainQueue, "[0 1 2]", settlesSeparately},
	{"JMS selector and browser", "artemis activemq", unsharded, plainQueue, "[1 3 5 7 9 5 5]", inJMS("select Q", "browse Q", "browse Q")},
	{"JMS durable subscription", "artemis", direct | routed, plainQueue, "[3 unsubscribed]", inJMS("durable T", "unsubscribe T")},
	{"Proton", "", unsharded, plainQueue, "[5 5]", inProton("send Q 5 auto", "receive Q 5 auto")},
	{"Proton transactions", "artemis", unsharded, twoQueues, "[3 5 5 5]", inProton("send Q 3 rollback", "send Q 5 commit", "move Q Q-2 5 commit", "browse Q-2")},
	{"go-amqp outcomes", "", everyWay, plainQueue, "0 0 ", returnsMessage},
	{"go-amqp workers that close their link", "", everyWay, strictQueue, "[0 0 0]", leavesWithPrefetch(closesLink)},
	{"go-amqp workers that close their connection", "artemis rabbitmq", direct | routed, strictQueue, "[0 ", leavesWithPrefetch(closesConnection)},
	// Artemis counts a direct client's crash only sometimes.
	{"go-amqp workers that crash", "rabbitmq", everyWay, strictQueue, "[0 1 2]", leavesWithPrefetch(crashes)},
	{"go-amqp settle modes", "artemis rabbitmq", direct | routed, plainQueue, "ok", asksForSettleModes},
	{"go-amqp size limit", "rabbitmq", everyWay, plainQueue, "size", func(v *visit) string {
		s := v.produce(v.connect(""), v.queue)
		return fmt.Sprintln(v.send(s, strings.Repeat("x", rig.Rabbit4MessageSize)), v.send(s, "short"), v.take(1))
	}},
	{"go-amqp size limit of an anonymous sender", "rabbitmq", everyWay, plainQueue, "size", func(v *visit) string {
		s := v.produce(v.connect(""), "")
		to := &amqp.MessageProperties{To: &v.queue}
		long := s.Send(v.within(patience), &amqp.Message{Properties: to, Value: strings.Repeat("x", 4*rig.Rabbit4MessageSize)}, nil)
		v.fill(1)
		return fmt.Sprintln(conditionOf(long), v.take(1))
	}},
	{"go-amqp message for which the broker detaches", "rabbitmq", direct | routed, plainQueue, "amqp:unauthorized-access", forgesUser},
	{"go-amqp refusals among many clients", "rabbitmq", direct | routed, plainQueue, "amqp:unauthorized-access", isRefusedInACrowd},
	{"go-amqp subscriber that returns early", "artemis", direct | routed, plainQueue, "true kept", subscribesTwice},
}

func deliveryCount(m *amqp.Message) uint32 {
	if m.Header == nil {
		return 0
	}
	return m.Header.DeliveryCount
}

// outranksAnother returns what a consumer with a priority gets beside an ordinary one. Its first message shows that it has its credit.
func outranksAnother(v *visit) string {
	priority := map[string]any{"priority": int32(5), "rabbitmq:priority": int32(5)}
	preferred := v.consume(v.connect(""), &amqp.ReceiverOptions{Credit: 100, Properties: priority})
	v.fill(1)
	v.accept(preferred, 1)
	v.consume(v.connect(""), &amqp.ReceiverOptions{Credit: 100})
	v.fill(6)
	return v.accept(preferred, 6)
}

// settlesSeparately returns messages, and settles them in a second frame. That must not end the router's connection to the broker, which
// would bring another consumer's message back.
func settlesSeparately(v *visit) string {
	v.fill(1)
	v.fetch(v.connect(""))
	v.fill(3)
	l := frames.Dial(v, v.routers[v.path-1].Port(v, "clients")).Session().Receiver(v.queue)
	l.Grant(3)
	got := l.Receive(3)
	l.Conn.Batch(func() {
		for _, d := range got {
			d.Update(frames.StateModified)
			d.Settle(frames.StateModified)
		}
	})
	l.Detach() // ActiveMQ keeps a modified message for the same consumer
	return v.take(3)
}

func returnsMessage(v *visit) string {
	v.fill(1)
	r, ctx := v.consume(v.connect(""), nil), v.within(patience)
	var counts []uint32
	next := func() *amqp.Message {
		m := v.next(r)
		counts = append(counts, deliveryCount(m))
		return m
	}
	v.must(r.ReleaseMessage(ctx, next()))
	v.must(r.ModifyMessage(ctx, next(), nil))
	v.must(r.ModifyMessage(ctx, next(), &amqp.ModifyMessageOptions{DeliveryFailed: true}))
	v.must(r.AcceptMessage(ctx, next()))
	return fmt.Sprint(counts)
}

// leavesWithPrefetch returns a program that reports the delivery counts of a message which each worker holds when it leaves.
func leavesWithPrefetch(leave func(*visit, connection, *amqp.Receiver)) func(*visit) string {
	return func(v *visit) string {
		v.fill(1)
		var counts []uint32
		for range 3 {
			c := v.connect("")
			r := v.consume(c, &amqp.ReceiverOptions{Credit: 10})
			counts = append(counts, deliveryCount(v.next(r)))
			leave(v, c, r)
			c.conn.Close()
		}
		return fmt.Sprint(counts)
	}
}

func closesLink(v *visit, _ connection, r *amqp.Receiver) { v.must(r.Close(v.within(patience))) }

func closesConnection(_ *visit, c connection, _ *amqp.Receiver) { c.conn.Close() }

func crashes(_ *visit, c connection, _ *amqp.Receiver) { c.socket.Close() }

func forgesUser(v *visit) string {
	forged := &amqp.Message{Properties: &amqp.MessageProperties{UserID: []byte("another")}, Value: "m"}
	err := v.produce(v.connect(""), v.queue).Send(v.within(patience), forged, nil)
	if !strings.Contains(fmt.Sprint(err), "user_id") {
		v.Errorf("error %v, want the broker's reason", err)
	}
	return conditionOf(err)
}

func asksForSettleModes(v *visit) string {
	var results []string
	for _, options := range []amqp.ReceiverOptions{
		{RequestedSenderSettleMode: amqp.SenderSettleModeUnsettled.Ptr()},
		{RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr()},
		{SettlementMode: amqp.ReceiverSettleModeSecond.Ptr()},
	} {
		_, err := v.connect("").NewReceiver(v.within(patience), v.queue, &options)
		results = append(results, conditionOf(err))
	}
	return fmt.Sprint(results)
}

// isRefusedInACrowd has more clients than RabbitMQ allows sessions on one connection.
func isRefusedInACrowd(v *visit) string {
	results := map[string]int{}
	var others []*amqp.Sender
	for _, more := range []int{1, 70} {
		for range more {
			c := v.connect("")
			defer c.conn.Close()
			others = append(others, v.produce(c, v.queue))
		}
		for _, name := range []string{"orders.secret", "orders.missing"} {
			_, err := v.connect("").NewReceiver(v.within(patience), v.prefix+name, nil)
			results[conditionOf(err)]++
		}
	}
	for _, s := range others {
		results[v.send(s, "m")]++
	}
	return fmt.Sprint(results)
}

func subscribesTwice(v *visit) string {
	v.queue = v.topic
	options := &amqp.ReceiverOptions{Name: "sub", SourceDurability: amqp.DurabilityUnsettledState, SourceExpiryPolicy: amqp.ExpiryPolicyNever, Credit: -1}
	first := v.connect(v.topic)
	v.consume(first, options)
	v.send(v.produce(v.connect(""), v.topic), "kept")
	r, refusal := v.connect(v.topic).NewReceiver(v.within(patience), v.topic, options)
	first.conn.Close()
	err := refusal
	rig.Eventually(v, patience, func() bool {
		if err != nil {
			r, err = v.connect(v.topic).NewReceiver(v.within(patience), v.topic, options)
		}
		return err == nil
	}, func() string { return err.Error() })
	v.must(r.IssueCredit(1))
	return fmt.Sprint(refusal != nil, " ", v.next(r).Value)
}
