package server

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/management/client"
)

const (
	trialName = "trial"      // of the listener or connector
	trialPeer = "trial-peer" // the container id of its peer
)

// A socketTrial is the scripted peer of one listener or connector, which observes what its attributes do.
type socketTrial struct {
	t                *testing.T
	entityType, role string
	http             bool
	attrs            map[string]any
	certDir          string // of tlsFiles

	r       *testServer
	agent   *client.Agent
	peer    *peer    // what a connector or an authentication service connects to
	desired amqp.Raw // the capabilities in the trial's open
	nc      net.Conn
	begun   *amqp.Begin // the router's
	channel uint16      // on which the router sends in that session
}

// dial connects to the listener, through a WebSocket if it serves HTTP.
func (x *socketTrial) dial() (net.Conn, error) {
	if !x.http {
		return x.r.dialTo(trialName), nil
	}
	nc, err := x.r.dialWebsocket(browser(x.t, nil), trialName, "ws")
	if err == nil {
		err = nc.SetDeadline(time.Now().Add(testTimeout / 2)) // before that of the WebSocket's context
	}
	return nc, err
}

// accept takes the connection that the router opens.
func (x *socketTrial) accept() net.Conn {
	must(0, x.peer.ln.(*net.TCPListener).SetDeadline(time.Now().Add(testTimeout)))(x.t)
	nc := must(x.peer.ln.Accept())(x.t)
	x.t.Cleanup(func() { nc.Close() })
	must(0, nc.SetDeadline(time.Now().Add(testTimeout)))(x.t)
	return nc
}

// sendOpen connects and sends an open. It returns the router's open only for a connector, which sends it first.
func (x *socketTrial) sendOpen() (theirs *amqp.Open, err error) {
	ours := &amqp.Open{
		ContainerID: trialPeer, DesiredCapabilities: x.desired, Hostname: amqp.Some("acme"),
		Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("qd.annotations-version"), Value: int32(1)}}),
	}
	if x.entityType == "connector" {
		x.nc, theirs = x.peer.accept(ours)
		return theirs, nil
	}
	if x.nc, err = x.dial(); err != nil {
		return nil, err
	}
	if _, err = x.nc.Write(amqp.AppendFrame([]byte(string(amqp.HeaderAMQP[:])), amqp.FrameAMQP, 0, ours)); err != nil {
		return nil, err
	}
	_, err = io.ReadFull(x.nc, make([]byte, len(amqp.HeaderAMQP)))
	return nil, err
}

// open exchanges opens and returns the router's.
func (x *socketTrial) open() *amqp.Open {
	theirs := must(x.sendOpen())(x.t)
	if theirs == nil {
		theirs, _ = awaitFrame(x, func(*amqp.Open, uint16) bool { return true })
	}
	return theirs
}

// awaitFrame skips frames up to one that matches, and returns it with its payload.
func awaitFrame[P amqp.Performative](x *socketTrial, match func(p P, channel uint16) bool) (P, []byte) {
	x.t.Helper()
	for {
		f, err := rawpeer.ReadFrame(x.nc)
		if err != nil {
			x.t.Fatalf("waiting for a %T: %v", *new(P), err)
		}
		if wanted, ok := f.Body.(P); ok && match(wanted, f.Channel) {
			return wanted, f.Payload
		}
	}
}

// refused reports whether the connection ends before a session has begun.
func (x *socketTrial) refused() bool {
	_, err := x.sendOpen()
	if err == nil {
		_, err = x.nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Begin{}))
	}
	for err == nil {
		var f rawpeer.Frame
		f, err = rawpeer.ReadFrame(x.nc)
		switch p := f.Body.(type) {
		case *amqp.Close:
			return true
		case *amqp.Begin:
			if p.RemoteChannel.Set {
				return false
			}
		}
	}
	return !isTimeout(err)
}

// announces reports whether the router's open has a property.
func (x *socketTrial) announces(key string) bool {
	_, ok := must(x.open().Properties.Value())(x.t).(amqp.Map).Get(key)
	return ok
}

// begin begins a session, unless there is one, and returns the router's begin.
func (x *socketTrial) begin() *amqp.Begin {
	if x.begun == nil {
		x.open()
		x.peer.send(x.nc, amqp.FrameAMQP, &amqp.Begin{IncomingWindow: 99, OutgoingWindow: 99})
		x.begun, _ = awaitFrame(x, func(b *amqp.Begin, channel uint16) bool {
			x.channel = channel
			return b.RemoteChannel.Set
		})
	}
	return x.begun
}

// attachSender attaches a sender with handle 0, an anonymous one if address is "", and returns its credit.
func (x *socketTrial) attachSender(address string) uint32 {
	x.begin()
	a := &amqp.Attach{Name: "sender", Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0)}
	if address != "" {
		a.Target.Address = amqp.Some(address)
	}
	if x.role == "inter-router" {
		data := amqp.AppendValue(nil, amqp.Symbol("qd.router-data"))
		a.Source.Capabilities, a.Target.Capabilities = data, data
	}
	x.peer.send(x.nc, amqp.FrameAMQP, a)
	flow, _ := awaitFrame(x, func(f *amqp.Flow, channel uint16) bool { return channel == x.channel && f.LinkCredit.V > 0 })
	return flow.LinkCredit.V
}

// attachReceiver attaches a receiver for the address q with handle 1, and gives it credit.
func (x *socketTrial) attachReceiver() {
	x.begin()
	x.peer.send(x.nc, amqp.FrameAMQP, &amqp.Attach{
		Name: "receiver", Handle: 1, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("q")}, Target: &amqp.Target{},
	})
	awaitFrame(x, func(a *amqp.Attach, _ uint16) bool { return a.Name == "receiver" })
	x.peer.send(x.nc, amqp.FrameAMQP, &amqp.Flow{
		IncomingWindow: 99, OutgoingWindow: 99, Handle: amqp.Some[uint32](1), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](9),
	})
}

// send sends a message to q on the sender.
func (x *socketTrial) send() {
	m := amqp.Message{Properties: &amqp.Properties{To: amqp.Some("q"), Subject: amqp.Some("trial")}, Body: "x"}
	x.sendPart(m.Append(nil), false)
}

// sendPart sends one frame of the sender's first message.
func (x *socketTrial) sendPart(payload []byte, more bool) {
	frame := append(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Transfer{
		DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{1}, MessageFormat: amqp.Some[uint32](0), More: more,
	}), payload...)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)))
	must(x.nc.Write(frame))(x.t)
}

// echo passes a message through the router and returns it as it arrives.
func (x *socketTrial) echo() string {
	x.attachReceiver()
	x.attachSender("q")
	x.send()
	_, payload := awaitFrame(x, func(*amqp.Transfer, uint16) bool { return true })
	return string(payload)
}

func (x *socketTrial) startSASL() net.Conn {
	nc := must(x.dial())(x.t)
	must(nc.Write(amqp.HeaderSASL[:]))(x.t)
	return nc
}

func (x *socketTrial) offeredMechanisms() string {
	nc := x.startSASL()
	must(io.ReadFull(nc, make([]byte, len(amqp.HeaderSASL))))(x.t)
	return fmt.Sprint(readSASL(x.t, nc).(*amqp.SASLMechanisms).Mechanisms)
}

// status returns the HTTP status of a page, or 0 if the listener does not answer in HTTP.
func (x *socketTrial) status(path string) int {
	status, _, _ := x.r.get(browser(x.t, nil), trialName, "http", path)
	return status
}

// saslInit offers PLAIN and ANONYMOUS to the connector and returns its choice.
func (x *socketTrial) saslInit() *amqp.SASLInit {
	nc := x.accept()
	x.peer.header(nc, amqp.HeaderSASL)
	x.peer.send(nc, amqp.FrameSASL, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"PLAIN", "ANONYMOUS"}})
	return readSASL(x.t, nc).(*amqp.SASLInit)
}

func (x *socketTrial) logsInAsAlice() bool {
	return strings.HasSuffix(string(x.saslInit().InitialResponse.V), "\x00alice\x00secret")
}

// acceptsCertificateOfOtherHost shows the certificate of localhost to a connector whose host is 127.0.0.1.
func (x *socketTrial) acceptsCertificateOfOtherHost() bool {
	pair := must(tls.LoadX509KeyPair(x.certDir+"/server.pem", x.certDir+"/server.key"))(x.t)
	return tls.Server(x.accept(), &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake() == nil
}

func (x *socketTrial) connectorStatus(attr string) string {
	return must(x.agent.Read(x.t.Context(), client.Selector{Name: trialName}))(x.t).(client.Map).Text(attr)
}
