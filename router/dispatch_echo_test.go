package router

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// QUEUE 2.3: a broker link that 1.19 has accepted itself would wait for ever, so it counts as having no route. A refusal
// stays one, although 1.19 gives it termini.
func TestAnswersToABrokerLinkThroughDispatch(t *testing.T) {
	where := amqp.Some(queuelink.Address{Host: queuelink.NewHost("A", "b"), Queue: "q"}.String())
	refusal := &amqp.Error{Condition: amqp.ErrCondNotFound}
	for _, tt := range []struct {
		name         string
		answer       func(asked *amqp.Attach) *amqp.Attach
		detach, want *amqp.Error
	}{
		{"1.19", func(a *amqp.Attach) *amqp.Attach { return &amqp.Attach{Source: a.Source, Target: a.Target} }, nil, errNoRoute},
		{"1.19 that refuses unknown addresses", func(*amqp.Attach) *amqp.Attach { return &amqp.Attach{} }, errNotFound, errNoRoute},
		{"a broker that refuses", func(*amqp.Attach) *amqp.Attach { return &amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{}} }, refusal, refusal},
		{"a queue", func(a *amqp.Attach) *amqp.Attach {
			return &amqp.Attach{Source: queuelink.SourceInForce(a.Source), Target: queuelink.TargetInForce(a.Target)}
		}, nil, nil},
		{"a topic", func(a *amqp.Attach) *amqp.Attach {
			return &amqp.Attach{Source: queuelink.TopicSourceInForce(a.Source), Target: queuelink.TopicTargetInForce(a.Target)}
		}, nil, nil},
	} {
		for _, a := range []*amqp.Attach{
			{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: where}},
			{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: where}, Target: &amqp.Target{}},
		} {
			g := newRig(t, longHelloMaxAge)
			dispatch := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.Role, cfg.ContainerID = RoleInterRouter, "D" })
			dispatch.onAttach = func(e *end) {
				if e.l.Attach(tt.answer(e.answer)); tt.detach != nil {
					e.l.Detach(true, tt.detach)
				}
			}
			var failure *amqp.Error
			attached := false
			call := &brokerCall{attached: func(*amqp.Attach) { attached = true }, failed: func(e *amqp.Error) { failure = e }}
			g.r.callCore(func(co *core) { failure = call.start(co, dispatch.c, new(session), a) })
			g.run()
			g.r.callCore(func(*core) {
				if fmt.Sprint(failure) != fmt.Sprint(tt.want) || attached != (tt.want == nil) {
					t.Errorf("%s answers the role %v: attached: %v, the error is %v, want %v", tt.name, a.Role, attached, failure, tt.want)
				}
				call.Close()
			})
		}
	}
}
