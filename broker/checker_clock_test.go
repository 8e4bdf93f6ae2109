package broker_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker/cluster"
)

func (s *checkerSite) setClocks() (heal func()) {
	limit := []int64{60, 30 * 24 * 3600}[s.rand.IntN(2)]
	ahead := s.rand.Int64N(2*limit) - limit
	s.skewClocks(s.pickOneOrTwo(), ahead)
	return func() {}
}

// skewClocks sets clocks ahead by some seconds. Delivery times are not checked until resetClocks.
func (s *checkerSite) skewClocks(some []*machine, ahead int64) {
	s.skewedInRound = s.rounds
	s.features.clocksRightSince.Store(math.MaxInt64)
	s.setClocksOf(some, ahead)
}

func (s *checkerSite) setClocksOf(some []*machine, ahead int64) {
	s.each(fmt.Sprintf("clock set by %ds", ahead), some, func(m *machine) {
		if err := os.WriteFile(m.clock(), fmt.Append(nil, ahead, "\n"), 0o600); err != nil {
			s.t.Fatal(err)
		}
	})
}

// resetClocks makes all clocks right. The routers take a moment to notice.
func (s *checkerSite) resetClocks() {
	if s.skewedInRound > 0 {
		s.skewedInRound = 0
		s.setClocksOf(s.all[:], 0)
		s.features.clocksRightSince.Store(time.Now().Add(5 * time.Second).UnixMilli())
	}
}

// worstSkew returns the largest error of a member's clock that a machine knows of, and how many members have reported theirs.
func (s *checkerSite) worstSkew(at *machine) (worst time.Duration, reports int) {
	var members []struct{ ClockSkewMs *int64 }
	out, _ := s.qdmanage(at, "query", "--type", "brokerMember", "clockSkewMs")
	if json.Unmarshal([]byte(out), &members) != nil {
		return 0, 0
	}
	for _, m := range members {
		if m.ClockSkewMs != nil {
			worst, reports = max(worst, (time.Duration(*m.ClockSkewMs)*time.Millisecond).Abs()), reports+1
		}
	}
	return worst, reports
}

// checkedTTL is longer than a round of leadWithWrongClock, and shorter than the error of its clock.
const checkedTTL = 4 * time.Minute

// leadWithWrongClock moves the leadership to a member whose clock is minutes ahead or behind, and away again. No message that waits
// meanwhile may expire.
func (s *checkerSite) leadWithWrongClock() (heal func()) {
	s.resetClocks()
	for _, m := range s.all[:3] {
		s.await(m.id()+" to see that all clocks agree", func() bool {
			skew, reports := s.worstSkew(m)
			return reports >= 3 && skew < time.Second
		})
	}
	members := s.leaderAndFollowers()
	first, skewed, third := members[0], members[1], members[2]
	ahead := int64(checkedTTL.Seconds()) + 60 + s.rand.Int64N(1500)
	s.skewClocks([]*machine{skewed}, []int64{ahead, -ahead}[s.rand.IntN(2)])
	s.await(skewed.id()+" to notice its wrong clock", func() bool {
		skew, _ := s.worstSkew(skewed)
		return skew > checkedTTL
	})
	s.sendExpiring(first)
	s.moveLeadership(first, skewed, third)
	s.sendExpiring(skewed)
	s.moveLeadership(skewed, third, first)
	return func() {
		s.drain()
		s.resetClocks()
	}
}

// sendExpiring sends messages with checkedTTL, which must arrive.
func (s *checkerSite) sendExpiring(at *machine) {
	for range 10 {
		s.bulk.note(s.sendWithTTL(at, checkedTTL), true)
	}
}

// sendWithTTL sends a durable message to bulkQueue, and returns its id.
func (s *checkerSite) sendWithTTL(at *machine, ttl time.Duration) (id uint64) {
	id = s.bulk.last.Add(1)
	m := goamqp.NewMessage(bulkBody(id, 100))
	m.Header = &goamqp.MessageHeader{Durable: true, TTL: ttl}
	s.await("a message with a TTL to be accepted", func() bool {
		return s.withSender(at, bulkQueue, func(ctx context.Context, sender *goamqp.Sender) error { return sendAccepted(ctx, sender, m) }) == nil
	})
	return id
}

// awaitExpiry waits until the leader has expired a message with a short TTL, and with it any other that it takes to be due.
func (s *checkerSite) awaitExpiry(leader *machine) {
	depth := func() int {
		var queue struct{ MsgDepth int }
		s.await(bulkQueue+" to show its unexpired messages", func() bool {
			out, _ := s.qdmanage(leader, "read", "--type", "queue", "--name", bulkQueue)
			return json.Unmarshal([]byte(out), &queue) == nil && queue.MsgDepth > 0
		})
		return queue.MsgDepth
	}
	before := depth()
	s.sendWithTTL(leader, 3*time.Second)
	s.await("a message to expire", func() bool { return depth() <= before })
}

// moveLeadership makes a member the leader, by a transfer or by killing the leader.
func (s *checkerSite) moveLeadership(from, to, third *machine) {
	if s.rand.IntN(2) == 0 {
		reconnect := s.isolate(third) // it misses entries, and so cannot win the election
		s.sendExpiring(from)
		s.each("killed", []*machine{from}, s.kill)
		reconnect()
	}
	s.await(to.id()+" to lead", func() bool {
		if s.state(from) == cluster.Active || s.state(third) == cluster.Active {
			s.qdcluster(to, "--transfer", to.id())
		}
		return s.state(to) == cluster.Active
	})
	s.awaitMessageFlow()
	s.awaitExpiry(to) // after a kill, with only two clocks to compare
	s.start(from)
	s.awaitHealthy()
}
