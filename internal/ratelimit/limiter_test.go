package ratelimit

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
	"qdrouter/internal/queuelink"
)

// A claimant owns a connection and its one link, to which it grants ample credit.
type claimant struct {
	amqp.Handler
	window uint32
	link   *amqp.Link
}

func (c *claimant) ClaimWindow() uint32                                   { return c.window }
func (*claimant) Lock()                                                   {}
func (*claimant) Unlock()                                                 {}
func (*claimant) Flush()                                                  {}
func (*claimant) SessionFlow(*amqp.Session)                               {}
func (*claimant) RemoteOpen(*amqp.Open) *amqp.Error                       { return nil }
func (*claimant) RemoteBegin(*amqp.Session, *amqp.Begin) *amqp.Error      { return nil }
func (*claimant) Transfer(*amqp.Link, *amqp.Transfer, []byte) *amqp.Error { return nil }

func (c *claimant) RemoteAttach(l *amqp.Link, _ *amqp.Attach) *amqp.Error {
	c.link, l.Owner = l, c
	l.Grant(10000)
	return nil
}

// An idleHost runs no timers.
type idleHost struct{ intercept.Host }

func (idleHost) Do(func())     {}
func (idleHost) Closing() bool { return false }

// SEC 9.5: a peer that forges the answer to a claim gains at most the window, and only at the start of a link with claims.
func TestAnswersToClaimsLiftTheCeiling(t *testing.T) {
	answer := queuelink.Mark{Seq: 1, Stamp: queuelink.Claimed}.AppendTag(nil, 0)
	for name, c := range map[string]struct {
		window, want uint32
		tags         [][]byte
	}{
		"claims":          {50, 50, [][]byte{answer, answer}},
		"no claims":       {0, 0, [][]byte{answer}},
		"after a message": {50, 0, [][]byte{{1}, answer}},
	} {
		t.Run(name, func(t *testing.T) {
			owner := &claimant{window: c.window}
			engine := amqp.NewConn(amqp.ConnConfig{MaxFrameSize: 512}, owner)
			account := NewAccount(&Limits{PerSecond: [Kinds]int64{Bytes: 1}}, new(Delays))
			m := NewLimiter(engine, account, idleHost{}, func(*amqp.Attach) Class { return Ordinary })
			defer m.Close()
			input := func(frames []byte) {
				if _, err := engine.Input(frames); err != nil {
					t.Fatal(err)
				}
			}
			for _, p := range []amqp.Performative{&amqp.Open{}, &amqp.Begin{}, &amqp.Attach{InitialDeliveryCount: amqp.Some[uint32](0)}} {
				input(amqp.AppendFrame(nil, 0, 0, p))
			}
			m.senders[owner.link].allow(int32(len(c.tags)))
			account.chargeSent(0, 1000)
			for id, tag := range c.tags {
				input(amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{DeliveryID: amqp.Some(uint32(id)), DeliveryTag: tag}, queuelink.EmptyMessage))
			}
			if got := owner.link.Announced(); got != c.want {
				t.Errorf("credit %d, want %d", got, c.want)
			}
		})
	}
}
