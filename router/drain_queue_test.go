package router

import (
	"testing"

	"qdrouter/amqp"
)

// A Dispatch router passes on the end of a pause but not revoked credit, so a relay must not end a pause because it lost its path.
func TestRelayWithoutBrokerLinkStaysPaused(t *testing.T) {
	in := &inLink{link: link{amqp: &amqp.Link{Draining: true}, queueEnd: &queueEnd{relay: true}}}
	if credit := in.applyProducerPause(0); credit != 0 || !in.amqp.Draining {
		t.Errorf("credit %d, drain flag %t; want 0 and true", credit, in.amqp.Draining)
	}
}
