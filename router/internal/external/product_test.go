package external

import (
	"testing"

	"qdrouter/amqp"
)

var artemis, rabbit, ours, other = products["apache-activemq-artemis"], products["RabbitMQ"], products["qdrouter-broker"], Product{}

func TestOnlyTestedProductsAreInspected(t *testing.T) {
	for _, c := range []struct {
		product, version any
		want             Inspection
	}{
		{"apache-activemq-artemis", "2.57.0", ByProbe},
		{"RabbitMQ", "4.2.5", ByManagement},
		{"RabbitMQ", "10.0", ByManagement},
		{"RabbitMQ", "3.10.8", Untested},
		{"RabbitMQ", nil, Untested},
		{"ActiveMQ", "6.3.3", ByPrefix},
		{"qdrouter-broker", nil, ByAnswer},
		{"another", "9", Untested},
		{int32(1), int32(4), Untested},
	} {
		open := amqp.Map{{Key: amqp.Symbol("product"), Value: c.product}, {Key: "version", Value: c.version}}
		if got := ProductOf(open).Inspection; got != c.want {
			t.Errorf("%v: inspection %d, want %d", open, got, c.want)
		}
	}
}
