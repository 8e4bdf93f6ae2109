package outbox

// A progress says where Resend continues. Each arrival and each outcome of a backlog causes a call, which therefore must not look at every
// message. The zero value starts at the first.
type progress struct {
	checked *Message // up to here, each message waits whole, or is on a link that is in use
	sent    *Message // up to here, each message is on a link
	online  bool     // when they were checked
	expiry  int64    // none of them needs an earlier review; 0 = none does
}

// review has the next Resend look at all messages, after a change that may decide their fate.
func (s *Buffer) review() { s.seen = progress{} }

// after returns the message that follows k, or for nil the first.
func (s *Buffer) after(k *Message) *Message {
	if k == nil {
		return s.first
	}
	return k.next
}

// isSteady reports whether only a review or the time can change what Resend has decided for a message.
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
