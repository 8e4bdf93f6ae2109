package linkroute

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

const artemis = "apache-activemq-artemis"

func durableSubscriber(a *amqp.Attach) {
	a.Name, a.Source.Durable, a.Source.ExpiryPolicy = "sub", amqp.Some(uint32(2)), amqp.ExpiryNever
}

// RT L40.
func TestDurableSubscriberKeepsItsName(t *testing.T) {
	for _, tt := range []struct {
		name   string
		edit   func(*amqp.Attach)
		leaves bool // the first client is lost as the second attaches
		want   string
	}{
		{"in use", func(*amqp.Attach) {}, false, "amqp:resource-locked"},
		{"unsubscribe while in use", func(a *amqp.Attach) { a.Source = nil }, false, "amqp:resource-locked"},
		{"detaching", func(*amqp.Attach) {}, true, ""},
		{"a queue's consumer", func(a *amqp.Attach) { a.Source.Capabilities = amqp.AppendValue(nil, amqp.Symbol("queue")) }, false, ""},
		{"not durable", func(a *amqp.Attach) { a.Source.Durable.V = 0 }, false, ""},
	} {
		runSite(t, tt.name, "", take, func(s *site) {
			first, second := s.client(), s.client()
			first.attach(amqp.RoleReceiver, "q", 0, durableSubscriber)
			all := s.peers
			if s.peers = []*peer{first, second}; tt.leaves { // the broker is slow
				first.die()
			}
			k := second.attach(amqp.RoleReceiver, "q", 0, durableSubscriber, tt.edit)
			s.peers = all
			s.run()
			s.expect("it is answered", k.attach != nil, "true")
			if s.expect("the refusal", k.failure(), tt.want); tt.leaves {
				s.expect("the name", s.broker.lastLink().l.Name, "sub@client")
			}
		})
	}
}

func TestEdgeClientFindsItsSubscription(t *testing.T) {
	type existing map[string]string // the selectors, by name
	for _, tt := range []struct {
		name, product, address string
		has                    existing
		want                   string
	}{
		{"new", artemis, "q", nil, "s@b@app@E"},
		{"of 1.19", artemis, "q", existing{"s@b@E": ""}, "s@b@E"},
		{"of 1.19 with another selector", artemis, "q", existing{"s@b@E": "a = 1"}, "s@b@app@E"},
		{"both", artemis, "q", existing{"s@b@E": "", "s@b@app@E": "a = 1"}, "s@b@app@E"},
		{"another router's client", artemis, "q", existing{"s@b@app": ""}, "s@b@app@E"},
		{"untested broker", "other", "q", existing{"s@b@E": ""}, "s@b@app@E"},
		{"failed search", artemis, "q", existing{"s@b@app@E": "fails"}, "amqp:internal-error"},
		{"by client, new", artemis, "roaming", nil, "s@b@app"},
		{"by client, of the edge router", artemis, "roaming", existing{"s@b@app@E": "", "s@b@app": ""}, "s@b@app@E"},
		{"by client, beside 1.19", artemis, "roaming", existing{"s@b@E": "", "s@b@app": ""}, "s@b@app"},
	} {
		accept := func(k *link) {
			switch selector, exists := tt.has[k.l.Name]; {
			case k.attach.Source != nil:
				take(k)
			case !exists:
				refuse(k)
			case selector == "fails":
				k.l.Attach(&amqp.Attach{})
				k.l.Detach(true, &amqp.Error{Condition: amqp.ErrCondInternalError})
			default:
				filter := amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: selector}
				k.l.Attach(&amqp.Attach{Source: &amqp.Source{Filter: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("jms-selector"), Value: filter}})}})
			}
		}
		runSite(t, tt.name, tt.product, accept, func(s *site) {
			s.addRoute(s.routes, LinkRoute{Prefix: "roaming", Direction: "out", Connection: "b", NamesByClient: true})
			edge := s.peer(router.ConnOptions{Role: router.RoleEdge}, "E", nil)
			edge.s, _ = edge.eng.Begin()
			k := edge.attach(amqp.RoleReceiver, tt.address, 0, durableSubscriber, func(a *amqp.Attach) {
				a.Name, a.Properties = "s@b@app", queuelink.NameParts{Link: 3, Client: 7}.AddTo(nil)
			})
			if far := s.broker.lastLink(); k.failure() != "" {
				s.expect("the refusal", k.failure(), tt.want)
			} else {
				s.expect("the name", far.l.Name, tt.want)
				s.expect("it has no properties", far.attach.Properties.IsNull(), "true")
			}
			for _, far := range s.broker.links {
				if selector, exists := tt.has[far.l.Name]; exists && selector != "fails" && far.detach != nil && far.detach.Closed {
					s.t.Errorf("the search has deleted %s", far.l.Name)
				}
			}
		})
	}
}

// RT L26.
func TestAcquisitionBeforeTheFarHalfIsRefused(t *testing.T) {
	runSite(t, "behind a detaching subscriber", "", take, func(s *site) {
		first, second := s.client(), s.client()
		first.attach(amqp.RoleReceiver, "q", 0, durableSubscriber)
		s.peers = []*peer{first, second} // the broker is slow
		first.die()
		k := second.attach(amqp.RoleReceiver, "q", 0, durableSubscriber)
		k.l.FlowProperties = new(amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("txn-id"), Value: []byte("x")}})))
		k.l.Grant(1)
		s.run()
		s.peers = append(s.peers, s.broker, s.second)
		s.run()
		s.expect("the detach", k.failure(), string(amqp.ErrCondNotImplemented))
	})
}
