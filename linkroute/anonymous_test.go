package linkroute

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
)

// RT L41.
func TestAnonymousMessagesTakeLinkRoutes(t *testing.T) {
	accept := func(s *site) { s.broker.lastLink().settle(amqp.StateAccepted) }
	die := func(s *site) { s.broker.die() }
	for _, tt := range []struct {
		name, to string
		answer   func(*link)
		then     func(*site)
		want     string
		detaches bool // a presettled message's sender
	}{
		{"accepted", "q", take, accept, "accepted", false},
		{"unavailable to message routing", "q.strict", take, accept, "accepted", false},
		{"refused", "q", refuse, nil, "amqp:not-found", true},
		{"lost before it is sent", "q", takeWithoutCredit, die, "qd:routed-link-lost", true},
		{"lost after it is sent", "q", take, die, "qd:send-in-doubt", false},
		{"no broker", "down", take, nil, "qd:no-route-to-dest", true},
		{"no link route", "other", take, nil, "released", false},
	} {
		for _, settled := range []bool{false, true} {
			runSite(t, fmt.Sprint(tt.name, ", settled ", settled), "", tt.answer, func(s *site) {
				k := s.client().sender("")
				k.transfer(&amqp.OutDelivery{Settled: settled}, messageTo(tt.to, "m"))
				if s.run(); tt.then != nil {
					tt.then(s)
				}
				if s.run(); settled && tt.detaches {
					s.expect("the detach", k.failure(), tt.want)
					return
				} else if !settled {
					s.expect("the outcome", k.said, "["+tt.want+"]")
				}
				s.expect("the detach and credit", fmt.Sprint(k.detach, k.l.Credit()), "<nil> 250")
			})
		}
	}
}

func TestLinksOfAnAnonymousSender(t *testing.T) {
	runSite(t, "have the kind of the JMS destination", "", take, func(s *site) {
		k := s.client().sender("")
		for i, kind := range []string{"[queue]", "[topic]"} {
			annotations := amqp.AppendValue([]byte{0, 0x53, amqp.CodeMessageAnnotations}, amqp.Map{{Key: amqp.Symbol("x-opt-jms-dest"), Value: int8(i)}})
			k.transfer(&amqp.OutDelivery{}, append(annotations, messageTo("q", "m")...))
			s.run()
			s.expect("the capabilities", s.broker.lastLink().attach.Target.Capabilities.Symbols(), kind)
		}
	})
	runSite(t, "outlast it", "", takeWithoutCredit, func(s *site) {
		k := s.client().sender("")
		k.transfer(&amqp.OutDelivery{Settled: true}, messageTo("q", "1"))
		k.transfer(&amqp.OutDelivery{Settled: true}, messageTo("q", "2"))
		k.l.Detach(true, nil)
		s.run()
		time.Sleep(time.Hour)
		far := s.broker.lastLink()
		far.l.Grant(10)
		s.run()
		s.expect("the messages", far.bodies, "[1 2]")
		s.expect("the far link has ended", far.detach != nil, "true")
	})
	runSite(t, "are bounded while they wait", "", takeWithoutCredit, func(s *site) {
		client := s.client()
		var k *link
		for i := range 1025 {
			if i%128 == 0 {
				k = client.sender("")
			}
			k.transfer(&amqp.OutDelivery{}, messageTo(fmt.Sprint("q.", i), "m"))
		}
		s.run()
		s.expect("the last outcome", k.said, "[amqp:resource-limit-exceeded]")
	})
	runSite(t, "are bounded", "", take, func(s *site) {
		k, attached := s.client().sender(""), 0
		for i := range 600 {
			k.transfer(&amqp.OutDelivery{Settled: true}, messageTo(fmt.Sprint("q.", i), "m"))
			s.run()
		}
		for _, far := range s.broker.links {
			if far.detach == nil {
				attached++
			}
		}
		s.expect("messages, and few links", fmt.Sprint(len(s.broker.received()), attached < 260), "600 true")
	})
}
