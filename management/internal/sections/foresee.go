package sections

import (
	"fmt"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// An Effect is what a change of a section would do to stored messages.
type Effect struct {
	Loss    string // what an edit would drop, as a clause; "" = nothing
	Drains  int64  // the messages that consumers must receive before a removed queue is deleted
	Refusal string // why the change would fail, in whole or in part; "" = no reason is known
}

// Foresee returns the effect of a change, for a dry run. before is nil for a new section, and after
// for a removed one. The plan logs nothing from then on, and its record must not be stored.
func (p *Plan) Foresee(before, after *config.Entity) (effect Effect) {
	if _, quiet := p.host.(quietHost); !quiet {
		p.host = quietHost{p.host}
	}
	if after == nil {
		return p.foreseeRemoval(before)
	}
	s := p.Edit(before, after)
	d, err := p.host.Define(s.Apply)
	if err != nil {
		return Effect{Refusal: err.Error()}
	}
	if q := s.stored; q != nil && TypeOf(q.Definition) == TypeOf(d) && IsQueueOrTopic(TypeOf(d)) && q.Definition.Durable != d.Durable {
		effect.Refusal = fmt.Sprintf("the %s would keep durable=%t, which cannot be changed", TypeOf(d), q.Definition.Durable)
	}
	effect.Loss = lossOf(p.host, d, s.stored)
	return effect
}

// foreseeRemoval must be called for a topic's subscriptions before the topic.
func (p *Plan) foreseeRemoval(e *config.Entity) Effect {
	name := e.Str("name")
	switch q := p.stored()[name]; {
	case q == nil || TypeOf(q.Definition) != e.Type.Name:
	case e.Type.Name == "topic":
		for other, s := range p.stored() {
			if s.Definition.Subscription.Topic == name && s.Definition.Subscription.KeepsTopic(s.Count) {
				return Effect{Refusal: fmt.Sprintf("the topic would be kept for its subscription %q", other)}
			}
		}
	case q.Count == 0:
		delete(p.stored(), name)
	case e.Type.Name == "queue":
		return Effect{Drains: q.Count}
	case q.Definition.Role == queue.Log:
		return Effect{Loss: fmt.Sprintf("drops its backlog of %d events", q.Count)}
	default:
		return Effect{Refusal: fmt.Sprintf("the %s would be kept, because it has messages", e.Type.Name)}
	}
	return Effect{}
}

// A quietHost is a [Host] that logs nothing.
type quietHost struct{ Host }

func (quietHost) Warnf(string, ...any) {}
