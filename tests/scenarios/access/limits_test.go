package access

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

const limitsText = "4096 bytes and 128 words"

var tooLongNames = []string{"q." + strings.Repeat("a", address.MaxBytes), "q" + strings.Repeat(".a", address.MaxWords)}

// tenantBeside starts a broker's router and a neighbour, and returns the latter's port for the tenant acme.
func tenantBeside(t *Simulation, sections ...string) (port int) {
	home := Interior(t, "A", append(sections, Section("queueTemplate", Attributes{"prefix": "acme/q"}))...)
	near := Interior(t, "B").Join(home)
	port = near.Listen(Attributes{"multiTenant": true, "policyVhost": "acme", "maxFrameSize": 1 << 16})
	Start(home, near)
	near.AwaitOnline(home)
	return port
}

func tenantAgent(t *Simulation, port int) *Agent {
	return Dial(t, port).Session().AgentAt("_local/$management")
}

// RT E40a.
func TestLongNameIsRefusedWithTheLimit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		port := tenantBeside(t)
		s, agent := Dial(t, port).Session(), tenantAgent(t, port)
		expectRejected := func(d *Delivery) { t.ExpectError(d.ExpectOutcome(amqp.CodeRejected).Err, limitsText) }
		for _, name := range append(tooLongNames, "plain"+tooLongNames[0]) {
			s.ExpectRefused(name, limitsText)
			s.Sender(Named, name).ExpectRefusalWith(amqp.ErrCondInvalidField, limitsText)
			expectRejected(s.Sender(Anonymous, name).Send(Text("m")))
			request := Text("m")
			request.Properties.ReplyTo = amqp.Some(name)
			expectRejected(agent.Requests.Send(request))
			_, err := agent.Create("queue", "acme/"+name, nil)
			t.ExpectError(err, limitsText)
			_, err = agent.Create("router.config.address", "a", Attributes{"prefix": "acme/" + name})
			t.ExpectError(err, limitsText)
		}
		_, err := agent.Call("READ", "queue", strings.Repeat("a.", 1<<16), nil)
		t.ExpectError(err, limitsText)
		s.Sender(Named, tooLongNames[0][:address.MaxBytes-len("acme/")]).Put(Text("the longest"))
	})
}

func TestExistingQueueWithALongNameStaysUsable(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", StoreSection(t), QueueSection(tooLongNames[0]), QueueSection(tooLongNames[1]))
		near := Edge(t, "E").Join(home)
		Start(home, near)
		near.AwaitOnline(home)
		for _, name := range tooLongNames {
			near.Publish(name, "m")
			near.ExpectQueued(name, "m")
			near.Agent(t).Must("PURGE", "queue", name, nil)
		}
	})
}

// QUEUE 3.7.
func TestLinkThatCannotCarryItsUserIsRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s := Dial(t, tenantBeside(t, Section("broker", Attributes{"maxQueuesPerTenant": 1}))).Session()
		s.Sender(Named, "q.first").Put(Text("m"))
		for size := 15_900; size < 16_380; size += 16 {
			s.Receiver(fmt.Sprint("q.", size), WithSelector("a='"+strings.Repeat("a", size)+"'")).ExpectRefusal()
		}
	})
}

func TestPatternsOfATenantAreLimited(t *testing.T) {
	t.Parallel()
	for kind, more := range map[string]Attributes{"router.config.address": {}, "router.connection.linkRoute": {"direction": "in"}} {
		Simulated(t, kind, func(t *Simulation) {
			port := tenantBeside(t)
			first, second := tenantAgent(t, port), tenantAgent(t, port)
			costly := func(name string) Attributes {
				more["pattern"] = "acme/" + strings.Repeat("#.a.", 60) + name
				return more
			}
			first.MustCreate(kind, "a", costly("a"))
			first.MustCreate(kind, "b", costly("b"))
			_, err := second.Create(kind, "c", costly("c"))
			t.ExpectError(err, "at most 32768")
			first.Must("DELETE", kind, "a", nil)
			second.MustCreate(kind, "c", costly("c"))
		})
	}
}

func TestUpdateCountsAsATenantsCreate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		port := tenantBeside(t)
		s, agent := Dial(t, port).Session(), tenantAgent(t, port)
		for i := range 1000 {
			s.Sender(Named, fmt.Sprint("q.", i))
		}
		agent.ChangeQueue("acme/q.0", "waypoint", true)
		s.Sender(Named, "q.more")
		_, err := agent.Update("queue", "acme/q.1", Attributes{"waypoint": 1.0})
		t.ExpectError(err, "at most 1000")
		agent.ChangeQueue("acme/q.1", "maxCount", int64(5))
	})
}

func TestTenantLeavesTheFilesSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		agent := tenantAgent(t, tenantBeside(t, Section("topic", Attributes{"name": "acme/t"}), Section("subscription", Attributes{"name": "acme/t::audit"})))
		for kind, name := range map[string]string{"subscription": "acme/t::audit", "queue": "acme/t::audit", "topic": "acme/t"} {
			_, err := agent.Call("DELETE", kind, name, nil)
			t.ExpectError(err, "operator")
		}
		agent.MustCreate("subscription", "acme/t::own", nil)
		agent.Must("DELETE", "subscription", "acme/t::own", nil)
	})
}

func TestForwardedBytesAreLimited(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		agent := tenantAgent(t, tenantBeside(t, QueueSection("acme/far")))
		t.Network.Block(simnet.Between("A", "B"))
		read := amqp.Map{{Key: "operation", Value: "READ"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: "acme/far"}}
		body := amqp.Map{{Key: "x", Value: make([]byte, 4<<20)}}
		agent.Requests.Send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some("nowhere")}, ApplicationProperties: read, Body: body})
		_, err := agent.Request(read, body)
		t.ExpectError(err, "7340032")
	})
}
