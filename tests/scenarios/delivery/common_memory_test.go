package delivery

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 11: backlogs pause their senders, and nothing is refused or lost.
func TestQueuesShareTheMemoryLimit(t *testing.T) {
	t.Parallel()
	const limit, size = 4 << 20, 15_000
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		Simulate(t, time.Millisecond, func(t *Simulation) {
			r := Standalone(t, Section("broker", Attributes{"maxMemory": limit}),
				Section("queue", Attributes{"name": "first", "durable": false, "deadLetterAddress": "second"}),
				Section("queue", Attributes{"name": "second", "durable": false}), Section("queue", Attributes{"name": "results", "durable": false}),
				Section("queueTemplate", Attributes{"prefix": "jobs", "durable": false}),
				Section("topic", Attributes{"name": "news", "durable": false}), Section("subscription", Attributes{"name": "news::all"}))
			Start(r)
			s, manager, body := r.Connect(t), r.Agent(t), LargeBody(size)
			var sent []*Delivery
			counts := map[string]int{}
			for _, name := range []string{"first", "second", "jobs.1", "news"} {
				l := s.Sender(kind, name)
				for flowing := true; flowing && l.Within(time.Second, func() bool { return l.Credit() > 0 }); {
					d := l.Send(Text(body))
					sent, flowing = append(sent, d), l.Within(time.Second, d.Answered)
					counts[name]++
					if len(sent)*size > limit {
						t.Fatalf("the senders are not paused after the messages %v", counts)
					}
				}
			}
			manager.Await("queue", "second", Attributes{"flowStopped": true})
			r.AwaitLog(`the senders to "first" are paused`)
			if row := r.Query(t, "broker", "memoryUsed")[0]; Matches(row["memoryUsed"], AtMost(limit/4*3)) {
				t.Errorf("the broker has %v, want the declared queues counted", row)
			}

			consumer, x := s.Receiver("first"), s.Controller().Declare()
			consumer.Fetch(body).Settle(amqp.AppendRejected(nil, nil))
			x.Acknowledge(consumer.Fetch(body))
			x.Post(s.Sender(kind, "results"), Text(body), Text(body))
			x.Commit()

			for name, count := range map[string]int{
				"first": counts["first"] - 2, "second": counts["second"] + 1, "jobs.1": counts["jobs.1"], "news::all": counts["news"], "results": 2,
			} {
				l := s.Receiver(name)
				l.AcceptAll()
				l.Receive(count)
			}
			for _, d := range sent {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			s.Sender(kind, "first").Put(Text(body))
			manager.Await("broker", "broker", Attributes{"limitRefusals": 0, "memoryUsed": AtMost(limit / 32)})
		})
	})
}

// QUEUE 11.1 to 11.3: "idle" and "work" are filled first. Then more messages must enter "work".
func TestCommonLimitLetsWorkGoOn(t *testing.T) {
	t.Parallel()
	fanOut := []string{TopicSection("idle")}
	for i := range 20 {
		fanOut = append(fanOut, Section("subscription", Attributes{"name": fmt.Sprint("idle::", i)}))
	}
	for _, c := range []struct {
		name       string
		sections   []string
		idle, work int
	}{
		{"shared payloads", fanOut, 100, 0},
		{"ring queue", []string{Section("queue", Attributes{"name": "idle", "limitPolicy": "ring"})}, 400, 0},
		{"worker", []string{QueueSection("idle")}, 190, 19},
		{"transaction", []string{QueueSection("idle")}, 200, 5},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			r := Standalone(t, append(c.sections, Section("broker", Attributes{"maxMemory": 4 << 20}), QueueSection("work"))...)
			Start(r)
			s, body := r.Connect(t), LargeBody(15_000)
			r.Publish("idle", slices.Repeat([]string{body}, c.idle)...)
			r.Publish("work", slices.Repeat([]string{body}, c.work)...)
			sender, consumer := s.Sender(Named, "work"), s.Receiver("work")
			if c.name == "transaction" {
				x := s.Controller().Declare()
				for range 60 {
					x.Post(sender, Text(body))
				}
				x.Commit()
				return
			}
			for range 40 {
				if c.name != "worker" {
					sender.Put(Text(body))
					continue
				}
				d := consumer.Fetch(body)
				sender.Put(Text(body))
				d.Settle(amqp.StateAccepted)
			}
		})
	}
}

// QUEUE 9.8.
func TestStopStoresASharedPayloadOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const subscriptions, size = 100, 500_000
		sections := []string{StoreSection(t), TopicSection("news")}
		for i := range subscriptions {
			sections = append(sections, Section("subscription", Attributes{"name": fmt.Sprint("news::", i)}))
		}
		r := Standalone(t, sections...)
		Start(r)
		bodies := []string{LargeBody(size), "short", LargeBody(size + 1)}
		sender := r.Connect(t).Sender(Named, "news")
		for _, body := range bodies {
			sender.Put(Text(body))
		}
		r.Process.Terminate(t)
		Start(r)
		r.ExpectQueued("news::0", bodies...)
		r.ExpectQueued("news::99", bodies...)
		if file, err := os.Stat(filepath.Join(r.Process.(*SimProcess).Data, "queues.db")); err != nil || file.Size() > subscriptions*size/2 {
			t.Errorf("the store is %+v (%v), want each payload in it once", file, err)
		}
	})
}
