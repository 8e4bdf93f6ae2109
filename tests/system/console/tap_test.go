package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/testnet"
)

// check ticks a checkbox.
func (c *console) check(name string) {
	c.t.Helper()
	c.waitFor("checkbox "+name, fmt.Sprintf(`(b => b && (b.click(), true))(document.querySelector("[name=%s]:enabled"))`, name))
}

// MG 4.15.9: the pages of an address, queue and topic have a tap, which ends when its page is left.
func TestConsoleTap(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener, "B": "queue { name: jobs }\ntopic { name: prices }\n"}})
	waitTaps := func(want int) {
		t.Helper()
		testnet.WaitUntil(t, fmt.Sprint(want, " taps at each router"), func() bool {
			return len(n.Query("A", "tap", "name")) == want && len(n.Query("B", "tap", "name")) == want
		})
	}
	send := func(s *amqp.Sender, body string, p amqp.MessageProperties) {
		t.Helper()
		if _, err := s.SendWithReceipt(t.Context(), &amqp.Message{Value: body, Properties: &p, ApplicationProperties: map[string]any{"shop": "7"}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	const markup = "<img src=x>\u202e"
	service, shop, replies := attachReceiver(n, "B", "billing", "orders", 10), attachSender(n, "A", "shop"+markup, "orders"), attachSender(n, "B", "billing", "answers")
	go acceptAll(t, attachReceiver(n, "A", "shop", "answers", 10))
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.open("addresses?address=orders")
	c.waitDrawn("", "A, A B, B")
	c.check("replies")
	c.check("bodies")
	c.click("Start tap")
	c.waitIn(".tap", "Tapping at 2 of 2 routers. 0 lines; 0 skipped.")
	send(shop, markup+strings.Repeat("long", 60), amqp.MessageProperties{MessageID: uint64(7), ReplyTo: new("answers"), GroupID: new("north")})
	m, err := service.Receive(t.Context(), nil)
	if err == nil {
		err = service.RejectMessage(t.Context(), m, &amqp.Error{Condition: "app:no-stock", Description: markup})
	}
	if err != nil {
		t.Fatal(err)
	}
	const shown = `<img src=x>\u202e`
	c.waitIn(".tap li", "rejected", "from shop"+shown+"@A", "to billing@B", "id ulong:7", "reply to answers", "app:no-stock", shown+"longlong",
		"durable no", "group north", `properties {"shop": "7"}`)
	send(replies, "sorry", amqp.MessageProperties{CorrelationID: "7"})
	c.waitIn(".tap li:first-child", "reply", "address answers", "correlation id 7", "accepted", "sorry")
	c.waitFor("no markup", `!document.querySelector("img")`)
	c.checkTabs()
	c.click("Stop tap")
	c.waitIn(".tap", "Stopped. 2 lines")
	waitTaps(0)

	c.open("queues?queue=jobs&view=tap")
	c.waitIn(".queue .tap")
	c.click("Start tap")
	c.waitIn(".tap", "Tapping at")
	filler := attachSender(n, "A", "filler", "jobs")
	for i := range 310 {
		send(filler, "hidden", amqp.MessageProperties{MessageID: fmt.Sprint("job-", i)})
	}
	c.waitIn(".tap li", "enqueue", "id job-309", "to (queue)")
	c.waitFor("the latest lines, without bodies", `document.querySelectorAll(".tap li").length == 300 && !document.querySelector(".tap pre")`)
	c.checkTabs()
	c.open("subscriptions?topic=prices")
	waitTaps(0)

	c.check("rejected")
	c.click("Start tap")
	waitTaps(1)
	if taps := n.Query("B", "tap", "address", "outcomes"); taps[0]["address"] != "prices" || taps[0]["outcomes"] != "rejected" {
		t.Errorf("the tap is %v, want the rejections of prices", taps)
	}
	c.click("Stop tap")
	waitTaps(0)
	n.Stop("B")
	c.waitIn(".badge.bad")
	c.click("Start tap")
	c.waitIn(".tap", "Router B is not tapped", "Tapping at 1 of 2 routers")
	c.checkTabs()
	n.Start("B")
	c.waitIn(".tap", "Tapping at 2 of 2 routers")
	c.waitFor("no warning about B", `!document.querySelector(".tap").textContent.includes("not tapped")`)
	if err := chromedp.Do(c.ctx, chromedp.Navigate("about:blank")); err != nil {
		t.Fatal(err)
	}
	testnet.WaitUntil(t, "the end of the tap", func() bool { return len(n.Query("A", "tap", "name")) == 0 })
}
