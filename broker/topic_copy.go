package broker

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// A publication gives each subscription its copy of a published message.
type publication struct {
	topic  *node
	m      queue.Message
	shared bool            // several subscriptions get it
	marked []markedPayload // for wildcard subscriptions
}

// A markedPayload names its topic as the clients of one tenant do.
type markedPayload struct {
	tenant  string
	payload []byte
	shared  uint64 // see queue.Message.Shared
}

// newPublication prepares the copies of m for some of the given subscriptions. It makes m durable if a wildcard subscription requires that.
func newPublication(k *core, n *node, m *queue.Message, takers []*node) publication {
	if k.topics.wildcards.count > 0 && !m.Durable {
		m.Durable = slices.ContainsFunc(takers, func(s *node) bool { return s.subscription.audience.wildcard != nil && k.forcesDurable(s) })
	}
	p := publication{topic: n, m: *m, shared: len(takers) > 1}
	p.m.Shared = p.newShared(k)
	return p
}

// newShared lets the store keep a payload once for all its copies.
func (p *publication) newShared(k *core) uint64 {
	if !p.shared {
		return 0
	}
	k.topics.lastShared++
	return k.topics.lastShared
}

// copyFor returns the message for the subscription s, with its TTL. A wildcard subscription has the settings of another topic than the
// publisher's.
func (p *publication) copyFor(k *core, s *node) queue.Message {
	m, d := p.m, s.q.Definition
	if d.LimitTTL(&m); !d.Subscription.Wildcard {
		return m
	}
	tenant, name := d.Subscription.Tenant, address.Plain(p.topic.q.Definition.Name)
	i := slices.IndexFunc(p.marked, func(x markedPayload) bool { return x.tenant == tenant })
	if i < 0 {
		i = len(p.marked)
		p.marked = append(p.marked, markedPayload{tenant, payload.WithTopic(m.Payload, strings.TrimPrefix(name, tenant)), p.newShared(k)})
		k.work += int(m.Size >> 14)
	}
	m.Payload, m.Size, m.Shared = p.marked[i].payload, uint32(len(p.marked[i].payload)), p.marked[i].shared
	if m.Duplicate != 0 { // the same id in another topic is no duplicate; a publisher must not be able to choose a topic for which it is one
		sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, m.Duplicate), name...))
		m.Duplicate = max(1, binary.BigEndian.Uint64(sum[:]))
	}
	return m
}

// expiryOf returns when the audience's copies of a published message expire, for their selectors.
func (a *audience) expiryOf(m *queue.Message) int64 {
	n := a.owner.node
	if n == nil || !n.q.Definition.SetsTTL() {
		return m.Expires
	}
	limited := *m
	n.q.Definition.LimitTTL(&limited)
	return limited.Expires
}
