//go:build interop

package interop

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/Azure/go-amqp"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// These programs test QUEUE 12. Those without the way direct have a result that only routers give.
var autoLinkPrograms = []program{
	{"one-message workers", "", everyWay &^ routed, plainQueue, "24 messages, 0 attempts", worksOneAtATime},
	{"JMS workers at the delivery limit", "artemis rabbitmq", everyWay &^ routed, strictQueue, "[8 3]", inJMS("send Q 8 auto", "workers Q 3")},
	{"workers that close their connection", "", linked | sharded, strictQueue, "[0 0 0]", leavesWithPrefetch(closesConnection)},
	{"workers that crash at a shared link", "activemq", direct | linked, node{mode: "auto", sharedReason: "product"}, "[0 1 2]", leavesWithPrefetch(crashes)},
	{"workers that crash uncounted", "activemq", linked, plainQueue, "[0 0 0]", leavesWithPrefetch(crashes)},
	{"workers that crash", "artemis", linked | sharded, strictQueue, "[0 1 2]", leavesWithPrefetch(crashes)},
	{"workers that crash while they grant credit", "rabbitmq", linked | sharded, strictQueue, "[0 1 2]", crashesWhileGranting},
	{"settle modes that the broker lacks", "", linked | sharded, plainQueue, "[ok ok ok]", asksForSettleModes},
	{"message for which the broker detaches", "rabbitmq", direct | linked | sharded, plainQueue, "amqp:unauthorized-access", forgesUser},
	{"large message", "", everyWay &^ routed, plainQueue, "[400000]", inJMS("large Q 400000")},
	{"aborted message", "", linked, plainQueue, "[whole]", aborts},
	{"backlog at one shard", "", sharded, plainQueue, "[0 1 2 3 4 5 6 7]", func(v *visit) string {
		r := v.consume(v.connect(""), nil)
		v.atBroker(v.shards()[1]).fill(8)
		return v.accept(r, 8)
	}},
	{"drains that may end early", "artemis activemq", linked | sharded, plainQueue, "4 0", drainsRepeatedly},
	{"drains", "rabbitmq", everyWay &^ routed, plainQueue, "[0 3 1 0]", drains},
	{"drains of a classic queue", "rabbitmq", everyWay &^ routed, classicQueue, "[0 3 1 0]", drains},
	{"presettled messages", "", everyWay &^ routed, plainQueue, "[0 1 2 3] [0]", presettles},
	{"single active consumer", "", everyWay &^ routed, exclusiveQueue, "[0 1 2 3] [0 1 2 3] [0 1]", standsBy},
	{"single active consumer of a classic queue", "rabbitmq", direct | linked, exclusiveQueue.classic(), "[0 1 2 3] [0 1 2 3] [0 1]", standsBy},
	{"selectors", "artemis activemq", everyWay &^ routed, plainQueue, "amqp:invalid-field [3 4 5] [0 1 2]", selects},
	{"browsers", "artemis activemq", everyWay &^ routed, plainQueue, "[6 6 6 0 0]", inJMS("send Q 6 auto", "browse Q", "browse Q", "collect Q 6", "browse Q")},
	{"refused selectors and browsers", "rabbitmq", linked | sharded, plainQueue, "[0 1]", isRefusedItsTerms},
	{"transacted sends", "artemis activemq", direct | sharded, plainQueue, "[4 6 6]", inJMS("send Q 4 rollback", "send Q 6 commit", "browse Q")},
	{"transacted receipt beside another shard", "artemis", sharded, plainQueue, "[3] [0 1]", commitsAtFirstShard},
	{"topic or stream", "artemis rabbitmq", linked, topicOrStream, eachOnce, competes},
	{"topic with a prefix", "artemis activemq", linked, topicOrStream.at(topicPrefix + "%s"), eachOnce, competes},
	{"queue with a prefix", "artemis activemq", linked, plainQueue.at(queuePrefix + "%s"), eachOnce, competes},
	{"fully qualified queue", "artemis", linked, plainQueue.at("%[1]s::%[1]s"), eachOnce, competes},
	{"queue in the old syntax", "rabbitmq", linked, plainQueue.at("/amq/queue/%s"), eachOnce, competes},
	{"topic in the old syntax", "rabbitmq", linked, node{format: "/topic/%s", sharedReason: "topic"}, eachOnce, competes},
	{"limit of one consumer", "artemis", linked, node{kind: "one-consumer", sharedReason: "limit"}, eachOnce, competes},
	{"limit of two consumers", "artemis", linked, node{kind: "two-consumers", sharedReason: "limit"}, eachOnce, competes},
	{"limit with mode queue", "artemis", linked, node{kind: "two-consumers", mode: "queue"}, "amqp:resource-limit-exceeded [0 1]", exceedsConsumerLimit},
	{"full queue", "rabbitmq", direct | linked, smallQueue, "rejected", overfills},
	{"full shard", "artemis rabbitmq", sharded, smallQueue, "map[ok:30]", overfills},
	{"full classic shard", "rabbitmq", sharded, smallQueue.classic(), "map[ok:30]", overfills},
	{"deleted queue", "artemis rabbitmq", linked, plainQueue, "[again]", outlivesItsQueue},
	{"more clients than sessions", "rabbitmq", linked, plainQueue, "70 messages, 0 attempts", worksInACrowd},
}

// fetch attaches a consumer that asks for one message.
func (v *visit) fetch(c connection) (*amqp.Receiver, *amqp.Message) {
	v.Helper()
	r := v.consume(c, &amqp.ReceiverOptions{Credit: -1})
	v.must(r.IssueCredit(1))
	return r, v.next(r)
}

func summaryOf(messages []*amqp.Message) string {
	bodies, attempts := map[any]bool{}, uint32(0)
	for _, m := range messages {
		bodies[m.Value], attempts = true, attempts+deliveryCount(m)
	}
	return fmt.Sprint(len(bodies), " messages, ", attempts, " attempts")
}

// worksOneAtATime has more workers than the default delivery limits, which are 10 at Artemis and 20 at RabbitMQ.
func worksOneAtATime(v *visit) string {
	const workers = 24
	v.fill(workers)
	var got []*amqp.Message
	for range workers {
		c := v.connect("")
		r, m := v.fetch(c)
		if v.kind == "rabbitmq" && !m.Header.FirstAcquirer {
			v.Errorf("message %v has been fetched before", m.Value)
		}
		v.must(r.AcceptMessage(v.within(patience), m))
		v.must(r.Close(v.within(patience)))
		c.conn.Close()
		got = append(got, m)
	}
	return summaryOf(got)
}

func worksInACrowd(v *visit) string {
	var got []*amqp.Message
	for i := range 70 {
		c := v.connect("")
		v.send(v.produce(c, v.queue), fmt.Sprint(i))
		_, m := v.fetch(c)
		got = append(got, m)
	}
	v.awaitAutoLink("in", frames.Attributes{"privateLinks": len(got)})
	return summaryOf(got)
}

// poll receives as a JMS consumer without prefetch does, and returns the number of messages.
func (v *visit) poll(most int) int {
	n, err := strconv.Atoi(v.jms.Must(v, "poll", "amqp://"+v.hostPort(), v.queue, most))
	v.must(err)
	return n
}

func drains(v *visit) string {
	empty := v.poll(1)
	v.fill(4)
	return fmt.Sprint([]int{empty, v.poll(3), v.poll(3), v.poll(1)})
}

// drainsRepeatedly is for the brokers whose drains are unreliable for a direct client too.
func drainsRepeatedly(v *visit) string {
	v.fill(4)
	got := 0
	rig.Eventually(v, patience, func() bool {
		got += v.poll(4)
		return got >= 4
	}, func() string { return fmt.Sprint(got, " of 4 messages") })
	return fmt.Sprint(got, v.poll(1))
}

func presettles(v *visit) string {
	c, settled := v.connect(""), amqp.SenderSettleModeSettled.Ptr()
	s, err := c.NewSender(v.within(patience), v.queue, &amqp.SenderOptions{SettlementMode: settled})
	v.must(err)
	for i := range 4 {
		v.send(s, fmt.Sprint(i))
	}
	r := v.consume(c, &amqp.ReceiverOptions{RequestedSenderSettleMode: settled})
	got := v.accept(r, 4)
	v.must(r.Close(v.within(patience)))
	v.awaitAutoLink("in", frames.Attributes{"privateLinks": 0})
	v.fill(1)
	return got + " " + v.take(1)
}

func standsBy(v *visit) string {
	options := &amqp.ReceiverOptions{Credit: 20}
	v.fill(4)
	active := v.consume(v.connect(""), options)
	alone := v.accept(active, 4)
	standby := v.consume(v.connect(""), options)
	v.fill(4)
	beside := v.accept(active, 4)
	v.must(active.Close(v.within(patience)))
	v.fill(2)
	return fmt.Sprint(alone, " ", beside, " ", v.accept(standby, 2))
}

func selects(v *visit) string {
	where := func(selector string) *amqp.ReceiverOptions {
		return &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{amqp.NewSelectorFilter(selector)}}
	}
	s := v.produce(v.connect(""), v.queue)
	for i := range 6 {
		v.must(s.Send(v.within(patience), &amqp.Message{ApplicationProperties: map[string]any{"n": i}, Value: fmt.Sprint(i)}, nil))
	}
	_, err := v.connect("").NewReceiver(v.within(patience), v.queue, where("n >"))
	return fmt.Sprint(conditionOf(err), " ", v.accept(v.consume(v.connect(""), where("n > 2")), 3), " ", v.take(3))
}

func isRefusedItsTerms(v *visit) string {
	v.fill(2)
	s := frames.Dial(v, v.routers[v.path-1].Port(v, "clients")).Session()
	s.ExpectRefused(v.queue, "a selector is not supported", frames.WithSelector("n > 2"))
	s.ExpectRefused(v.queue, "browsing is not supported", frames.Browsing)
	return v.take(2)
}

const eachOnce = "[0 1 2 3 4 5]"

// competes returns what three consumers get together.
func competes(v *visit) string {
	var consumers []*amqp.Receiver
	for range 3 {
		consumers = append(consumers, v.consume(v.connect(""), &amqp.ReceiverOptions{Credit: 10}))
	}
	v.fill(6)
	var bodies []string
	rig.Eventually(v, patience, func() bool {
		for _, r := range consumers {
			for m := r.Prefetched(); m != nil; m = r.Prefetched() {
				bodies = append(bodies, fmt.Sprint(m.Value))
				v.must(r.AcceptMessage(v.within(patience), m))
			}
		}
		return len(bodies) >= 6
	}, func() string { return fmt.Sprint("the consumers have only ", bodies) })
	slices.Sort(bodies)
	return fmt.Sprint(bodies)
}

// exceedsConsumerLimit gives each of the first two consumers a message, because an attach does not show that it has its place at the broker.
func exceedsConsumerLimit(v *visit) string {
	first := v.consume(v.connect(""), &amqp.ReceiverOptions{Credit: -1})
	v.fill(1)
	v.must(first.IssueCredit(1))
	v.accept(first, 1)
	second := v.consume(v.connect(""), nil)
	v.fill(2)
	got := v.accept(second, 2)
	_, err := v.connect("").NewReceiver(v.within(patience), v.queue, nil)
	return conditionOf(err) + " " + got
}

// overfills returns the fates of more messages than a small queue takes, and checks that the accepted ones are stored.
func overfills(v *visit) string {
	s, fates := v.produce(v.connect(""), v.queue), map[string]int{}
	var accepted []string
	for i := range 30 {
		body := fmt.Sprintf("%02d", i)
		fate := v.send(s, body)
		fates[fate]++
		if fate == "ok" {
			accepted = append(accepted, body)
		}
	}
	if got := v.take(len(accepted)); got != fmt.Sprint(accepted) {
		v.Errorf("the queue has %s, want %s", got, accepted)
	}
	return fmt.Sprint(fates)
}

func outlivesItsQueue(v *visit) string {
	c := v.connect("")
	s, r := v.produce(c, v.queue), v.consume(c, nil)
	v.send(s, "first")
	v.accept(r, 1)
	v.remove()
	v.awaitAutoLink("in", frames.Attributes{"operStatus": "failed"})
	v.declare() // until now, a broker that has kept the sender's link would reject or release its messages
	receipt, err := s.SendWithReceipt(v.within(patience), &amqp.Message{Value: "again"}, nil)
	v.must(err)
	v.must(awaitAccepted(v.within(patience), receipt))
	return v.accept(r, 1)
}

// awaitAccepted is stricter than Send, which takes released and modified for success.
func awaitAccepted(ctx context.Context, receipt amqp.SendReceipt) error {
	state, err := receipt.Wait(ctx)
	if _, ok := state.(*amqp.StateAccepted); !ok && err == nil {
		return fmt.Errorf("a message has the outcome %v", state)
	}
	return err
}

// commitsAtFirstShard commits a batch from the coordinator's shard, and returns what is left at the other (QUEUE 12.7).
func commitsAtFirstShard(v *visit) string {
	other := v.atBroker(v.shards()[1])
	other.fill(2)
	v.atBroker(v.shards()[0]).fill(3)
	return v.commands(v.jms, "receive Q 3 commit") + " " + other.take(2)
}

func aborts(v *visit) string {
	s := frames.Dial(v, v.routers[v.path-1].Port(v, "clients")).Session().Sender(frames.Named, v.queue)
	d := s.Prepare(frames.Text(frames.LargeBody(400_000)))
	d.SendUpTo(300_000)
	d.Abort()
	s.Put(frames.Text("whole"))
	return v.take(1)
}

// storeAtUndeclaredAddress checks that a pair of autolinks has created a queue. A topic would drop the messages.
func (c *comparison) storeAtUndeclaredAddress(t *testing.T) {
	for _, v := range c.visits(t, "undeclared", linked) {
		v.awaitAutoLinks()
		v.fill(3)
		if got := v.atBroker(v.name).take(3); got != "[0 1 2]" {
			t.Errorf("%s has %s, want [0 1 2]", v.name, got)
		}
		v.expectSharedReason()
	}
}

// A ledger is a sender of numbered messages, with several in flight.
type ledger struct {
	*visit
	consumer *amqp.Receiver // it holds its prefetch until the sender has stopped
	accepted atomic.Int64
	done     chan error
}

// sendUntil fails unless every message is accepted.
func (l *ledger) sendUntil(ctx context.Context, s *amqp.Sender, stop *atomic.Bool) error {
	var inFlight []amqp.SendReceipt
	for n := int64(0); ; {
		for ; len(inFlight) < 10 && !stop.Load(); n++ {
			receipt, err := s.SendWithReceipt(ctx, &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: n}, nil)
			if err != nil {
				return err
			}
			inFlight = append(inFlight, receipt)
		}
		if len(inFlight) == 0 {
			return nil
		}
		err := awaitAccepted(ctx, inFlight[0])
		if err != nil {
			return err
		}
		inFlight = inFlight[1:]
		l.accepted.Add(1)
	}
}

// expectAll receives every accepted message. Apart from repeats, those of a single queue must be in order.
func (l *ledger) expectAll() {
	seen := map[int64]bool{}
	for int64(len(seen)) < l.accepted.Load() {
		m, err := l.consumer.Receive(l.within(patience), nil)
		if err != nil {
			l.Fatalf("%s: %d of %d messages: %v", l.queue, len(seen), l.accepted.Load(), err)
		}
		n := m.Value.(int64)
		if l.way == linked && n > int64(len(seen)) {
			l.Fatalf("%s: message %d precedes %d", l.queue, n, len(seen))
		}
		seen[n] = true
		l.must(l.consumer.AcceptMessage(l.within(patience), m))
	}
}

// killBrokerUnderTraffic checks that the clients of autolinks see only a pause.
func (c *comparison) killBrokerUnderTraffic(t *testing.T) {
	var ledgers []*ledger
	for _, v := range c.visits(t, "traffic", linked|sharded) {
		v.awaitAutoLinks()
		ledgers = append(ledgers, &ledger{visit: v, consumer: v.consume(v.connect(""), &amqp.ReceiverOptions{Credit: 50}), done: make(chan error, 1)})
	}
	var stop atomic.Bool
	for _, l := range ledgers {
		s, ctx := l.produce(l.connect(""), l.queue), l.within(5*patience)
		go func() { l.done <- l.sendUntil(ctx, s, &stop) }()
	}
	for _, l := range ledgers {
		rig.Eventually(t, patience, func() bool { return l.accepted.Load() >= 100 }, func() string { return l.queue + " accepts too little" })
	}
	c.broker.Kill(t)
	c.broker.Start(t)
	stop.Store(true)
	for _, l := range ledgers {
		l.must(<-l.done)
		l.expectAll()
		l.expectSharedReason()
	}
}

// crashesWhileGranting uses up all attempts of each message, which is lost if a crash counts twice.
func crashesWhileGranting(v *visit) string {
	var counts [3]uint32
	for range 20 {
		v.fill(1)
		for i := range counts {
			c := v.connect("")
			r := v.consume(c, &amqp.ReceiverOptions{Credit: -1})
			if i == len(counts)-1 { // no credit is left for the next message
				v.must(r.IssueCredit(1))
				m := v.next(r)
				counts[i] = deliveryCount(m)
				v.must(r.AcceptMessage(v.within(patience), m))
				closesLink(v, c, r)
			} else {
				v.must(r.IssueCredit(10))
				counts[i] = deliveryCount(v.next(r))
				c.socket.armed.Store(true)
				v.must(r.IssueCredit(1))
				select {
				case <-c.conn.Done():
				case <-v.within(patience).Done():
					v.Fatal("the library has not written the flow")
				}
			}
			c.conn.Close()
		}
	}
	return fmt.Sprint(counts)
}
