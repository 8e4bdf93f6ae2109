package router

import (
	"testing"

	"qdrouter/amqp"
)

// RT F57. The rig's peers begin their sessions as Proton does.
func TestEarlyOutcomeGoesOnlyToPeersThatTakeIt(t *testing.T) {
	for name, c := range map[string]struct {
		product    string
		channelMax uint16
		early      bool
	}{
		"unknown library":     {"", 65535, false},
		"another channel-max": {"", 100, false},
		"Proton":              {"", 32767, true},
		"Qpid JMS":            {"QpidJMS", 100, true},
		"a broker":            {"apache-activemq-artemis", 65535, true},
		"a router":            {productName, 100, true},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, nil)
			r := g.peer(nil).receiver("q", 10)
			s := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) {
				cfg.ChannelMax = c.channelMax
				cfg.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: c.product}})
			}).sender("q")
			m, x := bigMessage(400000), s.start(&amqp.OutDelivery{})
			x.more(m[:200000])
			g.run()
			r.sendDisposition(0, 0, stateRejected, true)
			var want []string
			if c.early {
				want = []string{`rejected app:bad "no good"`}
			}
			wantDispositions(t, []*sent{x.sent}, want...)
			x.last(m[200000:])
			g.run()
			wantDispositions(t, []*sent{x.sent}, append(want, `rejected app:bad "no good" settled`)...)
		})
	}
}
