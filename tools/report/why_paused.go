package report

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
