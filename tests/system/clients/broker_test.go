package clients

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/broker/queue"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// Every client library also runs its scenarios against a broker, directly and over a link route. The sender gets its outcome from
// the broker, regardless of the receiver's outcome later.
func TestClientsOfTheBroker(t *testing.T) {
	t.Parallel()
	b := testnet.StartBroker(t, "broker/")
	routes := ""
	for _, prefix := range []string{"broker", "$coordinator"} {
		for _, direction := range []string{"in", "out"} {
			routes += fmt.Sprintf("linkRoute {\n    prefix: %s\n    direction: %s\n    connection: b1\n}\n", prefix, direction)
		}
	}
	r := rig.Start(t, rig.Config{Extra: testnet.BrokerConnector("b1", b.Port) + routes})
	cpp := rig.CPP(t)
	all := append([]client{{"proton-c++", func(t *testing.T, url, scenario string, args ...string) rig.Report {
		t.Helper()
		return cpp(t, append([]string{url, scenario}, args...)...)
	}}}, clients...)
	for way, url := range map[string]string{"straight": b.URL(), "link route": r.URL(t)} {
		for _, c := range all {
			for _, s := range []testnet.Scenario{
				{Name: "unsettled", Want: `{"received": 20, "presettled": 0, "outcomes": {"accepted": 20}}`},
				{Name: "presettled", Want: `{"received": 20, "presettled": 0, "outcomes": {}}`,
					But: map[string]string{"go-amqp": `{"received": 20, "presettled": 20, "outcomes": {}}`}}, // go-amqp counts the messages that it sent
				{Name: "rejected", Want: `{"received": 20, "presettled": 0, "outcomes": {"accepted": 20}}`},
				{Name: "large", Want: `{"received": 1, "presettled": 0, "outcomes": {"accepted": 1}, "bytes": 10485760, "intact": true}`},
				{Name: "selector", Want: `{"received": [1, 3, 5]}`},
			} {
				if s.Name == "selector" && (c.name == "proton-reactor" || c.name == "proton-blocking") {
					continue // covered below
				}
				if other, ok := s.But[c.name]; ok {
					s.Want = other
				}
				t.Run(fmt.Sprintf("%s/%s/%s", way, c.name, s.Name), func(t *testing.T) {
					testnet.CheckReport(t, c.run(t, url, s.Name, fmt.Sprintf("broker/%s/%s/%s", way[:1], c.name, s.Name)), s.Want)
				})
			}
		}
		t.Run(way+"/proton/buffered commit", func(t *testing.T) { // QUEUE 5.10
			address := "broker/" + way[:1] + "/buffered"
			testnet.CheckReport(t, rig.Python(t, "buffered_commit.py", url, address, "1000"), `{"result": "committed"}`)
			if q, _ := b.Queue(address); q.Count != 1000 {
				t.Errorf("%d messages are stored", q.Count)
			}
		})
		for _, s := range testnet.BrokerScenarios {
			t.Run(way+"/proton/"+s.Name, func(t *testing.T) {
				address := "broker/" + way[:1] + "/" + s.Name
				testnet.CheckReport(t, rig.Python(t, "broker.py", url, s.Name, address), s.Want)
			})
		}
	}
	if n := b.Info().Transactions; n != 0 {
		t.Errorf("%d transactions are left", n)
	}
}

// A queue that has paused its senders gives Proton no credit, and makes go-amqp's Send block until its context ends. Both resume
// when the queue has space.
func TestClientsOfAStoppedQueue(t *testing.T) {
	t.Parallel()
	b := testnet.StartBroker(t, "q")
	if err := b.Declare(queue.Definition{Name: "q", FlowStopCount: 2, FlowResumeCount: 1}); err != nil {
		t.Fatal(err)
	}
	testnet.CheckReport(t, rig.Python(t, "broker.py", b.URL(), "stopped", "q"), `{"received": [0, 1, 2]}`)

	session, ctx := rig.Dial(t, b.URL(), nil)
	sender, err := session.NewSender(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	m := amqp.NewMessage([]byte("m"))
	for range 3 {
		if err := sender.Send(ctx, m, nil); err != nil {
			t.Fatal(err)
		}
	}
	brief, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	for err == nil { // the library may process the accept before the flow
		err = sender.Send(brief, m, nil)
	}
	if brief.Err() == nil || b.Depth("q") > 10 {
		t.Errorf("sending has ended with %v, and %d messages in the queue", err, b.Depth("q"))
	}
	b.Purge("q", 0)
	if err := sender.Send(ctx, m, nil); err != nil {
		t.Error(err)
	}
}
