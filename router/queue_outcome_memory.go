package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// maxShortOutcome is the size in bytes up to which a remembered outcome is not charged.
const maxShortOutcome = queuelink.MaxShortState

// outcomeMemory is what a consumer's long outcomes take of messageMemory while the router remembers them. The lock of the client's
// connection guards it.
type outcomeMemory struct {
	charged int
	closed  bool // nothing is charged any more
}

// keepOutcome returns the state to remember for an outcome, which must later be passed to releaseOutcome. Without memory, a long one is
// shortened. The outcomes of idle consumers stay, so they must not bring the budget near the level at which senders are slowed down.
func (b *queueBinding) keepOutcome(state amqp.Raw) amqp.Raw {
	if len(state) <= maxShortOutcome {
		return state
	}
	budget, n := &b.r.budget, int64(len(state))
	if b.client.conn.account.Used.Load()+n > budget.Share() || budget.Used.Load()+n > budget.Limit.Load()/8 {
		return queuelink.Shortened(state)
	}
	b.chargeOutcomes(len(state))
	return state
}

func (b *queueBinding) releaseOutcome(state amqp.Raw) {
	if len(state) > maxShortOutcome {
		b.chargeOutcomes(-len(state))
	}
}

func (b *queueBinding) chargeOutcomes(n int) {
	if !b.outcomes.closed {
		b.outcomes.charged += n
		b.client.conn.account.Charge(n)
	}
}

// releaseAllOutcomes ends the charges of a binding that has closed. It takes the lock.
func (b *queueBinding) releaseAllOutcomes() {
	b.client.conn.lock()
	defer b.client.conn.unlock()
	b.chargeOutcomes(-b.outcomes.charged)
	b.outcomes.closed = true
}
