package amqp

import (
	"math"

	"qdrouter/internal/base/safetext"
)

// A peer may accept frames of only 512 octets, while a performative forwarded to it came from a peer with larger frames. Unlike
// messages, performatives cannot be split across frames, so their least important fields are dropped instead.

// fitHead bounds the overhead of a frame, its performative and nested composites, excluding a state or the symbols and strings of
// an error.
const fitHead = 64

// fitState returns a state that takes at most n octets.
func fitState(state Raw, n int) Raw {
	if len(state) <= n {
		return state
	}
	switch code, _ := StateCode(state); code {
	case CodeRejected:
		e, err := DecodeRejected(state)
		if err != nil {
			return nil
		}
		return AppendRejected(nil, fitError(e, n-fitHead))
	case CodeModified:
		m, err := DecodeModified(state)
		if err != nil {
			return nil
		}
		return AppendModified(nil, m.DeliveryFailed, m.UndeliverableHere, nil)
	}
	return nil
}

// fitError returns e without its info, and with its description truncated so that condition and description take at most n octets.
// It returns nil if the condition does not fit.
func fitError(e *Error, n int) *Error {
	if e == nil || len(e.Condition) > n {
		return nil
	}
	return &Error{Condition: e.Condition, Description: safetext.Truncate(e.Description, n-len(e.Condition))}
}

// fitAttach returns a copy of a with fields dropped until its frame takes at most n octets. It drops optional link fields first and
// marks the unsettled map incomplete, then drops terminus details, and finally the termini, which makes the attach a refusal
// (TakesAnswer predicts this). The result may still be too long, because the name is never truncated.
func fitAttach(a *Attach, n int) *Attach {
	fit := *a
	if a.Source != nil {
		s := *a.Source
		fit.Source = &s
	}
	if a.Target != nil {
		t := *a.Target
		fit.Target = &t
	}
	leave := []func(){
		func() { fit.Properties = nil },
		func() { fit.OfferedCapabilities, fit.DesiredCapabilities = nil, nil },
		func() {
			if !fit.Unsettled.IsNull() {
				fit.Unsettled, fit.IncompleteUnsettled = emptyMap, true
			}
		},
		func() {
			if fit.Source != nil {
				fit.Source.Filter = nil
			}
		},
		func() {
			if s := fit.Source; s != nil {
				s.DynamicNodeProperties, s.DefaultOutcome, s.Outcomes, s.Capabilities = nil, nil, nil, nil
			}
			if t := fit.Target; t != nil {
				t.DynamicNodeProperties, t.Capabilities = nil, nil
			}
		},
		func() { fit.Source, fit.Target = nil, nil },
	}
	for _, f := range leave {
		f()
		if len(AppendFrame(nil, 0, 0, &fit)) <= n {
			break
		}
	}
	return &fit
}

// TakesAttach reports whether a fits in the peer's max-frame-size with both termini complete. Properties and capabilities of the
// link may have to be dropped.
func (c *Conn) TakesAttach(a *Attach) bool {
	if attachHead+a.variableSize() <= c.frameLimit() { // nearly always
		return true
	}
	fit := *a
	fit.Handle, fit.InitialDeliveryCount = math.MaxUint32, Some[uint32](math.MaxUint32)
	fit.Properties, fit.OfferedCapabilities, fit.DesiredCapabilities = nil, nil, nil
	return len(AppendFrame(nil, 0, 0, &fit)) <= c.frameLimit()
}

// CarriesWhole reports whether all of a fits in the max-frame-size of both ends, so that an answer of the same size does too.
func (c *Conn) CarriesWhole(a *Attach) bool {
	n := min(c.frameLimit(), int(min(c.cfg.MaxFrameSize, 1<<30)))
	if attachHead+a.variableSize() <= n {
		return true
	}
	full := *a
	full.Handle, full.InitialDeliveryCount, full.MaxMessageSize = math.MaxUint32, Some[uint32](math.MaxUint32), Some[uint64](math.MaxUint64)
	full.SndSettleMode.Set, full.RcvSettleMode.Set = true, true
	return len(AppendFrame(nil, 0, 0, &full)) <= n
}

// TakesAnswer reports whether the answer a fits in the peer's max-frame-size without losing a terminus.
func (l *Link) TakesAnswer(a *Attach) bool {
	n := l.Session.Conn.frameLimit()
	if attachHead+len(l.Name)+a.variableSize() <= n {
		return true
	}
	named := *a
	named.Name, named.Handle, named.InitialDeliveryCount = l.Name, math.MaxUint32, Some[uint32](math.MaxUint32)
	fit := fitAttach(&named, n)
	return (fit.Source != nil || a.Source == nil) && (fit.Target != nil || a.Target == nil) && len(AppendFrame(nil, 0, 0, fit)) <= n
}

// attachHead bounds the size of an attach frame excluding variableSize.
const attachHead = 256

// variableSize returns the total length of the variable-length fields of a.
func (a *Attach) variableSize() int {
	n := len(a.Name) + len(a.Unsettled) + len(a.OfferedCapabilities) + len(a.DesiredCapabilities) + len(a.Properties)
	if s := a.Source; s != nil {
		n += len(s.Address.V) + len(s.ExpiryPolicy) + len(s.DynamicNodeProperties) + len(s.DistributionMode) +
			len(s.Filter) + len(s.DefaultOutcome) + len(s.Outcomes) + len(s.Capabilities)
	}
	if t := a.Target; t != nil {
		n += len(t.Address.V) + len(t.ExpiryPolicy) + len(t.DynamicNodeProperties) + len(t.Capabilities)
	}
	if a.Coordinator != nil {
		n += len(a.Coordinator.Capabilities)
	}
	return n
}

var emptyMap = Raw(AppendValue(nil, Map{}))

// fitFrame returns p with fields dropped so that its frame fits in n octets.
func fitFrame(p Performative, n int) Performative {
	switch p := p.(type) {
	case *Attach:
		return fitAttach(p, n)
	case *Detach:
		return &Detach{Handle: p.Handle, Closed: p.Closed, Error: fitError(p.Error, n-fitHead)}
	case *End:
		return &End{Error: fitError(p.Error, n-fitHead)}
	case *Close:
		return &Close{Error: fitError(p.Error, n-fitHead)}
	}
	return p
}
