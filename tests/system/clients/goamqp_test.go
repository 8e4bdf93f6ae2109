package clients

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// These match tests/clients/python/report.py and tests/clients/node/client.js.
const (
	messageCount = 20
	largeBody    = 10 << 20 // bytes
)

// goAMQP runs a scenario with go-amqp in this process. Numbers in its report are float64, as in a report decoded from JSON.
func goAMQP(t *testing.T, url, scenario string, args ...string) rig.Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	g := &testnet.GoClient{T: t, Ctx: ctx, URL: url, Address: args[0]}
	switch scenario {
	case "unsettled":
		return runExchange(g, exchange{})
	case "presettled", "at-most-once":
		return runExchange(g, exchange{presettle: true})
	case "rejected":
		return runExchange(g, exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.RejectMessage(ctx, m, &amqp.Error{Condition: "test:refused", Description: "not today"})
		}})
	case "released":
		return runExchange(g, exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.ReleaseMessage(ctx, m)
		}})
	case "modified":
		return runExchange(g, exchange{answer: func(r *amqp.Receiver, m *amqp.Message) error {
			return r.ModifyMessage(ctx, m, &amqp.ModifyMessageOptions{
				DeliveryFailed: true, UndeliverableHere: true, Annotations: amqp.Annotations{"why": "later"},
			})
		}})
	case "settled-for-receiver":
		return runExchange(g, exchange{settledMode: true})
	case "at-least-once":
		return runAtLeastOnce(g)
	case "exactly-once":
		return runRefused(g, &amqp.ReceiverOptions{SettlementMode: amqp.ReceiverSettleModeSecond.Ptr()})
	case "large":
		return runLarge(g)
	case "drain":
		return runDrain(g)
	case "request-response":
		return runRequestResponse(g)
	case "credit":
		return runCredit(g)
	case "ring":
		return runRing(g, args[1])
	case "selector":
		return runSelector(g)
	}
	t.Fatalf("no scenario %q", scenario)
	return nil
}

// runSelector sends six messages of two colours to a receiver that selects one colour.
func runSelector(g *testnet.GoClient) rig.Report {
	session := g.Session()
	sender, err := session.NewSender(g.Ctx, g.Address, nil)
	g.Must(err)
	for i := range 6 {
		g.Must(sender.Send(g.Ctx, &amqp.Message{Value: int64(i), ApplicationProperties: map[string]any{"colour": []string{"red", "blue"}[i%2]}}, nil))
	}
	receiver, err := session.NewReceiver(g.Ctx, g.Address, &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{amqp.NewSelectorFilter("colour = 'blue'")}})
	g.Must(err)
	received := []any{}
	for range 3 {
		m, err := receiver.Receive(g.Ctx, nil)
		g.Must(err)
		g.Must(receiver.AcceptMessage(g.Ctx, m))
		received = append(received, float64(m.Value.(int64)))
	}
	return rig.Report{"received": received}
}

// runRefused attaches a receiver with a settle mode that the router does not grant, and reports the library's error.
func runRefused(g *testnet.GoClient, options *amqp.ReceiverOptions) rig.Report {
	_, err := g.Session().NewReceiver(g.Ctx, g.Address, options)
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

// runExchange sends messages to a receiver that settles each, and reports their outcomes.
func runExchange(g *testnet.GoClient, x exchange) rig.Report {
	if x.messages == 0 {
		x.messages = messageCount
	}
	if x.message == nil {
		x.message = testnet.TextMessage("hello")
	}
	if x.answer == nil {
		x.answer = func(r *amqp.Receiver, m *amqp.Message) error { return r.AcceptMessage(g.Ctx, m) }
	}
	options := &amqp.ReceiverOptions{Credit: int32(x.messages)}
	if x.settledMode {
		options.RequestedSenderSettleMode = amqp.SenderSettleModeSettled.Ptr()
	}
	receiver := g.Receiver(g.Session(), g.Address, options)
	sender := g.Sender(g.Session(), g.Address)

	report := rig.Report{}
	settled := new(testnet.Tally)
	settled.Count = map[string]any{}
	var receipts []amqp.SendReceipt
	for range x.messages {
		if x.presettle {
			g.Must(sender.Send(g.Ctx, x.message, &amqp.SendOptions{Settled: true}))
			continue
		}
		receipt, err := sender.SendWithReceipt(g.Ctx, x.message, nil)
		g.Must(err)
		receipts = append(receipts, receipt)
	}
	presettled := 0
	for range x.messages {
		m, err := receiver.Receive(g.Ctx, nil)
		g.Must(err)
		if x.look != nil {
			x.look(report, m)
		}
		if x.presettle || x.settledMode {
			presettled++ // go-amqp does not expose this, and ignores settling a settled message
		}
		g.Must(x.answer(receiver, m))
	}
	for _, receipt := range receipts {
		state, name := g.OutcomeOf(receipt)
		settled.Add(name)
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
	report["received"], report["presettled"], report["outcomes"] = float64(x.messages), float64(presettled), settled.Count
	return report
}

func runLarge(g *testnet.GoClient) rig.Report {
	body := make([]byte, largeBody)
	rand.Read(body)
	return runExchange(g, exchange{messages: 1, message: amqp.NewMessage(body), look: func(report rig.Report, m *amqp.Message) {
		report["bytes"] = float64(len(m.GetData()))
		report["intact"] = bytes.Equal(m.GetData(), body)
	}})
}

// runAtLeastOnce disconnects the first receiver while it holds the message, and resends the message.
func runAtLeastOnce(g *testnet.GoClient) rig.Report {
	outcomes := &testnet.Tally{Count: map[string]any{}}
	receiving, sender := g.Session(), (*amqp.Sender)(nil)
	for i, body := range []string{"once", "again"} {
		receiver := g.Receiver(receiving, g.Address, nil)
		if sender == nil {
			sender = g.Sender(g.Session(), g.Address)
		}
		receipt, err := sender.SendWithReceipt(g.Ctx, testnet.TextMessage(body), nil)
		g.Must(err)
		m, err := receiver.Receive(g.Ctx, nil)
		g.Must(err)
		if i == 0 {
			g.Must(receiver.Close(g.Ctx))
		} else {
			g.Must(receiver.AcceptMessage(g.Ctx, m))
		}
		_, name := g.OutcomeOf(receipt)
		outcomes.Add(name)
	}
	return rig.Report{"received": 2.0, "outcomes": outcomes.Count}
}

// runDrain drains the unused credit, then receives again.
func runDrain(g *testnet.GoClient) rig.Report {
	receiver := g.Receiver(g.Session(), g.Address, &amqp.ReceiverOptions{Credit: -1}) // manual credit
	sender := g.Sender(g.Session(), g.Address)
	pass := func(n int) float64 {
		for range n {
			receipt, err := sender.SendWithReceipt(g.Ctx, testnet.TextMessage("hello"), nil)
			g.Must(err)
			m, err := receiver.Receive(g.Ctx, nil)
			g.Must(err)
			g.Must(receiver.AcceptMessage(g.Ctx, m))
			if _, name := g.OutcomeOf(receipt); name != "accepted" {
				g.T.Errorf("outcome %s, want accepted", name)
			}
		}
		return float64(n)
	}
	report := rig.Report{}
	g.Must(receiver.IssueCredit(10))
	report["received"] = pass(3)
	g.Must(receiver.DrainCredit(g.Ctx, nil))
	g.Must(receiver.IssueCredit(1))
	report["received_later"] = pass(1)
	return report
}

// runRequestResponse runs a service that replies to the requester's dynamic address.
func runRequestResponse(g *testnet.GoClient) rig.Report {
	serving, asking := g.Session(), g.Session()
	service := g.Receiver(serving, g.Address, nil)
	answers := g.Sender(serving, "")
	requests := []string{"one", "two", "three"}
	served := make(chan error, 1)
	go func() {
		served <- func() error {
			for range requests {
				m, err := service.Receive(g.Ctx, nil)
				if err != nil {
					return err
				}
				if err := service.AcceptMessage(g.Ctx, m); err != nil {
					return err
				}
				reply := testnet.TextMessage(strings.ToUpper(m.Value.(string)))
				reply.Properties = &amqp.MessageProperties{To: m.Properties.ReplyTo, CorrelationID: m.Properties.CorrelationID}
				if err := answers.Send(g.Ctx, reply, nil); err != nil {
					return err
				}
			}
			return nil
		}()
	}()

	receiver := g.Receiver(asking, "", &amqp.ReceiverOptions{DynamicAddress: true})
	sender := g.Sender(asking, g.Address)
	replyTo := receiver.Address()
	var replies []any
	for i, body := range requests {
		request := testnet.TextMessage(body)
		request.Properties = &amqp.MessageProperties{ReplyTo: &replyTo, CorrelationID: uint64(i)}
		g.Must(sender.Send(g.Ctx, request, nil))
		m, err := receiver.Receive(g.Ctx, nil)
		g.Must(err)
		g.Must(receiver.AcceptMessage(g.Ctx, m))
		if m.Properties.CorrelationID != uint64(i) {
			g.T.Errorf("correlation-id %v (%[1]T), want %d", m.Properties.CorrelationID, i)
		}
		replies = append(replies, m.Value)
	}
	g.Must(<-served)
	return rig.Report{"replies": replies, "reply_to": regexp.MustCompile(`[A-Za-z0-9+_]{15}$`).ReplaceAllString(replyTo, "*")}
}

// runCredit reports whether the sender blocks or sends as consumers attach and detach.
func runCredit(g *testnet.GoClient) rig.Report {
	sender, receiving := g.Sender(g.Session(), g.Address), g.Session()
	report := rig.Report{"without_consumer": "sends", "with_consumer": "waits"}

	short, cancel := context.WithTimeout(g.Ctx, testnet.Silence)
	defer cancel()
	_, err := sender.SendWithReceipt(short, testnet.TextMessage("nobody home"), nil)
	var condition *amqp.Error
	if errors.As(err, &condition) && condition.Condition == amqp.ErrCondTransferLimitExceeded {
		report["without_consumer"] = "waits" // for credit
	}

	receiver := g.Receiver(receiving, g.Address, nil)
	receipt, err := sender.SendWithReceipt(g.Ctx, testnet.TextMessage("hello"), nil)
	g.Must(err)
	m, err := receiver.Receive(g.Ctx, nil)
	g.Must(err)
	g.Must(receiver.AcceptMessage(g.Ctx, m))
	if _, name := g.OutcomeOf(receipt); name == "accepted" {
		report["with_consumer"] = "sends"
	}

	g.Must(receiver.Close(g.Ctx))
	receipt, err = sender.SendWithReceipt(g.Ctx, testnet.TextMessage("nobody home"), nil)
	g.Must(err)
	_, report["outcome_without_consumer"] = g.OutcomeOf(receipt)
	return report
}

// runRing runs many clients, each sending to the next and receiving from the previous one.
func runRing(g *testnet.GoClient, number string) rig.Report {
	n, err := strconv.Atoi(number)
	g.Must(err)
	address := func(i int) string { return fmt.Sprintf("%s.%d", g.Address, i%n) }
	sessions := make([]*amqp.Session, n)
	receivers := make([]*amqp.Receiver, n)
	for i := range n {
		sessions[i] = g.Session()
		receivers[i] = g.Receiver(sessions[i], address(i), &amqp.ReceiverOptions{Credit: messageCount})
	}
	outcomes := &testnet.Tally{Count: map[string]any{}}
	var wg sync.WaitGroup
	for i := range n {
		sender := g.Sender(sessions[i], address(i+1))
		wg.Go(func() {
			for range messageCount {
				m, err := receivers[i].Receive(g.Ctx, nil)
				if err == nil {
					err = receivers[i].AcceptMessage(g.Ctx, m)
				}
				if err != nil {
					g.T.Error(err)
					return
				}
			}
		})
		wg.Go(func() {
			for range messageCount {
				if err := sender.Send(g.Ctx, testnet.TextMessage("hello"), nil); err != nil {
					g.T.Error(err)
					return
				}
				outcomes.Add("accepted")
			}
		})
	}
	wg.Wait()
	return rig.Report{"clients": float64(n), "received": float64(n * messageCount), "outcomes": outcomes.Count}
}

// RT F57. The consumer has no credit, so the session window stops the message long before its last frame.
func TestGoAMQPLearnsThatAnUnfinishedMessageIsReleased(t *testing.T) {
	r := rig.Start(t, rig.Config{})
	consumer, ctx := rig.Dial(t, r.URL(t), nil)
	receiver, err := consumer.NewReceiver(ctx, "files", &amqp.ReceiverOptions{Credit: -1})
	if err != nil {
		t.Fatal(err)
	}
	producer, _ := rig.Dial(t, r.URL(t), nil)
	sender, err := producer.NewSender(ctx, "files", nil)
	if err != nil {
		t.Fatal(err)
	}
	var state amqp.DeliveryState
	var sendErr error
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		var receipt amqp.SendReceipt
		if receipt, sendErr = sender.SendWithReceipt(ctx, amqp.NewMessage(make([]byte, 80<<20)), nil); sendErr == nil {
			state, sendErr = receipt.Wait(ctx)
		}
	})
	rig.Eventually(t, time.Minute, func() bool {
		return rig.Number(r.Query(t, "router", "messageMemoryUsed")[0]["messageMemoryUsed"]) > 1<<20
	}, func() string { return "the message has not begun to arrive" })
	if err := receiver.Close(ctx); err != nil {
		t.Error(err)
	}
	sending.Wait()
	if rejected, ok := state.(*amqp.StateRejected); !ok || rejected.Error.Condition != "qd:released" {
		t.Errorf("got %v and the error %v, want a rejection with qd:released", state, sendErr)
	}
}
