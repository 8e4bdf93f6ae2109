package report

// addIfPaused records an anonymous sender that the outage of one queue has paused for all addresses.
func (n *snapshot) addIfPaused(s *routerState, link row, at address) {
	if why, _ := s.blockedReason(link); at.text == "" && why.code == codeBrokerDown {
		why.hint = "It may be sending to this address. Restore the broker, or give that queue a sender of its own."
		n.pausedAnywhere = append(n.pausedAnywhere, why)
	}
}

// explainPausedSenders names the paused anonymous senders as the likely cause at an address that has receivers and seems to lack a sender.
// Elsewhere they are notes.
func (d *diagnosis) explainPausedSenders() {
	if d.has(codeNoSender) && d.hasLink("out") {
		d.reasons = append(d.reasons, d.net.pausedAnywhere...)
		return
	}
	for _, r := range d.net.pausedAnywhere {
		d.notes = append(d.notes, r.text)
	}
}
