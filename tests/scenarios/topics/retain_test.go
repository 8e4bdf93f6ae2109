package topics

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of topics with retained values (QUEUE 7.15). In the expected lists, a star marks a retained value, and a
// minus a deletion.

func retaining(kind, name string, settings ...Attributes) string {
	all := Attributes{map[string]string{"topic": "name", "topicTemplate": "prefix"}[kind]: name, "retain": true, "lastValueKey": "symbol"}
	for _, more := range settings {
		maps.Copy(all, more)
	}
	return Section(kind, all)
}

// quote publishes Quotes, of which those that end with a minus delete their key.
func quote(r *Router, topic string, bodies ...string) {
	r.T.Helper()
	s := r.Connect(r.T)
	defer s.Conn.Close()
	s.Sender(Named, topic).Put(quotes(bodies...)...)
}

func quotes(bodies ...string) []*amqp.Message {
	messages := Quotes(bodies...)
	for i, m := range messages {
		if strings.HasSuffix(bodies[i], "-") {
			m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: "qd_delete", Value: true})
		}
	}
	return messages
}

// expectValues drains a receiver, and accepts its messages.
func expectValues(in *Receiver, want ...string) {
	in.T.Helper()
	var got []string
	for _, d := range in.Drain(len(want) + 10) {
		mark, _ := d.Message.ApplicationProperties.Get("qd_retained")
		got = append(got, d.Body()+map[any]string{true: "*"}[mark])
		Accept(d)
	}
	if !slices.Equal(got, want) {
		in.T.Fatalf("receiver for %q: got %q, want %q", in.Address, got, want)
	}
}

// alphabet returns a quote with the given suffix for each of the first count letters.
func alphabet(count int, suffix string) (bodies []string) {
	for i := range count {
		bodies = append(bodies, string(rune('A'+i))+suffix)
	}
	return bodies
}

func TestEveryKindOfSubscriptionStartsWithTheRetainedValues(t *testing.T) {
	t.Parallel()
	for name, subscribe := range map[string]func(r *Router) *Receiver{
		"non-durable": func(r *Router) *Receiver { return r.Connect(r.T).Receiver("prices") },
		"durable":     func(r *Router) *Receiver { return r.Connect(r.T).Receiver("prices", DurableSubscriber("s")) },
		"shared":      func(r *Router) *Receiver { return r.Connect(r.T).Receiver("prices", SharedSubscriber("s", false)) },
		"wildcard":    func(r *Router) *Receiver { return r.Connect(r.T).Receiver("prices.#") },
		"declared": func(r *Router) *Receiver {
			r.Agent(r.T).MustCreate("subscription", "prices::till", nil)
			return r.Connect(r.T).Receiver("prices::till")
		},
		"forwarding": func(r *Router) *Receiver {
			r.Agent(r.T).MustCreate("subscription", "prices::out", Attributes{"forwardTo": "q"})
			return r.Connect(r.T).Receiver("q")
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, retaining("topicTemplate", "prices"))
			quote(access, "prices", "a1", "b1", "c1", "a2", "c-")
			access.Publish("prices", "without a key")
			in := subscribe(access)
			time.Sleep(time.Second)
			expectValues(in, "b1*", "a2*")
			quote(access, "prices", "c2")
			time.Sleep(time.Second) // a forwarding subscription that has both sends the deletion first
			quote(access, "prices", "b-")
			time.Sleep(time.Second)
			expectValues(in, "c2", "b-")
			host.Agent(t).Await("topic", "prices", Attributes{"retainedCount": 2, "msgDepth": 0, "retain": true})
		})
	}
}

// A subscriber takes its values slowly, while some are replaced and deleted.
func TestPublishesOvertakeASubscriptionThatCatchesUp(t *testing.T) {
	t.Parallel()
	for _, crashes := range []bool{false, true} {
		Simulated(t, fmt.Sprint("crash ", crashes), func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, retaining("topic", "prices"))
			quote(access, "prices", alphabet(50, "1")...)
			in := access.Connect(t).Receiver("prices", DurableSubscriber("s"))
			Accept(in.Fetch("A1"))
			host.Agent(t).Await("topic", "prices", Attributes{"msgDepth": AtMost(25), "subscriptionCount": 1})
			quote(access, "prices", "A2", "q2", "r-")
			live := ""
			if crashes {
				host.Process.Kill()
				Start(host)
				time.Sleep(10 * time.Second)
				live = "*"
			}
			in.AcceptAll()
			time.Sleep(10 * time.Second)
			var got []string
			for _, d := range in.Unread() {
				mark, _ := d.Message.ApplicationProperties.Get("qd_retained")
				got = append(got, d.Body()+map[any]string{true: "*"}[mark])
			}
			got = slices.DeleteFunc(got, func(body string) bool { return body == "r-" })
			if want := append(alphabet(48, "1*")[1:], "A2"+live, "q2"+live); !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestRetainedValuesSurvive(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, []string{"restart", "crash", "leader-kill", "leader-drain"}, []string{retaining("topic", "prices")}, func(t *Simulation, x Interruption) {
		quote(x.Access, "prices", alphabet(30, "1")...)
		x.Begin()
		x.End()
		out := x.Access.Connect(t).Sender(Named, "prices")
		for _, m := range quotes("A-", "B2") {
			out.PutWithRetry(m)
		}
		expectValues(x.Access.Connect(t).Receiver("prices"), append(alphabet(30, "1*")[2:], "B2*")...)
	})
	for _, force := range []bool{false, true} {
		Simulated(t, fmt.Sprint("a promotion, forced ", force), func(t *Simulation) {
			p := StartSitePair(t, []string{retaining("topic", "prices", Attributes{"generateQueueEvents": 2})}, nil)
			quote(p.Hub, "prices", alphabet(30, "1")...)
			quote(p.Hub, "prices", "A-")
			p.Hub.Connect(t).Receiver("prices", DurableSubscriber("slow")).Suspend()
			p.Second.AwaitReplica("prices/$sub/$retained", 29)
			time.Sleep(time.Second)
			if force {
				p.First.Process.Kill()
			}
			p.Second.PromoteAll(force)
			quote(p.Hub, "prices", "B2")
			expectValues(p.Hub.Connect(t).Receiver("prices"), append(alphabet(30, "1*")[2:], "B2*")...)
			p.Second.Agent(t).Await("topic", "prices", Attributes{"subscriptionCount": 2})
		})
	}
}

func TestWildcardGetsTheValuesOfTheTopicsThatItMatches(t *testing.T) {
	t.Parallel()
	for name, sections := range map[string][]string{
		"of its template": {retaining("topicTemplate", "prices")},
		"declared": {Section("topicTemplate", Attributes{"prefix": "prices"}),
			retaining("topic", "prices.eu"), retaining("topic", "prices.eu.paris"), retaining("topic", "prices.us")},
	} {
		Simulated(t, name, func(t *Simulation) {
			_, access := StartHostAndAccess(t, nil, sections...)
			quote(access, "prices.us", "a1", "b1")
			quote(access, "prices.eu.paris", "a2")
			quote(access, "prices.eu", alphabet(20, "3")...)
			expectValues(access.Connect(t).Receiver("prices.*"), append(alphabet(20, "3*"), "a1*", "b1*")...)
			ExpectTopics(access.Connect(t).Receiver("prices.#", WithSelector("symbol = 'a'")).ExpectOnly("a2", "a1"), "prices.eu.paris", "prices.us")
		})
	}
}

func TestRetainedValues(t *testing.T) {
	t.Parallel()
	deploy := func(t *Simulation, kind string, settings Attributes) *Router {
		r := Standalone(t, StoreSection(t), retaining(kind, "prices", settings), QueueSection("expired"))
		Start(r)
		return r
	}
	Simulated(t, "a selector can leave them out", func(t *Simulation) {
		r := deploy(t, "topic", nil)
		quote(r, "prices", "a1")
		in := r.Connect(t).Receiver("prices", WithSelector("qd_retained IS NULL"))
		quote(r, "prices", "b1")
		expectValues(in, "b1")
	})
	Simulated(t, "a publisher cannot mark a message as one of them", func(t *Simulation) {
		r := deploy(t, "topic", nil)
		in, m := r.Connect(t).Receiver("prices", WithSelector("qd_retained IS NULL")), quotes("a1")[0]
		m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: "qd_retained", Value: true})
		r.Connect(t).Sender(Named, "prices").Put(m)
		expectValues(in, "a1")
	})
	Simulated(t, "their copies leave space for deletions", func(t *Simulation) {
		r := deploy(t, "topic", Attributes{"maxCount": 10})
		quote(r, "prices", alphabet(10, "1")...)
		r.Agent(t).MustCreate("subscription", "prices::till", nil)
		quote(r, "prices", "x-", "y-", "A2")
	})
	Simulated(t, "they expire", func(t *Simulation) {
		r := deploy(t, "topic", Attributes{"defaultTtl": 60_000, "expiryAddress": "expired", "subscriptionExpirySeconds": 1})
		quote(r, "prices", "a1")
		time.Sleep(40 * time.Second)
		quote(r, "prices", "b1")
		time.Sleep(40 * time.Second)
		expectValues(r.Connect(t).Receiver("prices"), "b1*")
		r.Agent(t).Await("queue", "expired", Attributes{"msgDepth": 0})
	})
	Simulated(t, "a repeated publish brings no old value back", func(t *Simulation) {
		r := deploy(t, "topic", Attributes{"duplicateWindow": 10})
		messages := quotes("a1", "a2")
		for i, m := range messages {
			m.Properties = &amqp.Properties{MessageID: fmt.Sprint(i)}
		}
		out := r.Connect(t).Sender(Named, "prices")
		out.Put(messages...)
		in := r.Connect(t).Receiver("prices")
		expectValues(in, "a2*")
		out.Put(messages[0])
		expectValues(in)
	})
	Simulated(t, "only a commit changes them", func(t *Simulation) {
		r := deploy(t, "topic", Attributes{"maxCount": 2})
		quote(r, "prices", "a1", "b1")
		s := r.Connect(t)
		out, control := s.Sender(Named, "prices"), s.Controller()
		x := control.Declare()
		x.Post(out, quotes("a-", "c1", "d1")...)
		x.ExpectFailedCommit()
		expectValues(s.Receiver("prices"), "a1*", "b1*")
		x = control.Declare()
		x.Post(out, quotes("a-", "b2")...)
		x.Commit()
		expectValues(s.Receiver("prices"), "b2*")
	})
	for _, kind := range SenderKinds {
		sample := quotes("a1")[0]
		if kind == Anonymous {
			sample = Addressed(sample, "prices")
		}
		for limit, value := range map[string]int{"maxCount": 2, "maxSize": len(sample.Append(nil)) * 5 / 2} {
			Simulated(t, fmt.Sprint("at ", limit, " they pause a publisher that is ", kind), func(t *Simulation) {
				r := deploy(t, "topic", Attributes{limit: value})
				out := r.Connect(t).Sender(kind, "prices")
				out.Put(quotes("a1", "b1", "a2", "z-")...)
				d := out.Send(quotes("c1")[0])
				time.Sleep(time.Minute)
				if d.Answered() {
					t.Fatalf("the full topic has answered %v", d.Outcome())
				}
				if listed := fmt.Sprint(r.Problems()); !strings.Contains(listed, "retained values of topic prices is full") {
					t.Errorf("the problems are %s", listed)
				}
				r.Agent(t).Must("PURGE", "queue", "prices", Attributes{"selector": "symbol = 'b'"})
				d.ExpectOutcome(amqp.CodeAccepted)
				in := r.Connect(t).Receiver("prices")
				Accept(in.Fetch("a2"), in.Fetch("c1"))
			})
		}
	}
	Simulated(t, "they are no problem, and go only with consent", func(t *Simulation) {
		r := deploy(t, "topic", nil)
		manager := r.Agent(t)
		manager.Must("BROWSE", "queue", "prices", nil)
		quote(r, "prices", "a1")
		time.Sleep(time.Hour)
		if listed := r.Problems(); len(listed) > 0 {
			t.Errorf("the problems are %v", listed)
		}
		_, err := manager.Call("DELETE", "topic", "prices", nil)
		t.ExpectError(err, "retained values")
		_, err = manager.Update("topic", "prices", Attributes{"retain": false})
		t.ExpectError(err, "retain would drop 1 message")
		manager.Change("topic", "prices", "maxCount", 5)
		expectValues(r.Connect(t).Receiver("prices"), "a1*")
		if _, err := manager.Update("topic", "prices", Attributes{"retain": false, "ifEmpty": false}); err != nil {
			t.Fatal(err)
		}
		quote(r, "prices", "b1")
		expectValues(r.Connect(t).Receiver("prices"))
	})
	Simulated(t, "they keep a template's topic", func(t *Simulation) {
		r := deploy(t, "topicTemplate", nil)
		quote(r, "prices.eu", "a1")
		r.Process.Kill()
		Start(r)
		time.Sleep(time.Minute)
		r.Agent(t).Await("topic", "prices.eu", Attributes{"retainedCount": 1, "subscriptionCount": 0})
		quote(r, "prices.eu", "a-")
		r.AwaitAbsence("topic", "prices.eu")
	})
}

// The centre publishes nothing after the site has lost its values.
func TestSiteGetsTheValuesAgain(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		kind      string
		isDurable bool
		fault     func(*Spoke)
		isResent  bool
	}{
		"an edge router's new disk": {"edge", true, (*Spoke).ReplaceStore, true},
		"a cluster's new disks":     {"cluster", true, (*Spoke).ReplaceStore, true},
		"a topic in memory":         {"edge", false, func(s *Spoke) { s.Kill(); Start(s.Members...) }, true},
		"a crash":                   {"edge", true, func(s *Spoke) { s.Kill(); Start(s.Members...) }, false},
		"a failover":                {"cluster", true, func(s *Spoke) { s.FailOver() }, false},
	} {
		Simulated(t, name, func(t *Simulation) {
			centre := Interior(t, "centre", StoreSection(t), retaining("topic", "prices"), Forwarding("subscription", "prices::shop", "shop.prices"))
			shop := NewSpoke(centre, "shop", tt.kind, retaining("topic", "shop.prices", Attributes{"durable": tt.isDurable}))
			Start(append(shop.Members, centre)...)
			quote(centre, "prices", alphabet(30, "1")...)
			shop.Host().Agent(t).Await("topic", "shop.prices", Attributes{"retainedCount": 30})
			centre.Process.Kill()
			Start(centre)
			time.Sleep(10 * time.Minute)
			tt.fault(shop)
			time.Sleep(time.Minute)
			shop.Host().Agent(t).Await("topic", "shop.prices", Attributes{"retainedCount": 30, "msgTotalPublished": map[bool]int{true: 30}[tt.isResent]})
			expectValues(shop.Host().Connect(t).Receiver("shop.prices"), alphabet(30, "1*")...)
		})
	}
}

// The shop has a1, b1 and c1, and is away while the centre's values change.
func TestSiteEndsWithTheValuesOfTheCentre(t *testing.T) {
	t.Parallel()
	shortLived := func(centre *Router, bodies ...string) {
		messages := quotes(bodies...)
		for _, m := range messages {
			m.Header.TTL = amqp.Some[uint32](60_000)
		}
		centre.Connect(centre.T).Sender(Named, "prices").Put(messages...)
	}
	for name, change := range map[string]func(centre *Router){
		"a value and a deletion expire": func(centre *Router) { shortLived(centre, "a2", "b-") },
		"they expire after a crash": func(centre *Router) {
			shortLived(centre, "a2", "b-")
			centre.Process.Kill()
			Start(centre)
		},
		"values are purged": func(centre *Router) {
			quote(centre, "prices", "a2")
			centre.Agent(centre.T).Must("PURGE", "queue", "prices", Attributes{"selector": "symbol <> 'c'"})
		},
		"all values are purged": func(centre *Router) {
			centre.Agent(centre.T).Must("PURGE", "queue", "prices", nil)
			quote(centre, "prices", "c1")
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			centre := Interior(t, "centre", StoreSection(t), retaining("topic", "prices"), Forwarding("subscription", "prices::shop", "shop.prices"))
			shop := Edge(t, "shop", StoreSection(t), retaining("topic", "shop.prices")).Join(centre)
			Start(centre, shop)
			quote(centre, "prices", "a1", "b1", "c1")
			shop.Agent(t).Await("topic", "shop.prices", Attributes{"retainedCount": 3})
			shop.Process.Terminate(t)
			change(centre)
			time.Sleep(2 * time.Minute)
			Start(shop)
			time.Sleep(time.Minute)
			expectValues(shop.Connect(t).Receiver("shop.prices"), "c1*")
		})
	}
}

func TestSiteThatStartsToRetainGetsTheValues(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		centre := Interior(t, "centre", StoreSection(t), retaining("topic", "prices"), Forwarding("subscription", "prices::shop", "shop.prices"))
		shop := Edge(t, "shop", StoreSection(t), TopicSection("shop.prices")).Join(centre)
		Start(centre, shop)
		quote(centre, "prices", "a1", "b1")
		shop.Agent(t).Await("topic", "shop.prices", Attributes{"msgTotalPublished": 2})
		shop.ReplaceSection(TopicSection("shop.prices"), retaining("topic", "shop.prices"))
		shop.Reload()
		shop.Agent(t).Await("topic", "shop.prices", Attributes{"retainedCount": 2})
	})
}

func TestMessageWithoutAKeyExpiresAsInAnySubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), retaining("topic", "prices", Attributes{"defaultTtl": 60_000, "expiryAddress": "expired"}),
			Forwarding("subscription", "prices::shop", "shop.prices"), QueueSection("expired"))
		Start(r)
		r.Publish("prices", "notice")
		quote(r, "prices", "a1")
		time.Sleep(2 * time.Minute)
		r.Connect(t).Receiver("expired").ExpectOnly("notice")
	})
}

// Without its values, nothing keeps an idle topic that a template has created.
func TestUpdateThatEndsATemplatesTopicSucceeds(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), retaining("topicTemplate", "prices"))
		Start(r)
		quote(r, "prices.eu", "a1")
		time.Sleep(time.Minute)
		reply, err := r.Agent(t).Update("topic", "prices.eu", Attributes{"retain": false, "ifEmpty": false})
		if err != nil {
			t.Fatal(err)
		}
		retain, _ := reply.Get("retain")
		count, _ := reply.Get("retainedCount")
		if retain != false || !Matches(count, 0) || !strings.Contains(fmt.Sprint(reply), "has been deleted") {
			t.Errorf("the reply is %v", reply)
		}
		r.AwaitAbsence("topic", "prices.eu")
	})
}

func TestOnlyThePrimaryBrowsesAndPurgesTheValues(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), retaining("topic", "prices"))
		b := Interior(t, "B", StoreSection(t), retaining("topic", "prices")).Join(a)
		startInTurn("prices", a, b)
		a.Agent(t).Must("BROWSE", "queue", "prices", nil)
		quote(b, "prices", "a1")
		a.Agent(t).Await("topic", "prices", Attributes{"retainedCount": 1})
		for _, operation := range []string{"BROWSE", "PURGE"} {
			_, err := b.Agent(t).Call(operation, "queue", "prices", nil)
			t.ExpectError(err, "send the request to router A")
			a.Agent(t).Must(operation, "queue", "prices", nil)
		}
		a.Agent(t).Await("topic", "prices", Attributes{"retainedCount": 0})
	})
}
