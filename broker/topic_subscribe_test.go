package broker_test

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
)

// A router of 1.19 removes the link property that makes an attach a search or a subscription (QUEUE 7.2).
func TestDurableSourceWithoutPropertiesCreatesNothing(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{})
	if r.receiver(0, &amqp.Source{Address: brokerLinkTo("t.news"), Durable: amqp.Some[uint32](2)}).Source != nil {
		t.Fatal("the link was attached")
	}
	if e := want[*amqp.Detach](r.peer).Error; e.Condition != amqp.ErrCondNotImplemented {
		t.Errorf("the link was refused with %v, want %s", e, amqp.ErrCondNotImplemented)
	}
	if queues := b.Queues(); len(queues) > 0 {
		t.Errorf("the link has created %+v", queues)
	}
}
