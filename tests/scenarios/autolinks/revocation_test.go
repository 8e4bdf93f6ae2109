package autolinks

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
)

// TestReturnAwaitsTheRevocation measures when RabbitMQ gets an outcome that follows a revocation of credit (QUEUE 12.5).
func TestReturnAwaitsTheRevocation(t *testing.T) {
	t.Parallel()
	const hop = 100 * time.Millisecond // between router and broker
	silent := standin.Settings{IgnoresEcho: true}
	for name, c := range map[string]struct {
		broker   standin.Settings
		drain    bool
		repeated bool // an earlier revocation has just been confirmed
		then     func(*network, *Receiver)
		want     time.Duration
	}{
		"confirmed":                   {want: 3 * hop},
		"answer to its drain":         {drain: true, want: 3 * hop},
		"answer to an earlier drain":  {broker: standin.Settings{StaleEchoes: 1}, want: 5 * hop},
		"unconfirmed":                 {broker: silent, want: time.Second + hop},
		"unconfirmed the second time": {broker: silent, repeated: true, want: time.Second + hop},
		"new credit":                  {broker: silent, then: func(_ *network, l *Receiver) { l.Grant(1) }, want: hop},
		"autolink deleted":            {broker: silent, then: func(n *network, _ *Receiver) { n.far.Agent(n).Must("DELETE", "router.config.autoLink", "X.in", nil) }, want: hop},
	} {
		forWays(t, name, ways[:1], func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
			n.far.LinkTo(b, jobs, nil)
			n.start()
			b.Put(jobs, Number(0))
			l := n.receiver()
			l.Grant(10)
			rest()
			defer n.Network.Delay(simnet.Between("A", "X"), hop)()
			defer n.Network.Limit(simnet.Between("A", "X"), 1<<30)() // so that several frames can be in flight
			revokeAndFail := func() {
				d := l.Expect("0")[0]
				l.Conn.Do(func() { l.WriteFlow(0, c.drain) })
				FailDelivery(d)
				time.Sleep(hop / 10)
			}
			if c.repeated {
				revokeAndFail()
				time.Sleep(3 * hop)
				l.Grant(10)
				time.Sleep(3 * hop)
			}
			b.Set(jobs, c.broker)
			before, start := b.Stats(jobs).Failures, time.Now()
			revokeAndFail()
			if c.then != nil {
				c.then(n, l)
			}
			for b.Stats(jobs).Failures == before && time.Since(start) < time.Minute {
				time.Sleep(hop / 10)
			}
			n.expect("the time until the outcome", time.Since(start).Truncate(hop), c.want)
		})
	}
}
