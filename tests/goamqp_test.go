package tests

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// These match tests/clients/python/report.py and tests/clients/node/client.js.
const (
	messageCount = 20
	largeBody    = 10 << 20 // bytes
)

// silence is how long a test waits to confirm that something does not happen. If it is too short, a test may wrongly pass but never
// wrongly fail.
const silence = 300 * time.Millisecond

// goAMQP runs a scenario with go-amqp in this process. Numbers in its report are float64, as in a report decoded from JSON.
func goAMQP(t *testing.T, url, scenario string, args ...string) rig.Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	g := &goClient{t: t, ctx: ctx, url: url, address: args[0]}
	switch scenario {
	case "unsettled":
		return g.exchange(exchange{})
	case "presettled", "at-most-once":
		return g.exchange(exchange{presettle: true})
	case "rejected":
		return g.exchange(exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.RejectMessage(ctx, m, &amqp.Error{Condition: "test:refused", Description: "not today"})
		}})
	case "released":
		return g.exchange(exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.ReleaseMessage(ctx, m)
		}})
	case "modified":
		return g.exchange(exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.ModifyMessage(ctx, m, &amqp.ModifyMessageOptions{
				DeliveryFailed: true, UndeliverableHere: true, Annotations: amqp.Annotations{"why": "later"},
			})
		}})
	case "settled-for-receiver":
		return g.exchange(exchange{settledMode: true})
	case "at-least-once":
		return g.atLeastOnce()
	case "exactly-once":
		return g.refused(&amqp.ReceiverOptions{SettlementMode: amqp.ReceiverSettleModeSecond.Ptr()})
	case "large":
		return g.large()
	case "drain":
		return g.drain()
	case "request-response":
		return g.requestResponse()
	case "credit":
		return g.credit()
	case "ring":
		return g.ring(args[1])
	case "selector":
		return g.selector()
	}
	t.Fatalf("no scenario %q", scenario)
	return nil
}

// selector sends six messages of two colours to a receiver that selects one colour.
func (g *goClient) selector() rig.Report {
	session := g.session()
	sender, err := session.NewSender(g.ctx, g.address, nil)
	g.must(err)
	for i := range 6 {
		g.must(sender.Send(g.ctx, &amqp.Message{Value: int64(i), ApplicationProperties: map[string]any{"colour": []string{"red", "blue"}[i%2]}}, nil))
	}
	receiver, err := session.NewReceiver(g.ctx, g.address, &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{amqp.NewSelectorFilter("colour = 'blue'")}})
	g.must(err)
	received := []any{}
	for range 3 {
		m, err := receiver.Receive(g.ctx, nil)
		g.must(err)
		g.must(receiver.AcceptMessage(g.ctx, m))
		received = append(received, float64(m.Value.(int64)))
	}
	return rig.Report{"received": received}
}

// A goClient is one run of a scenario with go-amqp.
type goClient struct {
	t       *testing.T
	ctx     context.Context
	url     string
	address string
}

func (g *goClient) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// options enables TLS if the URL asks for it, with a client certificate unless the URL names a user.
func (g *goClient) options() *amqp.ConnOptions {
	g.t.Helper()
	if !strings.HasPrefix(g.url, "amqps:") {
		return nil
	}
	folder := os.Getenv("TLS_FILES")
	text, err := os.ReadFile(folder + "/ca.pem")
	g.must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	if strings.Contains(g.url, "@") {
		return &amqp.ConnOptions{TLSConfig: &tls.Config{RootCAs: roots}}
	}
	own, err := tls.LoadX509KeyPair(folder+"/client.pem", folder+"/client.key")
	g.must(err)
	return &amqp.ConnOptions{TLSConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}, SASLType: amqp.SASLTypeExternal("")}
}

// session opens a connection, which closes with the test, and a session on it.
func (g *goClient) session() *amqp.Session {
	g.t.Helper()
	conn, err := amqp.Dial(g.ctx, g.url, g.options())
	g.must(err)
	g.t.Cleanup(func() { conn.Close() })
	session, err := conn.NewSession(g.ctx, nil)
	g.must(err)
	return session
}

func (g *goClient) receiver(session *amqp.Session, address string, options *amqp.ReceiverOptions) *amqp.Receiver {
	g.t.Helper()
	receiver, err := session.NewReceiver(g.ctx, address, options)
	g.must(err)
	return receiver
}

func (g *goClient) sender(session *amqp.Session, address string) *amqp.Sender {
	g.t.Helper()
	sender, err := session.NewSender(g.ctx, address, nil)
	g.must(err)
	return sender
}

func textMessage(body string) *amqp.Message { return &amqp.Message{Value: body} }

// outcomeOf waits until the delivery is settled and returns its outcome and
// the outcome's name.
func (g *goClient) outcomeOf(receipt amqp.SendReceipt) (amqp.DeliveryState, string) {
	g.t.Helper()
	state, err := receipt.Wait(g.ctx)
	g.must(err)
	return state, outcomeName(state)
}

// outcomeName is the name of an outcome, such as accepted.
func outcomeName(state amqp.DeliveryState) string {
	return strings.ToLower(strings.TrimPrefix(fmt.Sprintf("%T", state), "*encoding.State"))
}

// refused attaches a receiver with a settle mode that the router does not grant, and reports the library's error.
func (g *goClient) refused(options *amqp.ReceiverOptions) rig.Report {
	_, err := g.session().NewReceiver(g.ctx, g.address, options)
	if err == nil {
		return rig.Report{"refused": "nothing"}
	}
	return rig.Report{"refused": strings.TrimPrefix(err.Error(), "amqp: ")}
}

// exchange describes how messages are sent and settled.
type exchange struct {
	messages    int           // 0: messageCount
	message     *amqp.Message // nil: a short text
	presettle   bool
	settledMode bool                                      // the receiver asks for settled deliveries
	answer      func(*amqp.Receiver, *amqp.Message) error // nil: accept
	look        func(rig.Report, *amqp.Message)           // sees each message received
}

// exchange sends messages to a receiver that settles each, and reports their outcomes.
func (g *goClient) exchange(x exchange) rig.Report {
	if x.messages == 0 {
		x.messages = messageCount
	}
	if x.message == nil {
		x.message = textMessage("hello")
	}
	if x.answer == nil {
		x.answer = func(r *amqp.Receiver, m *amqp.Message) error { return r.AcceptMessage(g.ctx, m) }
	}
	options := &amqp.ReceiverOptions{Credit: int32(x.messages)}
	if x.settledMode {
		options.RequestedSenderSettleMode = amqp.SenderSettleModeSettled.Ptr()
	}
	receiver := g.receiver(g.session(), g.address, options)
	sender := g.sender(g.session(), g.address)

	report := rig.Report{}
	settled := new(tally)
	settled.count = map[string]any{}
	var receipts []amqp.SendReceipt
	for range x.messages {
		if x.presettle {
			g.must(sender.Send(g.ctx, x.message, &amqp.SendOptions{Settled: true}))
			continue
		}
		receipt, err := sender.SendWithReceipt(g.ctx, x.message, nil)
		g.must(err)
		receipts = append(receipts, receipt)
	}
	presettled := 0
	for range x.messages {
		m, err := receiver.Receive(g.ctx, nil)
		g.must(err)
		if x.look != nil {
			x.look(report, m)
		}
		if x.presettle || x.settledMode {
			presettled++ // go-amqp does not expose this, and ignores settling a settled message
		}
		g.must(x.answer(receiver, m))
	}
	for _, receipt := range receipts {
		state, name := g.outcomeOf(receipt)
		settled.add(name)
		switch state := state.(type) {
		case *amqp.StateRejected:
			report["condition"], report["description"] = string(state.Error.Condition), state.Error.Description
		case *amqp.StateModified:
			report["failed"], report["undeliverable"] = state.DeliveryFailed, state.UndeliverableHere
			annotations := map[string]any{}
			for key, value := range state.MessageAnnotations {
				annotations[fmt.Sprint(key)] = value
			}
			report["annotations"] = annotations
		}
	}
	report["received"], report["presettled"], report["outcomes"] = float64(x.messages), float64(presettled), settled.count
	return report
}

func (g *goClient) large() rig.Report {
	body := make([]byte, largeBody)
	rand.Read(body)
	return g.exchange(exchange{messages: 1, message: amqp.NewMessage(body), look: func(report rig.Report, m *amqp.Message) {
		report["bytes"] = float64(len(m.GetData()))
		report["intact"] = bytes.Equal(m.GetData(), body)
	}})
}

// atLeastOnce disconnects the first receiver while it holds the message, and resends the message.
func (g *goClient) atLeastOnce() rig.Report {
	outcomes := &tally{count: map[string]any{}}
	receiving, sender := g.session(), (*amqp.Sender)(nil)
	for i, body := range []string{"once", "again"} {
		receiver := g.receiver(receiving, g.address, nil)
		if sender == nil {
			sender = g.sender(g.session(), g.address)
		}
		receipt, err := sender.SendWithReceipt(g.ctx, textMessage(body), nil)
		g.must(err)
		m, err := receiver.Receive(g.ctx, nil)
		g.must(err)
		if i == 0 {
			g.must(receiver.Close(g.ctx))
		} else {
			g.must(receiver.AcceptMessage(g.ctx, m))
		}
		_, name := g.outcomeOf(receipt)
		outcomes.add(name)
	}
	return rig.Report{"received": 2.0, "outcomes": outcomes.count}
}

// drain drains the unused credit, then receives again.
func (g *goClient) drain() rig.Report {
	receiver := g.receiver(g.session(), g.address, &amqp.ReceiverOptions{Credit: -1}) // manual credit
	sender := g.sender(g.session(), g.address)
	pass := func(n int) float64 {
		for range n {
			receipt, err := sender.SendWithReceipt(g.ctx, textMessage("hello"), nil)
			g.must(err)
			m, err := receiver.Receive(g.ctx, nil)
			g.must(err)
			g.must(receiver.AcceptMessage(g.ctx, m))
			if _, name := g.outcomeOf(receipt); name != "accepted" {
				g.t.Errorf("outcome %s, want accepted", name)
			}
		}
		return float64(n)
	}
	report := rig.Report{}
	g.must(receiver.IssueCredit(10))
	report["received"] = pass(3)
	g.must(receiver.DrainCredit(g.ctx, nil))
	g.must(receiver.IssueCredit(1))
	report["received_later"] = pass(1)
	return report
}

// requestResponse runs a service that replies to the requester's dynamic address.
func (g *goClient) requestResponse() rig.Report {
	serving, asking := g.session(), g.session()
	service := g.receiver(serving, g.address, nil)
	answers := g.sender(serving, "")
	requests := []string{"one", "two", "three"}
	served := make(chan error, 1)
	go func() {
		served <- func() error {
			for range requests {
				m, err := service.Receive(g.ctx, nil)
				if err != nil {
					return err
				}
				if err := service.AcceptMessage(g.ctx, m); err != nil {
					return err
				}
				reply := textMessage(strings.ToUpper(m.Value.(string)))
				reply.Properties = &amqp.MessageProperties{To: m.Properties.ReplyTo, CorrelationID: m.Properties.CorrelationID}
				if err := answers.Send(g.ctx, reply, nil); err != nil {
					return err
				}
			}
			return nil
		}()
	}()

	receiver := g.receiver(asking, "", &amqp.ReceiverOptions{DynamicAddress: true})
	sender := g.sender(asking, g.address)
	replyTo := receiver.Address()
	var replies []any
	for i, body := range requests {
		request := textMessage(body)
		request.Properties = &amqp.MessageProperties{ReplyTo: &replyTo, CorrelationID: uint64(i)}
		g.must(sender.Send(g.ctx, request, nil))
		m, err := receiver.Receive(g.ctx, nil)
		g.must(err)
		g.must(receiver.AcceptMessage(g.ctx, m))
		if m.Properties.CorrelationID != uint64(i) {
			g.t.Errorf("correlation-id %v (%[1]T), want %d", m.Properties.CorrelationID, i)
		}
		replies = append(replies, m.Value)
	}
	g.must(<-served)
	return rig.Report{"replies": replies, "reply_to": regexp.MustCompile(`[A-Za-z0-9+_]{15}$`).ReplaceAllString(replyTo, "*")}
}

// credit reports whether the sender blocks or sends as consumers attach and detach.
func (g *goClient) credit() rig.Report {
	sender, receiving := g.sender(g.session(), g.address), g.session()
	report := rig.Report{"without_consumer": "sends", "with_consumer": "waits"}

	short, cancel := context.WithTimeout(g.ctx, silence)
	defer cancel()
	_, err := sender.SendWithReceipt(short, textMessage("nobody home"), nil)
	var condition *amqp.Error
	if errors.As(err, &condition) && condition.Condition == amqp.ErrCondTransferLimitExceeded {
		report["without_consumer"] = "waits" // for credit
	}

	receiver := g.receiver(receiving, g.address, nil)
	receipt, err := sender.SendWithReceipt(g.ctx, textMessage("hello"), nil)
	g.must(err)
	m, err := receiver.Receive(g.ctx, nil)
	g.must(err)
	g.must(receiver.AcceptMessage(g.ctx, m))
	if _, name := g.outcomeOf(receipt); name == "accepted" {
		report["with_consumer"] = "sends"
	}

	g.must(receiver.Close(g.ctx))
	receipt, err = sender.SendWithReceipt(g.ctx, textMessage("nobody home"), nil)
	g.must(err)
	_, report["outcome_without_consumer"] = g.outcomeOf(receipt)
	return report
}

// ring runs many clients, each sending to the next and receiving from the previous one.
func (g *goClient) ring(number string) rig.Report {
	n, err := strconv.Atoi(number)
	g.must(err)
	address := func(i int) string { return fmt.Sprintf("%s.%d", g.address, i%n) }
	sessions := make([]*amqp.Session, n)
	receivers := make([]*amqp.Receiver, n)
	for i := range n {
		sessions[i] = g.session()
		receivers[i] = g.receiver(sessions[i], address(i), &amqp.ReceiverOptions{Credit: messageCount})
	}
	outcomes := &tally{count: map[string]any{}}
	var wg sync.WaitGroup
	for i := range n {
		sender := g.sender(sessions[i], address(i+1))
		wg.Go(func() {
			for range messageCount {
				m, err := receivers[i].Receive(g.ctx, nil)
				if err == nil {
					err = receivers[i].AcceptMessage(g.ctx, m)
				}
				if err != nil {
					g.t.Error(err)
					return
				}
			}
		})
		wg.Go(func() {
			for range messageCount {
				if err := sender.Send(g.ctx, textMessage("hello"), nil); err != nil {
					g.t.Error(err)
					return
				}
				outcomes.add("accepted")
			}
		})
	}
	wg.Wait()
	return rig.Report{"clients": float64(n), "received": float64(n * messageCount), "outcomes": outcomes.count}
}
