package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/router"
)

func brokerListener(attrs ...string) string {
	return section("listener", append([]string{"name: b", "host: 127.0.0.1", "port: 0", "role: broker"}, attrs...)...)
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func (r *testServer) brokerSession(t *testing.T, o *goamqp.ConnOptions) (context.Context, *goamqp.Conn, *goamqp.Session) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	c := must(r.client("b", o))(t)
	return ctx, c, must(c.NewSession(ctx, nil))(t)
}

func (r *testServer) connectionOf(container string) (router.ConnectionInfo, bool) {
	for _, c := range r.router.Connections() {
		if c.Container == container {
			return c, true
		}
	}
	return router.ConnectionInfo{}, false
}

func TestBrokerListenerTakesLargeFramesByDefault(t *testing.T) {
	nc := start(t, section("queue", "name: q")+brokerListener()).dialTo("b")
	open(t, nc)
	if o := readFrame(t, nc).(*amqp.Open); o.MaxFrameSize.V != 65536 {
		t.Errorf("max-frame-size %d, want 65536", o.MaxFrameSize.V)
	}
}

func TestBrokerListenerAppliesItsSettings(t *testing.T) {
	t.Parallel()
	r := start(t, section("queue", "name: q")+brokerListener("idleTimeoutSeconds: 1", "maxFrameSize: 1024", "maxSessions: 2",
		"maxSessionFrames: 7", "linkCapacity: 5", "failoverUrls: other:1234", "openProperties: {\n\"site\": \"x\"\n}"))
	nc := r.dialTo("b")
	open(t, nc)
	b := amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Begin{IncomingWindow: 9, OutgoingWindow: 9})
	must(nc.Write(amqp.AppendFrame(b, amqp.FrameAMQP, 0, &amqp.Attach{
		Name: "s", Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some[uint32](0),
	})))(t)
	o := readFrame(t, nc).(*amqp.Open)
	properties := must(o.Properties.Value())(t).(amqp.Map)
	site, _ := properties.Get(amqp.Symbol("site"))
	_, failover := properties.Get(amqp.Symbol("failover-server-list"))
	if o.MaxFrameSize.V != 1024 || o.ChannelMax.V != 1 || o.IdleTimeout.V != 500 || site != "x" || !failover {
		t.Errorf("open %+v with %v", o, properties)
	}
	if window := readFrame(t, nc).(*amqp.Begin).IncomingWindow; window != 7 {
		t.Errorf("session window %d", window)
	}
	readFrame(t, nc)
	if credit := readFrame(t, nc).(*amqp.Flow).LinkCredit.V; credit != 5 {
		t.Errorf("credit %d", credit)
	}
	if c, ok := readFrame(t, nc).(*amqp.Close); !ok || c.Error == nil || !strings.Contains(c.Error.Description, "idle") {
		t.Errorf("a silent client got %+v", c)
	}
	eventually(t, "the silent client to be gone", func() bool { _, listed := r.connectionOf("test"); return !listed })
}

func TestBrokerListenerTakesLargeFramesAndSettlesSecond(t *testing.T) {
	t.Parallel()
	for _, size := range []int{512, 1 << 20} {
		r := start(t, section("queue", "name: q")+brokerListener(fmt.Sprint("maxFrameSize: ", size), "maxSessionFrames: 2"))
		ctx, _, s := r.brokerSession(t, &goamqp.ConnOptions{MaxFrameSize: 1 << 20})
		sender := must(s.NewSender(ctx, "q", &goamqp.SenderOptions{SettlementMode: goamqp.SenderSettleModeSettled.Ptr()}))(t)
		must(0, sender.Send(ctx, goamqp.NewMessage(make([]byte, 600_000)), nil))(t)
		receiver := must(s.NewReceiver(ctx, "q", &goamqp.ReceiverOptions{
			SettlementMode: goamqp.ReceiverSettleModeSecond.Ptr(), RequestedSenderSettleMode: goamqp.SenderSettleModeUnsettled.Ptr(),
		}))(t)
		m := must(receiver.Receive(ctx, nil))(t)
		must(0, receiver.AcceptMessage(ctx, m))(t)
		if q, _ := r.Broker("broker").Queue("q"); len(m.GetData()) != 600_000 || q.Count != 0 {
			t.Errorf("received %d bytes, depth %d", len(m.GetData()), q.Count)
		}
	}
}

func TestBrokerListenerWarnsOfSettingsThatCannotApply(t *testing.T) {
	for _, attr := range []string{"cost: 2", "stripAnnotations: no", "messageLoggingComponents: all", "healthz: yes", "metrics: yes", "websockets: yes"} {
		conf := section("queue", "name: q") + brokerListener(attr)
		name, _, _ := strings.Cut(attr, ":")
		warning := "attribute '" + name + "' has no effect on a listener of role broker"
		if remarks := must(Check(parse(t, conf)))(t); !strings.Contains(fmt.Sprint(remarks), warning) {
			t.Errorf("%s: warnings %v", attr, remarks)
		}
		start(t, conf).awaitLog(warning)
	}
}

func TestBrokerListenerSeparatesTenants(t *testing.T) {
	r := start(t, section("queue", "name: acme/orders")+section("queue", "name: beta/orders")+brokerListener("multiTenant: yes"))
	ctx, _, s := r.brokerSession(t, &goamqp.ConnOptions{HostName: "acme"})
	if _, err := s.NewReceiver(ctx, "beta/orders", nil); err == nil {
		t.Error("a tenant has attached to another's queue")
	}
	anonymous := must(s.NewSender(ctx, "", nil))(t)
	sendTo := func(to string) error {
		return anonymous.Send(ctx, &goamqp.Message{Properties: &goamqp.MessageProperties{To: &to}, Value: "m"}, nil)
	}
	if sendTo("beta/orders") == nil {
		t.Error("a tenant has sent to another's queue")
	}
	must(0, sendTo("/orders"))(t)
	must(0, must(s.NewSender(ctx, "orders", nil))(t).Send(ctx, goamqp.NewMessage(nil), nil))(t)
	if q, _ := r.Broker("broker").Queue("acme/orders"); q.Enqueued != 2 {
		t.Errorf("the tenant's queue has %d messages, want 2", q.Enqueued)
	}
	replies := must(s.NewReceiver(ctx, "", &goamqp.ReceiverOptions{DynamicAddress: true}))(t)
	must(0, sendTo(replies.Address()))(t)
	must(replies.Receive(ctx, nil))(t)
	_, _, other := r.brokerSession(t, &goamqp.ConnOptions{HostName: "beta"})
	if _, err := other.NewReceiver(ctx, replies.Address(), nil); err == nil {
		t.Error("a tenant has attached to another's dynamic queue")
	}
}

func TestBrokerListenerClientsAreManaged(t *testing.T) {
	t.Parallel()
	r := start(t, section("queue", "name: q")+brokerListener())
	for _, how := range []string{"adminStatus", "reconnect", "reconnect with a reason"} {
		ctx, c, s := r.brokerSession(t, &goamqp.ConnOptions{ContainerID: how, HostName: "v"})
		must(0, must(s.NewSender(ctx, "q", &goamqp.SenderOptions{Name: "out"}))(t).Send(ctx, goamqp.NewMessage(nil), nil))(t)
		row, listed := r.connectionOf(how)
		if !listed || row.Role.String() != "broker" || row.LastDelivery == 0 || len(r.router.Connections(row.ID)) != 1 {
			t.Fatalf("connection %+v, listed %v", row, listed)
		}
		links := slices.DeleteFunc(r.router.Links(), func(l router.LinkInfo) bool { return l.ConnectionID != row.ID })
		if len(links) != 1 || links[0].Name != "out" || links[0].OwningAddr != "M0q" || links[0].Accepted != 1 || len(r.router.Links(links[0].ID)) != 1 {
			t.Fatalf("links %+v", links)
		}
		if how == "adminStatus" {
			must(0, r.router.KillConnection(row.ID, 0))(t)
		} else {
			_, reason, _ := strings.Cut(how, " with ")
			if x := must(r.router.AddReconnect(router.Reconnect{Name: how, Vhost: "v", PerSecond: 100, Reason: reason}, 0))(t); x.Connections != 1 {
				t.Fatalf("the reconnect covers %d connections", x.Connections)
			}
		}
		select {
		case <-c.Done():
		case <-ctx.Done():
			t.Fatalf("%s has not closed the connection", how)
		}
		eventually(t, "the connection to be gone", func() bool {
			_, listed := r.connectionOf(how)
			return !listed && !slices.ContainsFunc(r.router.Reconnects(), func(x router.Reconnect) bool { return x.Gone != 1 })
		})
	}
}

// SEC 1.11: the frames that a refused client has sent ahead do not reset its connection.
func TestRefusalOfABrokerListenerIsNotReset(t *testing.T) {
	r := start(t, section("queue", "name: q")+section("policy", "enableVhostPolicy: yes")+section("listener", "name: b", "host: 127.0.0.1", "port: 0", "role: broker"))
	nc, heartbeat := r.dialTo("b"), amqp.AppendFrame(nil, amqp.FrameAMQP, 0, nil)
	must(nc.Write(append(amqp.AppendFrame(amqp.HeaderAMQP[:], amqp.FrameAMQP, 0, &amqp.Open{ContainerID: "c"}), bytes.Repeat(heartbeat, 4000)...)))(t)
	if got, err := io.ReadAll(nc); err != nil || !bytes.Contains(got, []byte("disallowed by local policy")) {
		t.Errorf("read %q, %v", got, err)
	}
}
