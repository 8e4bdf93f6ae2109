package rawpeer

import (
	"fmt"

	"qdrouter/amqp"
)

// Outcomes takes dispositions until the sent deliveries with the given ids are all settled, and returns the [StateText] of each.
func (p *Peer) Outcomes(ids ...uint32) map[uint32]string {
	p.T.Helper()
	got := map[uint32]string{}
	for {
		missing := 0
		for _, id := range ids {
			if _, ok := got[id]; !ok {
				missing++
			}
		}
		if missing == 0 {
			return got
		}
		d := p.TakeDisposition(fmt.Sprintf("outcome of %d deliveries of %v", missing, ids))
		if !d.Settled {
			if p.AllowUnsettled {
				continue
			}
			p.T.Fatalf("not settled: %+v", d)
		}
		for id := d.First; ; id++ {
			got[id] = StateText(d.State)
			if id == d.Last.Or(d.First) {
				break
			}
		}
	}
}

// CountOutcomes is [Peer.Outcomes] for n consecutive deliveries. It returns the number of deliveries with each outcome.
func (p *Peer) CountOutcomes(first uint32, n int) map[string]int {
	p.T.Helper()
	ids := make([]uint32, n)
	for i := range ids {
		ids[i] = first + uint32(i)
	}
	sum := map[string]int{}
	for _, s := range p.Outcomes(ids...) {
		sum[s]++
	}
	return sum
}

// TakeDisposition takes the next disposition. what describes it in a failure message.
func (p *Peer) TakeDisposition(what string) *amqp.Disposition {
	p.T.Helper()
	return p.Take(what, func(f Frame) bool {
		_, ok := f.Body.(*amqp.Disposition)
		return ok
	}).Body.(*amqp.Disposition)
}

// StateText formats a delivery state with all its fields.
func StateText(state amqp.Raw) string {
	if state == nil {
		return "none"
	}
	code, _ := amqp.StateCode(state)
	switch code {
	case amqp.CodeReceived:
		r, err := amqp.DecodeReceived(state)
		return orError(fmt.Sprintf("received %d %d", r.SectionNumber, r.SectionOffset), err)
	case amqp.CodeAccepted:
		return "accepted"
	case amqp.CodeReleased:
		return "released"
	case amqp.CodeRejected:
		e, err := amqp.DecodeRejected(state)
		if e == nil {
			return orError("rejected", err)
		}
		text := fmt.Sprintf("rejected %s %q", e.Condition, e.Description)
		if info, _ := e.Info.Value(); info != nil {
			text += fmt.Sprint(" ", info)
		}
		return orError(text, err)
	case amqp.CodeModified:
		m, err := amqp.DecodeModified(state)
		text := fmt.Sprintf("modified failed=%t undeliverable=%t", m.DeliveryFailed, m.UndeliverableHere)
		if v, _ := m.MessageAnnotations.Value(); v != nil {
			text += fmt.Sprint(" ", v)
		}
		return orError(text, err)
	}
	return fmt.Sprintf("state %#x %x", code, []byte(state))
}

func orError(text string, err error) string {
	if err != nil {
		return "undecodable: " + err.Error()
	}
	return text
}
