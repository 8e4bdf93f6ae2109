package sim

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// deployTopics does what a deployment script does: it creates a topic, subscribes at once and leaves. Later it deletes the topic.
func deployTopics(a *app) {
	for n := 1; !a.ending(); n++ {
		topic := &history.Destination{Name: fmt.Sprint("deployed-", n), Kind: history.Topic, Created: a.history.Now()}
		sub := &subscription{topic: topic, name: fmt.Sprint("audit-", n)}
		began := a.history.Now()
		_, topic.Unconfirmed = a.manage("CREATE", topic.Name, "exists").Get("warning")
		for !subscribeToNewTopic(a, sub, began) {
			a.think(a.retry)
		}
		a.think(5 * time.Second)
		for !a.tryAt(Pick(a.random, a.nodes...), func(s *Session) { a.sendOne(s.Sender(Anonymous, topic.Name), &history.Send{To: topic}) }) {
		}
		for !a.try(func(s *Session) { catchUp(a, s, sub) }) {
		}
		readAnywhere(a, topic.Name)
		deleteUnderPublisher(a, topic)
	}
}

// readAnywhere reads a topic through the agent of any router, which must answer in a calm network.
func readAnywhere(a *app, topic string) {
	a.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
		wasCalm := a.calm()
		reply, err := s.Agent().Call("READ", "topic", topic, nil)
		if name, _ := reply.Get("name"); name != topic && (err == nil || (wasCalm && a.calm())) {
			a.Fatalf("READ of %s returned %v and the error %v", topic, reply, err)
		}
	})
}

// subscribeToNewTopic subscribes and leaves, and reports whether it could. A router that a fault has kept from hearing of the topic, whose
// creation began at a time, may refuse that with the reason.
func subscribeToNewTopic(a *app, sub *subscription, began history.Time) (subscribed bool) {
	a.try(func(s *Session) {
		l := sub.request(s)
		if l.Refused() && a.hadFaultSince(began) && strings.Contains(l.ExpectRefusal().Description, "there is no topic") && !a.calm() {
			return
		}
		sub.confirm(a, l).Suspend()
		subscribed = true
	})
	return subscribed
}

// manage repeats a request about a topic until it succeeds, or fails with a text that shows that an earlier attempt did.
// A DELETE is first sent to any router, which forwards it.
// It returns the reply to a CREATE that has succeeded.
func (a *app) manage(operation, topic, repeated string) (reply amqp.Map) {
	done, broker := false, a.hosting.brokerNames()[0]
	if operation == "DELETE" {
		a.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
			_, err := s.Agent().Call(operation, "topic", topic, Attributes{"ifEmpty": false})
			done = err == nil
		})
	}
	for !done {
		a.tryAt(a.leader(broker), func(s *Session) {
			var err error
			if operation == "CREATE" {
				reply, err = s.Agent().Create("topic", topic, Attributes{"broker": broker})
			} else {
				_, err = s.Agent().Call(operation, "topic", topic, Attributes{"ifEmpty": false})
			}
			done = err == nil || strings.Contains(err.Error(), repeated)
			if !done && a.calm() {
				a.Fatalf("refused: %v", err)
			}
		})
		if !done {
			a.think(2 * time.Second)
		}
	}
	return reply
}

// catchUp reads a subscription up to a new message.
func catchUp(a *app, s *Session, sub *subscription) {
	wasCalm := a.calm()
	l := sub.attach(a, s)
	l.Grant(100)
	last := &history.Send{To: sub.topic}
	sent := s.Sender(Anonymous, sub.topic.Name).Send(a.compose(last))
	for l.Within(3*time.Second, func() bool { return len(l.Inbox) > 0 }) {
		d := l.Receive(1)[0]
		a.recordReceipt(sub.reader, d)
		Accept(d)
	}
	sub.reader.Emptied = wasCalm && a.calm()
	l.Suspend()
	a.recordOutcome(last, sent)
}

func deleteUnderPublisher(a *app, topic *history.Destination) {
	publisher := &app{run: a.run, name: a.name + "-publisher", random: a.random, retry: a.retry}
	deleted := false
	publisher.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
		l := s.Sender(Named, topic.Name, AskForBroker)
		l.ExpectAttached()
		wasCalm := a.calm()
		a.manage("DELETE", topic.Name, "status 404")
		deleted = true
		since := a.history.Now()
		if !l.Within(10*time.Second, func() bool { return l.PeerDetach != nil }) && l.HasBroker() && wasCalm && a.calm() {
			a.report(history.NotDetached, since, "the publisher of %s", topic.Name)
		}
	})
	if !deleted {
		a.manage("DELETE", topic.Name, "status 404")
	}
}
