package router

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/frametext"
)

func symbols(s ...string) (list []amqp.Symbol) {
	for _, x := range s {
		list = append(list, amqp.Symbol(x))
	}
	return list
}

// TestTraceMasksPasswords: any management client can read the log, and the frame trace contains complete management requests.
func TestTraceMasksPasswords(t *testing.T) {
	long := strings.Repeat("secret", 60)
	for _, secret := range []any{"secret", amqp.Symbol("secret"), []byte("secret"), long, []byte(long)} {
		body := amqp.AppendValue(nil, amqp.Map{{Key: "saslPassword", Value: secret}, {Key: "password", Value: secret}, {Key: "port", Value: "amqp"}})
		got := string(frametext.MaskPasswords(body))
		if strings.Contains(got, "secret") || strings.Count(got, "*******") != 2 || !strings.HasSuffix(got, "port\xa1\x04amqp") {
			t.Errorf("%q is shown as %q", body, got)
		}
		for n := range body {
			if got := frametext.MaskPasswords(body[:n]); strings.Contains(string(got), "sec") {
				t.Fatalf("%q is shown as %q", body[:n], got)
			}
		}
	}
	for _, attrs := range []amqp.Map{
		{{Key: "saslPassword", Value: amqp.List{"hunter2"}}},
		{{Key: "saslPassword", Value: amqp.Map{{Key: "value", Value: "hunter2"}}}},
		{{Key: "password", Value: amqp.Described{Descriptor: uint64(1), Value: "hunter2"}}},
		{{Key: amqp.Symbol("saslPasword"), Value: "hunter2"}},
		{{Key: "SASL_PASSWD", Value: "hunter2"}},
		{{Key: "name", Value: "bypass"}, {Key: "saslPassword", Value: "hunter2"}},
		{{Key: "name", Value: "curl"}, {Key: "pwd", Value: "hunter2"}},
		{{Key: "endpoint", Value: "user:a hunter2@host"}},
	} {
		body := amqp.AppendValue(nil, attrs)
		for n := range len(body) + 1 {
			if got := frametext.MaskPasswords(body[:n]); strings.Contains(string(got), "hun") {
				t.Errorf("%q is shown as %q", body[:n], got)
			}
		}
	}
	for _, plain := range []string{"", "a password", "password\xa1", "password\xb1\x00\x00", "password\xa1\x00", "password@"} {
		if got := string(frametext.MaskPasswords([]byte(plain))); got != plain {
			t.Errorf("%q is shown as %q", plain, got)
		}
	}
}

// TestTraceOfConnection: while tracing is enabled, the frames of both directions are logged in order (CFG G6, G12).
func TestTraceOfConnection(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	if lines := g.log.take("PROTOCOL"); lines != nil {
		t.Errorf("frames were logged before tracing was enabled: %q", lines)
	}
	if err := g.r.SetTrace(a.c.Number(), true); err != nil {
		t.Fatal(err)
	}
	if g.r.SetTrace(99, true) != ErrNotFound {
		t.Error("SetTrace on an unknown connection did not return ErrNotFound")
	}
	s := a.sender("")
	s.transfer(&amqp.OutDelivery{Tag: 1}, addressed("nobody", "x\x01"))
	g.run()
	lines := g.log.take("PROTOCOL")
	wants := []string{
		`[C1]:FRAME: 0 <- @attach(18) [name="l0", `,
		`[C1]:FRAME: 0 -> @attach(18) [name="l0", `,
		`[C1]:FRAME: 0 -> @flow(19) [`,
		`[C1]:FRAME: 0 <- @transfer(20) [handle=0x0, delivery-id=0x0, delivery-tag=b"\x00\x00\x00\x00\x00\x00\x00\x01", message-format=0x0, settled=false] (23) "\x00Ss`,
		`[C1]:FRAME: 0 -> @disposition(21) [role=true, first=0x0, settled=true, state=@released(38) []]`,
		`[C1]:FRAME: 0 -> @flow(19) [`,
	}
	for i, want := range wants {
		if i >= len(lines) || !strings.HasPrefix(lines[i], want) {
			t.Fatalf("line %d: want %s in\n%s", i, want, strings.Join(lines, "\n"))
		}
	}
	if len(lines) != len(wants) {
		t.Errorf("unexpected further lines:\n%s", strings.Join(lines[len(wants):], "\n"))
	}
	s.transfer(&amqp.OutDelivery{Tag: 3}, addressed("nobody", "saslPassword\xa1\x06secret"))
	g.run()
	if text := strings.Join(g.log.take("PROTOCOL"), "\n"); !strings.Contains(text, "saslPassword") || strings.Contains(text, "secret") {
		t.Errorf("a password in the trace:\n%s", text)
	}
	g.r.SetTrace(a.c.Number(), false)
	s.transfer(&amqp.OutDelivery{Tag: 2}, addressed("nobody", "x"))
	g.run()
	if lines := g.log.take("PROTOCOL"); lines != nil {
		t.Errorf("frames were logged after tracing was disabled: %q", lines)
	}
	g.r.SetProtocolTrace(true)
	b := g.peer(nil)
	if lines := g.log.take("PROTOCOL"); len(lines) == 0 || !strings.HasPrefix(lines[0], `[C2]:FRAME: 0 <- @open(16) [container-id="peer"`) {
		t.Errorf("a new connection is not traced: %q", lines)
	}
	r := b.receiver("q", 1)
	s2 := a.sender("q")
	s2.send("body")
	g.run()
	wantBodies(t, r, "body")
	if text := strings.Join(g.log.take("PROTOCOL"), "\n"); !strings.Contains(text, `[C2]:FRAME: 0 -> @transfer(20) [`) || !strings.Contains(text, `(9) "\x00Su\xa0\x04body"`) {
		t.Errorf("the copy is not traced:\n%s", text)
	}
}

// TestMessageLog: received and sent messages are logged with the selected fields in a fixed order. Bodies are never logged (CFG
// G13).
func TestMessageLog(t *testing.T) {
	m := (&amqp.Properties{
		MessageID: "id1", UserID: []byte("u1"), To: amqp.Some("a"), Subject: amqp.Some("s"), ReplyTo: amqp.Some("r"),
		CorrelationID: uint64(7), ContentType: "text/plain", ContentEncoding: "gzip",
		AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(12)), CreationTime: amqp.Some(amqp.Timestamp(1487772623883)),
		GroupID: amqp.Some("g"), GroupSequence: amqp.Some(uint32(3)), ReplyToGroupID: amqp.Some("rg"),
	}).Append(nil)
	m = append(m, 0, 0x53, amqp.CodeApplicationProperties)
	m = amqp.AppendValue(m, amqp.Map{{Key: "k", Value: "v"}, {Key: "n", Value: int32(5)}, {Key: "b", Value: true}})
	m = append(m, plain("secret")...)
	zone := time.Local
	time.Local = time.FixedZone("", 3600)
	defer func() { time.Local = zone }()
	uuid := (&amqp.Properties{MessageID: amqp.UUID{0: 0x12, 15: 0xff}}).Append(nil)
	uuid = append(uuid, plain("secret")...)

	tests := []struct {
		components string
		message    []byte
		want       string
	}{
		{"all", m, `Message{message-id="id1", user-id=b"u1", to="a", subject="s", reply-to="r", correlation-id=7, content-type=:"text/plain", ` +
			`content-encoding=:"gzip", absolute-expiry-time="1970-01-01 01:00:00.012 +0100", creation-time="2017-02-22 15:10:23.883 +0100", group-id="g", group-sequence=3, reply-to-group-id="rg", app-properties={"k"="v", "n"=5, "b"=T}}`},
		{"app-properties,to", m, `Message{to="a", app-properties={"k"="v", "n"=5, "b"=T}}`},
		{"message-id", uuid, `Message{message-id=12000000-0000-0000-0000-0000000000ff}`},
		{"all", plain("secret"), `Message{}`},
		{"message-id", append(uuid[:len(uuid)-len(plain("secret")):len(uuid)-len(plain("secret"))], bigMessage(300_000)...), // forwarded while it arrives
			`Message{message-id=12000000-0000-0000-0000-0000000000ff}`},
	}
	for _, tt := range tests {
		g := newRig(t, nil)
		logged := func(o *ConnOptions, _ *amqp.ConnConfig) { o.MessageLog = tt.components }
		a, b := g.peer(logged), g.peer(logged)
		b.receiver("q", 10)
		s := a.sender("q")
		g.log.take("")
		s.transfer(&amqp.OutDelivery{}, tt.message)
		g.run()
		want := []string{
			"[C1]: Received " + tt.want + " on link 'l0' ( -> q)",
			"[C2]: Sent " + tt.want + " on link 'l0' (q -> )",
		}
		if got := g.log.take("MESSAGE"); !slices.Equal(got, want) {
			t.Errorf("%s: got\n%q, want\n%q", tt.components, got, want)
		}
	}
	g := newRig(t, nil)
	a := g.peer(nil)
	a.receiver("q", 10)
	a.sender("q").send("x")
	g.run()
	if got := g.log.take("MESSAGE"); got != nil {
		t.Errorf("messages were logged although message logging is off: %q", got)
	}
}

func TestTraceStateKeepsWholeEntries(t *testing.T) {
	entry := "k=" + strings.Repeat("v", 200)
	for state, want := range map[string]string{
		entry + "," + entry + "," + entry: entry + "," + entry,
		entry:                             entry,
		entry + entry + entry:             "",
	} {
		if got := string(truncateTraceState([]byte(state))); got != want {
			t.Errorf("%d bytes of tracestate were truncated to %d, want %d", len(state), len(got), len(want))
		}
	}
}
