package delivery

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// This file tests what a sender gets whose library the router does not recognize (RT F54a, F57).

func asProduct(name string) func(*amqp.Open) {
	return func(o *amqp.Open) {
		o.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: name}})
	}
}

// expectUndelivered checks that a message has the outcome code, or with rejected its rejection.
func expectUndelivered(t *Simulation, d *Delivery, code uint64, rejected bool) {
	t.Helper()
	want := map[uint64]amqp.Symbol{amqp.CodeReleased: "qd:released", amqp.CodeModified: "qd:modified"}[code]
	if !rejected {
		d.ExpectOutcome(code)
	} else if got := d.ExpectOutcome(amqp.CodeRejected).Err.Condition; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUndeliveredMessageIsRejectedUnlessTheLibraryReportsIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		library  func(*amqp.Open)
		setting  string // rejectUndelivered
		rejected bool
	}{
		"unknown":         {AsUnknown, "", true},
		"unknown, no":     {AsUnknown, "no", false},
		"Proton":          {AsProton, "", false},
		"Qpid JMS":        {AsQpidJMS, "", false},
		"Qpid JMS, yes":   {AsQpidJMS, "yes", true},
		"broker":          {asProduct(standin.Artemis), "", false},
		"broker, yes":     {asProduct(standin.Artemis), "yes", false},
		"unknown product": {asProduct("other"), "", true},
	} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			full := func(name, policy string) string {
				return Section("queue", Attributes{"name": name, "maxSize": 1000, "flowStopSize": 0, "limitPolicy": policy})
			}
			r, listener := Standalone(t, full("releases", "release"), full("modifies", "modify")), Attributes{"role": role}
			if c.setting != "" {
				listener["rejectUndelivered"] = c.setting
			}
			port := r.Listen(listener)
			Start(r)
			s, body := DialAs(t, port, "sender", c.library).Session(), LargeBody(600)
			for queue, code := range map[string]uint64{"releases": amqp.CodeReleased, "modifies": amqp.CodeModified} {
				r.Publish(queue, body)
				expectUndelivered(t, s.Sender(Named, queue).Send(Text(body)), code, c.rejected)
			}
			if role == "broker" {
				return
			}
			out := s.Sender(Anonymous, "plain")
			expectUndelivered(t, out.Send(Text("no consumer")), amqp.CodeReleased, c.rejected)
			in := r.Connect(t).Receiver("plain")
			in.ExpectAttached()
			for code, state := range map[uint64]amqp.Raw{amqp.CodeReleased: amqp.StateReleased, amqp.CodeModified: StateFailed} {
				d := out.Send(Text("a"))
				in.Fetch("a").Settle(state)
				expectUndelivered(t, d, code, c.rejected)
			}
		})
	}
}

func TestBrokersOutcomeIsRejectedExceptOnALinkRoute(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		b := t.ExternalBroker(standin.Options{Name: "X", Defaults: standin.Settings{Outcome: amqp.StateReleased}})
		r := Standalone(t, WaypointSection("linked"), Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "connection": b.Name}))
		r.LinkTo(b, "linked", nil)
		Start(r)
		time.Sleep(time.Minute)
		s := DialAs(t, r.Clients, "sender", AsUnknown).Session()
		expectUndelivered(t, s.Sender(Named, "routed").Send(Text("a")), amqp.CodeReleased, false)
		expectUndelivered(t, s.Sender(Named, "linked").Send(Text("a")), amqp.CodeReleased, true)
	})
}

// The Send of go-amqp takes released and modified for success, and never returns after an outcome
// that arrives before its last frame.
func TestSendOfGoAMQPReportsEachUndeliveredMessage(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]goamqp.ConnOptions{
		"defaults":          {},
		"MaxFrameSize":      {MaxFrameSize: 1 << 20},
		"MaxSessions":       {MaxSessions: 100},
		"Properties":        {Properties: map[string]any{"product": "shop"}},
		"the open of rhea":  {MaxFrameSize: math.MaxUint32},
		"Proton's sessions": {MaxSessions: 32767},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t)
			Start(r)
			options.IdleTimeout = -1
			c := must(goamqp.NewConn(t.Context(), must(t.Dial(r.Clients)), &options))
			t.Cleanup(func() { _ = c.Close() })
			session := must(c.NewSession(t.Context(), nil))
			expectError := func(link string, m *goamqp.Message, want goamqp.ErrCond, meanwhile func()) {
				t.Helper()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				sender, result := must(session.NewSender(ctx, link, nil)), make(chan error, 1)
				go func() { result <- sender.Send(ctx, m, nil) }()
				meanwhile()
				err := <-result
				if got, ok := errors.AsType[*goamqp.Error](err); !ok || got.Condition != want {
					t.Errorf("Send to %q returns %v, want %s", link, err, want)
				}
			}
			misspelled := "ordres"
			expectError("", &goamqp.Message{Properties: &goamqp.MessageProperties{To: &misspelled}, Value: "a"}, "qd:released", Nothing)

			crashing := r.Connect(t).Receiver("work")
			expectError("work", &goamqp.Message{Value: "a"}, "qd:modified", func() {
				crashing.Fetch("a")
				crashing.Conn.Cut()
			})

			leaving := r.Connect(t).Receiver("files") // without credit, so the message stops in the router
			expectError("files", goamqp.NewMessage(make([]byte, 8<<20)), "qd:released", func() {
				time.Sleep(time.Second)
				leaving.Detach()
			})
		})
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
