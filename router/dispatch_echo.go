package router

import "qdrouter/amqp"

// Qpid Dispatch passes a broker link on by a link route. Until it has learned that route, as just
// after its restart, it accepts the link itself, as one to an ordinary address that no broker serves.
// It then answers with the termini of the request, whereas a broker answers only with the
// capabilities that it supports (QUEUE 2.3).

// capUnanswered is a terminus capability that no broker supports.
const capUnanswered amqp.Symbol = "qd.unanswered"

// markUnanswered adds capUnanswered to the terminus that names the node in the attach of a broker
// link. It copies that terminus, which the caller may share.
func markUnanswered(a *amqp.Attach) {
	marked := func(capabilities amqp.Raw) amqp.Raw {
		return amqp.AppendValue(nil, append(capabilities.Symbols(), capUnanswered))
	}
	if a.Role == amqp.RoleReceiver {
		a.Source = new(*a.Source)
		a.Source.Capabilities = marked(a.Source.Capabilities)
	} else if a.Target != nil {
		a.Target = new(*a.Target)
		a.Target.Capabilities = marked(a.Target.Capabilities)
	}
}

// readAnswerViaDispatch corrects the answer a to the attach of a broker link, if it has come through
// Qpid Dispatch. That router writes a terminus without an address in place of a refusal's null. ok is
// false if the answer is that router's own.
func (l *Link) readAnswerViaDispatch(a *amqp.Attach) (ok bool) {
	if !l.leadsToDispatch() || !l.isBrokerLink() || l.isRefusal(a) {
		return true
	}
	if l.in != nil {
		ok = !a.Source.Capabilities.HasSymbol(capUnanswered)
		if a.Source.Address.V == "" {
			a.Source = nil
		}
	} else {
		ok = !a.Target.Capabilities.HasSymbol(capUnanswered)
		if a.Target.Address.V == "" {
			a.Target = nil
		}
	}
	return ok
}

// readEndViaDispatch returns the error with which the peer has detached a link, or errNoRoute in its
// place. Qpid Dispatch refuses an unknown address if its defaultDistribution is unavailable. For a
// broker link that means no route too, and no embedded broker words a refusal like that.
func (l *Link) readEndViaDispatch(e *amqp.Error) *amqp.Error {
	if e != nil && e.Condition == errNotFound.Condition && e.Description == errNotFound.Description && l.leadsToDispatch() && l.isBrokerLink() {
		return errNoRoute
	}
	return e
}
