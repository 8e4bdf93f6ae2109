package departure

// An EdgeLink describes a link that carries a plain address's messages to an edge router whose
// connection is being closed, in order to decide when to stop using the link. The edge router's
// consumers stay connected, and are unreachable from the link's removal until the edge router has
// attached at its next uplink (CFG A28d).
type EdgeLink struct {
	Multicast   bool
	Replaceable bool // the address has consumers at another router, or its messages wait in a broker
	Backlog     bool // messages wait to be sent, and delay the close
	Unsettled   bool // deliveries would lose their outcomes at the close, which is due
}

// StaysBound reports whether the link to the edge router still gets new messages. A multicast link
// always does. Any other link does only if the messages have no other destination, and it has no
// backlog or unsettled deliveries that must finish before the close.
func (l EdgeLink) StaysBound() bool {
	return l.Multicast || !(l.Replaceable || l.Backlog || l.Unsettled)
}
