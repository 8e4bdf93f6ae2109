package outbox

// A progress records where the next Resend continues. With a backlog, Resend is called for each
// arrival and each outcome, so it must not visit every message. The zero value starts at the first
// message.
type progress struct {
	checked *Message // every message up to this one is complete, and waits or is on a link that is in use
	sent    *Message // every message up to this one is in flight on a link
	online  bool     // whether a link was up at the last Resend
	expiry  int64    // when the checked messages must be visited again, on the router's clock; 0 = never
}

// review makes the next Resend visit all messages, after a change that may affect any of them.
func (s *Buffer) review() { s.seen = progress{} }

// after returns the message that follows k, or for nil the first.
func (s *Buffer) after(k *Message) *Message {
	if k == nil {
		return s.first
	}
	return k.next
}

// isSteady reports whether the message is complete, and either waits or is in flight on a link that
// is still in use. Later calls of Resend then need not check it again, until review is called or a
// deadline passes.
func (k *Message) isSteady() bool {
	return !k.incomplete && (k.state == waiting || (k.state == sent && !k.via.Retired()))
}

func (p *progress) remove(k *Message) {
	if p.checked == k {
		p.checked = k.prev
	}
	if p.sent == k {
		p.sent = k.prev
	}
}
