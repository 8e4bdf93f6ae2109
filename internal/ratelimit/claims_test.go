package ratelimit

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
	"qdrouter/internal/queuelink"
)

// A claimant owns a connection and its links, to which it grants ample credit.
type claimant struct {
	amqp.Handler
	window uint32
	link   *amqp.Link // the latest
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

// An edgePeer sends frames to a claimant's connection, which has a limit of one byte a second.
type edgePeer struct {
	t       *testing.T
	owner   *claimant
	engine  *amqp.Conn
	account *Account
	limiter *Limiter
}

func newEdgePeer(t *testing.T, window uint32) *edgePeer {
	p := &edgePeer{t: t, owner: &claimant{window: window}, account: NewAccount(&Limits{PerSecond: [Kinds]int64{Bytes: 1}}, new(Delays))}
	p.engine = amqp.NewConn(amqp.ConnConfig{MaxFrameSize: 512}, p.owner)
	p.limiter = NewLimiter(p.engine, p.account, idleHost{}, func(*amqp.Attach) Class { return Ordinary })
	t.Cleanup(p.limiter.Close)
	p.send(amqp.AppendFrame(amqp.AppendFrame(nil, 0, 0, &amqp.Open{}), 0, 0, &amqp.Begin{}))
	return p
}

func (p *edgePeer) send(frames []byte) {
	if _, err := p.engine.Input(frames); err != nil {
		p.t.Fatal(err)
	}
}

func (p *edgePeer) attach(handle uint32) *amqp.Link {
	p.send(amqp.AppendFrame(nil, 0, 0, &amqp.Attach{Name: fmt.Sprint(handle), Handle: handle, InitialDeliveryCount: amqp.Some[uint32](0)}))
	return p.owner.link
}

// transfer sends an empty message on the first link.
func (p *edgePeer) transfer(id uint32, tag []byte) {
	p.send(amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{DeliveryID: amqp.Some(id), DeliveryTag: tag}, queuelink.EmptyMessage))
}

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
			p := newEdgePeer(t, c.window)
			l := p.attach(0)
			p.limiter.senders[l].allow(int32(len(c.tags)))
			p.account.chargeSent(0, 1000)
			for id, tag := range c.tags {
				p.transfer(uint32(id), tag)
			}
			if got := l.Announced(); got != c.want {
				t.Errorf("credit %d, want %d", got, c.want)
			}
		})
	}
}

// SEC 9.5: links that use their loan for a message cannot raise the debt without bound.
func TestLoansAreSuspendedByAMessage(t *testing.T) {
	p := newEdgePeer(t, 50)
	p.account.chargeSent(0, 1000)
	for handle, want := range []uint32{1, 0} {
		l := p.attach(uint32(handle))
		if p.limiter.ExemptAttach(l); l.Announced() != want {
			t.Fatalf("link %d has the credit %d, want %d", handle, l.Announced(), want)
		}
		if want > 0 {
			p.transfer(0, []byte{1})
		}
	}
}
