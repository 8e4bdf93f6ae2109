package main

import "time"

const codeSource = 0x28

// appendTopicFields completes a terminus that has only its address: a source as a durable subscription, a target as a topic.
func appendTopicFields(l *list, code byte) {
	symbol := func(name string) { l.raw(append([]byte{0xa3, byte(len(name))}, name...)) }
	capabilitiesField := uint32(6)
	if code == codeSource {
		l.uint(2) // durable: unsettled-state
		symbol("never")
		capabilitiesField = 10
	}
	for l.n < capabilitiesField {
		l.null()
	}
	symbol("topic")
}

// unsubscribe closes the link of a connection, which deletes its durable subscription. A subscription that remained would
// slow down the next run. The connection's reader stops at the peer's answer, or at the deadline.
func unsubscribe(c *conn) {
	var l list
	l.uint(0)
	l.boolean(true)
	c.SetReadDeadline(time.Now().Add(*deadline))
	check(c.write(frame(0, described(codeDetach, &l), nil)))
}
