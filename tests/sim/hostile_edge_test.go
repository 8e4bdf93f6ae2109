package sim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestHostileEdge runs a restricted edge router that hosts the names from which it may only receive, beside its largest names and costliest
// templates. A scripted peer with the same rights states other identities and reply addresses. The network's clients notice nothing (QUEUE 2.10),
// and the edge router learns no other name (QUEUE 2.16).
func TestHostileEdge(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 8, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 30*time.Millisecond), func(s *Simulation) {
			const rounds = 8
			w := &hostileEdge{t: s, random: random}
			s.Network.Overhear("E", func(segment []byte) {
				if bytes.Contains(segment, []byte("payroll")) {
					s.Errorf("the edge router has received a name that it may not use: %q", segment)
				}
			})
			w.start(rounds)
			subscriber := Pick(random, w.hub, w.home).Connect(s).Receiver("commands", DurableSubscriber("d"))
			for round := range rounds {
				Pick(random, w.inject, w.spendQuota, w.redirectReplies, w.restart)()
				time.Sleep(UpTo(random, 5*time.Second))
				at, body := Pick(random, w.hub, w.home), fmt.Sprint(round)
				at.Publish("commands", body)
				at.Publish("jobs", body)
				at.ExpectQueued("jobs", body)
				Dial(s, w.tenant).Session().Sender(Named, "q."+body).Put(Text(body))
			}
			subscriber.ExpectOnly(Numbers(0, rounds)...)
		})
	})
}

// A hostileEdge is one run of TestHostileEdge.
type hostileEdge struct {
	t                      *Simulation
	random                 *rand.Rand
	hub, home, site        *Router
	uplink, direct, tenant int // ports
}

func (w *hostileEdge) start(quota int) {
	template := func(prefix string) string { return Section("queueTemplate", Attributes{"prefix": prefix}) }
	names := QueueSection("jobs") + Section("topic", Attributes{"name": "commands"})
	w.hub, _ = RestrictingHub(w.t)
	w.home = Interior(w.t, "A", Section("broker", Attributes{"maxQueuesPerTenant": quota}), names, QueueSection("payroll"), template("site/up"), template(victimTenant+"/q")).Join(w.hub)
	w.site = Edge(w.t, "E", names, QueueSection(largestName("site/own")))
	w.uplink = w.hub.Group("hostile", "edge", `"sources": "site/*, jobs, commands, _$qd.*, E", "targets": "site/*, _$qd.*", "managementScope": "none"`)
	w.direct, w.tenant = w.site.Listen(Attributes{"role": "broker"}), w.home.Listen(Attributes{"multiTenant": true, "policyVhost": victimTenant})
	w.site.ConnectTo(w.uplink)
	Start(w.hub, w.home, w.site)
	for i := range 3 { // the last exceeds the limit
		w.site.Agent(w.t).MustCreate("queueTemplate", fmt.Sprint(i), Attributes{"prefix": fmt.Sprint("site/x.", strings.Repeat("#.a.", 62), i)})
	}
	w.hub.AwaitOnline(w.home, w.site)
}

func (w *hostileEdge) inject() {
	for _, name := range []string{"jobs", "commands"} {
		Dial(w.t, w.direct).Session().Sender(Named, name).Put(Text("forged"))
	}
	w.site.Connect(w.t).RequestReceiver(largestName("site/x"))
}

func (w *hostileEdge) spendQuota() {
	to := queuelink.Address{Host: queuelink.NewHost("A", "broker"), Queue: largestName(fmt.Sprint("site/up.", w.random.Uint32()))}
	DialAs(w.t, w.uplink, "F").Session().Sender(Named, to.String(), func(a *amqp.Attach) {
		a.Properties = queuelink.UserProperties(queuelink.User("joe", victimTenant+"/", ""))
	}).Put(Text("m"))
}

func (w *hostileEdge) redirectReplies() {
	lookups := DialAs(w.t, w.uplink, "F").Session().Sender(Named, "_$qd.addr_lookup")
	for _, to := range []string{"jobs", "commands"} {
		lookups.Send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(to), CorrelationID: "forged"}, Body: amqp.List{largestName("site/x"), true},
			ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(1)}, {Key: "opcode", Value: uint32(1)}}}).Outcome()
	}
}

func (w *hostileEdge) restart() {
	KillAndWait(w.site)
	w.hub.ExpectQueued("jobs")
	Start(w.site)
}
