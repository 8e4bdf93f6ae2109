package router

import (
	"fmt"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
)

// serving is link routing that serves all addresses, or none.
type serving struct{ all bool }

func (s *serving) Serves(bool, string, func(string) bool) (bool, bool) { return s.all, s.all }
func (s *serving) Matches(bool, string) (address.Key, bool)            { return "", false }
func (s *serving) Route(*LinkQuery) *RoutedLink                        { return nil }
func (s *serving) CostsChanged()                                       {}
func (s *serving) Learned(address.Key, string, int, bool)              {}

// TestManyStrays: strays are detached in batches, whether they share an address or not, and only while they are still strays (RT
// L37).
func TestManyStrays(t *testing.T) {
	for _, senders := range []bool{true, false} {
		for _, addresses := range []int{1, 2 * linksPerStep} {
			t.Run(fmt.Sprint(senders, " ", addresses), func(t *testing.T) {
				g := newRig(t, nil)
				routing := &serving{true}
				g.r.SetLinkRouting(routing)
				p := g.peer(nil)
				for i := range 2 * linksPerStep {
					if name := fmt.Sprint("q", i%addresses); senders {
						p.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target(name)})
					} else {
						p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(name)}, Target: &amqp.Target{}})
					}
				}
				g.run()
				detached := func() (n int) {
					g.run()
					for _, e := range p.ends {
						if e.detach != nil {
							n++
						}
					}
					return n
				}
				turn := func(more bool) {
					g.r.callCore(func(co *core) {
						co.routed.strays.all, routing.all = true, true
						co.routed.scanForStrays()
						routing.all = more
					})
				}
				turn(false)
				if n := detached(); n == 0 || n > linksPerStep {
					t.Errorf("%d detached in one turn of the core", n)
				}
				turn(true)
				if n := detached(); n != 2*linksPerStep {
					t.Errorf("%d detached in the end", n)
				}
			})
		}
	}
}

// TestStrayHalfSent: the reader owns a stray sender's partial message, and discards it when the peer has answered the detach.
func TestStrayHalfSent(t *testing.T) {
	g, s, r := streamRig(t, 10)
	routing := &serving{}
	g.r.SetLinkRouting(routing)
	x := s.start(&amqp.OutDelivery{})
	x.more(make([]byte, 50000))
	g.run()
	in := s.in()
	r.close()
	g.r.callCore(func(co *core) {
		co.routed.strays.all, routing.all = true, true
		co.routed.scanForStrays()
	})
	if in.partial == nil {
		t.Error("the core discarded the partial message, which the reader owns")
	}
	g.run()
	if s.detach == nil {
		t.Fatal("the sender is not detached")
	}
	eventually(t, "the partial message is freed", func() bool { g.run(); return in.conn.account.Used.Load() == 0 })
	if in.partial != nil || in.first != nil || in.sess.partials.Len() != 0 {
		t.Error("the partial message was not discarded after the detach")
	}
}
