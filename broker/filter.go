package broker

import (
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/selector"
)

// A filter applies a consumer's selector.
type filter struct {
	text     string
	selector *selector.Selector
	pool     *selectorPool // the consumers with the same selector; nil until it is attached, and for a browser
	detach   func()        // unregisters the filter from its queue
	state    *queue.State
	failure  *amqp.Error // set once a message has exceeded the selector's step budget; it ends the link
	costly   bool        // one test has cost a work quantum, so the selector runs only in background work (turns.go)
}

// stepsPerMessage is how many selector steps take about as long as skipping one message.
const stepsPerMessage = 64

// newFilter returns the filter for the selector in a source's filter set, or nil when every message
// matches. An empty selector is the same as none (Jakarta Messaging §3.8.1.1).
func newFilter(state *queue.State, filters amqp.Raw) (*filter, *amqp.Error) {
	_, text, _ := queuelink.SplitFilters(filters)
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	s, err := selector.Parse(text)
	if err != nil {
		return nil, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
	}
	return &filter{text: text, selector: s, state: state}, nil
}

// attach makes a consumer of n apply the filter. It must precede [queue.Queue.Attach].
func (f *filter) attach(n *node, c *queue.Consumer) {
	if n.signer == nil {
		n.signer = &selector.Signer{}
	}
	masks, release, changed := n.signer.Add(f.selector)
	if state := f.state; changed {
		n.q.SetSigner(func(m *queue.Message) uint64 {
			signature, steps := n.signer.Sign(m.Payload, m.Expires)
			state.Spend(steps / stepsPerMessage)
			return signature
		})
	}
	c.Match = f.match
	c.Masks = masks
	f.detach = release
	if !c.Browse {
		w := &n.consumers().watch
		w.join(f, masks != nil)
		f.detach = func() {
			release()
			w.leave(f)
		}
	}
}

// match reports whether the selector accepts a message. If the test exceeds its step budget, match
// sets f.failure and matches nothing from then on. Its cost counts towards the work after which the
// broker's lock is released.
func (f *filter) match(m *queue.Message) bool {
	if f.failure != nil {
		return false
	}
	matches := f.selector.MatchQueued(m.Payload, payload.ShownDeliveryCount(m), m.Expires)
	steps, budget := f.selector.Cost()
	f.state.Spend(steps / stepsPerMessage)
	f.costly = f.costly || steps/stepsPerMessage >= f.state.Patience
	if steps > budget {
		f.failure = errSelectorSteps(budget, m)
	}
	return matches
}

func errSelectorSteps(budget int, m *queue.Message) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
		"the selector exceeded its limit of %d steps on a message of %d bytes: simplify its LIKE patterns, or compare long properties less often", budget, m.Size)}
}
