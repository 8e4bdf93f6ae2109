package outbox

// Check recounts the client's messages, and passes each invariant to require. open lists the
// buffers that the router still uses. It returns the bytes that the messages are charged.
//
// The sums of a session and of the client may be higher than the recount, because a closed buffer
// keeps its messages that are in flight.
func (c *Client) Check(open []*Buffer, require func(holds bool, rule string)) (charged int) {
	require(len(c.buffers) == len(open), "a buffer must be closed with its binding")
	sessions, incomplete := map[*Session]Session{}, 0
	for _, s := range open {
		_, listed := c.buffers[s]
		require(listed, "the buffer of an open binding must be open")
		sum, count, owned := sessions[s.sender.Session], 0, 0
		var prev *Message
		for k := s.first; k != nil && k.prev == prev; k = k.next {
			require(k.buffer == s && (k.state == waiting || k.via != nil), "a kept message must know its buffer, and its link once it is sent")
			count++
			charged += k.charged
			if k.owned {
				owned++
			}
			if k.incomplete {
				incomplete += k.charged
			} else {
				sum.bytes += k.charged
			}
			prev = k
		}
		require(s.last == prev && s.count == count && s.owned == owned, "a buffer's counts must equal its messages")
		sum.owned += owned
		sessions[s.sender.Session] = sum
	}
	for session, sum := range sessions {
		require(session.bytes >= sum.bytes && session.owned >= sum.owned, "a session must count its kept messages")
	}
	require(c.incomplete >= incomplete, "a connection must count its incomplete kept messages")
	return charged
}
