package linkroute

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A transaction is a client's, at the site's first broker.
type transaction struct {
	client    *peer
	near, far *link // to the coordinator
}

func described(code uint64, fields ...any) amqp.Described {
	return amqp.Described{Descriptor: code, Value: amqp.List(fields)}
}

func (x *transaction) command(code uint64, fields ...any) {
	x.near.transfer(&amqp.OutDelivery{}, (&amqp.Message{Body: described(code, fields...)}).Append(nil))
}

func (s *site) declare() *transaction {
	x := &transaction{client: s.client()}
	x.near = x.client.attach(amqp.RoleSender, "", 0, func(a *amqp.Attach) { a.Target, a.Coordinator = nil, &amqp.Coordinator{} })
	x.far = s.broker.lastLink()
	x.command(amqp.CodeDeclare)
	s.run()
	x.far.settle(amqp.AppendValue(nil, described(amqp.CodeDeclared, []byte("x"))))
	s.run()
	x.far.bodies, x.near.said = nil, nil
	return x
}

// commit also declares the next transaction at once, as Qpid JMS does.
func (x *transaction) commit() {
	x.command(amqp.CodeDischarge, []byte("x"), false)
	x.command(amqp.CodeDeclare)
	x.client.g.run()
}

func (x *transaction) expectCommit(s *site, commits bool) {
	s.t.Helper()
	switch s.run(); {
	case commits:
		s.expect("the commands", x.far.bodies, "[commit declare]")
	case len(x.near.said) == 0 || x.near.said[0] != string(queuelink.Rollback):
		s.t.Errorf("the commit has the outcomes %q, want a rollback", x.near.said)
	case x.far.detach == nil:
		s.expect("the commands", x.far.bodies, "[rollback declare]")
	default:
		s.expect("the commands before the detach", x.far.bodies, "[]")
	}
}

// RT L42.
func TestExternalCommitIsWholeOrFails(t *testing.T) {
	enlisted := queuelink.State("x", amqp.StateAccepted)
	settle := func(state amqp.Raw) func(*site, *link) {
		return func(s *site, _ *link) { s.broker.links[0].settle(state) }
	}
	grantAndSettle := func(s *site, _ *link) {
		s.broker.lastLink().l.Grant(1)
		s.run()
		s.broker.lastLink().settle(enlisted)
	}
	for _, tt := range []struct {
		name, target, to string
		answer           func(*link)        // to the attaches after the coordinator's
		later            func(*site, *link) // for which the commit must wait
		commits          bool
	}{
		{"link route", "q", "", take, nil, true},
		{"anonymous", "", "q", take, grantAndSettle, true},
		{"anonymous and unanswered", "", "q", take, func(s *site, _ *link) { s.broker.lastLink().l.Detach(true, nil) }, false},
		{"anonymous without credit", "", "q", takeWithoutCredit, grantAndSettle, true},
		{"anonymous and refused", "", "q", refuse, nil, false},
		{"anonymous without a broker", "", "down", take, nil, false},
		{"too long", "q", "", takeUpTo(1), nil, false},
		{"no consumer", "", "other", take, nil, false},
		{"a consumer that cannot roll back", "service", "", take, nil, false},
		{"a requester that has left", "", "amqp:/_$temp.gone", take, nil, false},
		{"no subscriber", "", "all", take, nil, false},
		{"no autolink", "", "stopped", take, nil, false},
		{"autolink", "jobs", "", take, settle(enlisted), true},
		{"autolink after its sender has closed", "jobs", "", take, func(s *site, k *link) {
			k.l.Detach(true, nil)
			s.run()
			settle(enlisted)(s, k)
		}, true},
		{"autolink whose sender settles", "jobs", "", take, func(s *site, k *link) {
			k.l.Session.Dispose(amqp.RoleSender, k.ids[0], k.ids[0], true, nil)
			s.run()
			settle(amqp.StateReleased)(s, k)
		}, false},
		{"autolink that releases", "jobs", "", take, settle(amqp.StateReleased), false},
		{"autolink that ends", "jobs", "", take, func(s *site, _ *link) { s.broker.links[0].l.Detach(true, nil) }, false},
		{"second broker", "q2", "", take, nil, false},
		{"second broker, anonymous", "", "q2", take, nil, false},
		{"second broker, autolink", "jobs2", "", take, nil, false},
	} {
		for _, form := range []struct {
			settled bool
			size    int
		}{{false, 1}, {true, 1}, {true, 300_000}} {
			runSite(t, fmt.Sprint(tt.name, form), "", take, func(s *site) {
				x := s.declare()
				s.broker.accept = tt.answer
				x.client.attach(amqp.RoleReceiver, "service", 1)
				k := x.client.sender(tt.target)
				k.transfer(&amqp.OutDelivery{State: queuelink.State("x", nil), Settled: form.settled}, messageTo(tt.to, strings.Repeat("m", form.size)))
				if x.commit(); tt.later != nil {
					s.expect("early commands", x.far.bodies, "[]")
					tt.later(s, k)
				}
				x.expectCommit(s, tt.commits)
				s.expect("messages at the second broker", s.second.received(), "[]")
			})
		}
	}
}

func TestAcknowledgementReachesOnlyTheCoordinatorsBroker(t *testing.T) {
	for _, tt := range []struct {
		name, address string
		ends, commits bool
	}{{"same broker", "q", false, true}, {"second broker", "q2", false, false}, {"after its link has ended", "q", true, false}} {
		runSite(t, tt.name, "", take, func(s *site) {
			x := s.declare()
			k := x.client.attach(amqp.RoleReceiver, tt.address, 1)
			far := map[string]*peer{"q": s.broker, "q2": s.second}[tt.address].lastLink()
			far.send("m")
			if s.run(); tt.ends {
				far.l.Detach(true, nil)
				s.run()
			}
			k.settle(queuelink.State("x", amqp.StateAccepted))
			s.run()
			x.commit()
			if x.expectCommit(s, tt.commits); tt.address == "q2" {
				s.expect("the outcome", far.said, "[released]")
			}
		})
	}
}

func TestCommitAfterALinkEndsWithUnansweredWork(t *testing.T) {
	for _, target := range []string{"q", ""} {
		for _, byClient := range []bool{false, true} {
			runSite(t, fmt.Sprint(target, " by the client ", byClient), "", take, func(s *site) {
				x := s.declare()
				k := x.client.sender(target)
				k.transfer(&amqp.OutDelivery{State: queuelink.State("x", nil)}, messageTo("q", "m"))
				if s.run(); !byClient {
					k = s.broker.lastLink()
				}
				k.l.Detach(true, nil)
				s.run()
				x.commit()
				x.expectCommit(s, byClient)
			})
		}
	}
}
