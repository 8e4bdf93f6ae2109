package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/report"
)

// TestTaps runs qdstat --tap beside applications and faults. A tap changes no delivery and shows
// only true lines. In a healthy network it misses nothing, and it ends with its client (MG 4.15).
func TestTaps(t *testing.T) {
	t.Parallel()
	// These seeds have edge routers, restarts, pauses, cuts and skipped lines, and no costly cluster.
	fixed := []uint64{17, 4, 11, 13}
	forEachSeed(t, uint64(len(fixed)), func(t *testing.T, seed uint64) {
		if *simSeed == 0 && *simTime == 0 {
			seed = fixed[seed-1]
		}
		simulateRun(t, seed, func(r *run) {
			r.chooseLayout()
			r.populate(addTaps)
		})
	})
}

const (
	// tapTimeout is the default of qdstat --timeout.
	tapTimeout = 5 * time.Second
	// tapDelay is the longest time from the end of a delivery to its line in a healthy network.
	tapDelay = 3 * time.Second
	// fastLatency is the highest latency at which the two halves of a line must arrive in time to be
	// joined, and at which a flood can outrun a tap.
	fastLatency = 5 * time.Millisecond
	// floodSize is more than twice the number of lines that a router keeps for a tap.
	floodSize = 1100
)

// A tapWorkload has the operators who tap a plain address, a queue and a topic.
type tapWorkload struct {
	*run
	watching  stage
	addresses []string

	mu      sync.Mutex // guards watches
	watches []*watch   // the runs of the tool that have ended
}

// addTaps adds the applications and the operators. One operator keeps a tap through the faults, and
// another opens and closes taps during them. Afterwards each address gets a new tap, which makes the
// four that one user may have.
func addTaps(r *run) {
	r.workloads = []string{"taps"}
	addService(r)
	queue := r.declare(r.place(true), history.Queue, "work", nil)
	r.addProducers(production{to: queue})
	r.addConsumers(queue, 2, &r.reading, nil)
	if r.latency <= fastLatency {
		r.addApp("flooder", &r.sending, func(a *app) { floodQueue(a, queue) }).late = true
	}
	topic := r.declare(r.place(true), history.Topic, "news", nil)
	r.addProducers(production{to: topic})
	r.addApp("durable-subscriber", &r.reading, func(a *app) { subscribeDurably(a, &subscription{topic: topic, name: a.name + "-1"}) })
	r.addApp("transient-subscriber", &r.reading, func(a *app) { subscribeTransiently(a, topic, topic.Name) })

	w := &tapWorkload{run: r, addresses: slices.Clone(r.destinations)}
	lasting := Pick(r.random, w.addresses...)
	r.addApp("lasting-operator", &w.watching, func(a *app) { w.stay(a, lasting) })
	r.addApp("roaming-operator", &w.watching, w.roam)
	for _, address := range w.addresses {
		r.addApp("late-operator-"+address, &w.watching, func(a *app) { w.stay(a, address) }).late = true
	}
	r.conclusions = append(r.conclusions, w.conclude)
}

// floodQueue sends messages as fast as the queue takes them, once the late taps are open.
func floodQueue(a *app, queue *history.Destination) {
	time.Sleep(tapDelay)
	a.try(func(s *Session) {
		out := a.outbox(s.Sender(Named, queue.Name))
		for range floodSize {
			out.post(&history.Send{To: queue})
		}
		out.awaitOutcomes()
	})
}

// stay keeps a tap of all routers until the end of the run. It starts the tool again if that has
// lost its connection, or has not found every router.
func (w *tapWorkload) stay(a *app, address string) {
	for ; !a.ending(); time.Sleep(5 * time.Second) {
		w.watch(a, a.node, address, func(x *watch) bool { return a.ending() || (x.tapped > 0 && x.tapped < len(a.nodes)) })
	}
}

// roam opens short taps at random routers. It stops in time for their leases to end before the late
// taps open.
func (w *tapWorkload) roam(a *app) {
	for end := time.Now().Add(faultPeriod); time.Now().Before(end); a.think(20 * time.Second) {
		leave := time.Now().Add(UpTo(a.random, 10*time.Second))
		w.watch(a, Pick(a.random, a.nodes...), Pick(a.random, w.addresses...), func(*watch) bool { return time.Now().After(leave) })
	}
}

// A watch is one run of qdstat --tap --json.
type watch struct {
	name, address string
	history       *history.History
	out           bytes.Buffer // belongs to the tool until that has ended

	mu                     sync.Mutex // guards the rest until the tool has ended
	notes                  []tapNote
	tapped                 int          // the number of routers; 0 until the tool has opened its taps
	started, opened, ended history.Time // opened is when the tool had opened its taps
	err                    error        // why the tool has ended by itself
}

// A tapNote is a line of the tool's standard error.
type tapNote struct {
	at   history.Time
	text string
}

// Write records a note of the tool.
func (x *watch) Write(note []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if _, err := fmt.Sscanf(string(note), "Tapping "+x.address+" at %d", &x.tapped); err == nil {
		x.opened = x.history.Now()
	} else {
		x.notes = append(x.notes, tapNote{x.history.Now(), strings.TrimSpace(string(note))})
	}
	return len(note), nil
}

// runTool runs the tool on a connection until ctx ends or the tool fails.
func (x *watch) runTool(ctx context.Context, socket net.Conn) error {
	conn, err := client.Dial(ctx, client.Options{Timeout: tapTimeout, Connect: func(context.Context) (net.Conn, error) { return socket, nil }})
	if err != nil {
		return err
	}
	defer conn.Close()
	request := report.TapRequest{Selection: tap.Selection{Address: x.address}, Notes: x}
	screen := report.Screen{Out: &x.out, Flush: func() error { return nil }}
	return report.Tap(ctx, conn.Open, "_local/$management", request, report.Options{Now: time.Now, Concurrent: true, JSON: true}, screen)
}

// watch runs the tool at a router until it fails or isOver. The operator then interrupts the tool,
// or cuts its connection so that it cannot delete its taps.
func (w *tapWorkload) watch(a *app, n *node, address string, isOver func(*watch) bool) {
	x := &watch{name: fmt.Sprintf("the tap of %s by %s at %s", address, a.name, n.ID), address: address, history: a.history, started: a.history.Now()}
	ctx, interrupt := context.WithCancel(context.Background())
	defer interrupt()
	dialing, cancel := context.WithTimeout(ctx, tapTimeout)
	defer cancel()
	socket, err := a.Network.Host(ClientHost).Dial(dialing, fmt.Sprint("127.0.0.1:", n.Clients))
	if err != nil {
		return
	}
	defer socket.Close()
	ended := make(chan error)
	go func() { ended <- x.runTool(ctx, socket) }()
	for isRunning := true; isRunning; {
		select {
		case x.err = <-ended:
			isRunning = false
		case <-time.After(500 * time.Millisecond):
			x.mu.Lock()
			isRunning = !isOver(x)
			x.mu.Unlock()
			if !isRunning {
				if Chance(a.random, 2) {
					socket.Close()
				}
				interrupt()
				<-ended
			}
		}
	}
	x.ended = a.history.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watches = append(w.watches, x)
}

// conclude ends the taps, checks what they have shown, and checks that the routers forget them.
func (w *tapWorkload) conclude() {
	time.Sleep(tapDelay)
	end := w.history.Now()
	w.watching.ending.Store(true)
	w.watching.apps.Wait()

	records, calmFrom := w.indexRecords(), w.healthyFrom()
	checked, messages := map[string]bool{}, 0
	for _, x := range w.watches {
		c := tapCheck{w.run, records, x, w.parseLines(x)}
		c.checkTruth()
		switch isWhole := x.tapped == len(w.nodes); {
		case x.err != nil && x.ended >= calmFrom:
			w.history.Report(history.IncompleteTap, x.started, "%s has failed: %v", x.name, x.err)
		case !isWhole && x.started >= calmFrom && x.tapped > 0:
			w.history.Report(history.IncompleteTap, x.started, "%s has only %d routers: %v", x.name, x.tapped, x.notes)
		case isWhole && x.ended >= end:
			checked[x.address] = true
			messages += c.checkCompleteness(max(x.opened, calmFrom))
		}
	}
	// Three clusters may still spread their leaders when the last message is sent.
	if len(checked) < len(w.addresses) || (messages == 0 && w.hosting != threeClusters) {
		w.history.Report(history.IncompleteTap, calmFrom, "the last taps cover only %d messages, of the addresses %v", messages, checked)
	}

	time.Sleep(tap.Lease + time.Second) // the last request may still be in flight
	for _, n := range w.nodes {
		for _, t := range n.Query(w.run, tap.EntityType, "name", "address") {
			w.history.Report(history.Leak, end, "router %s has a tap: %v", n.ID, t)
		}
	}
}

// healthyFrom returns when the network has recovered from all faults. A handover that spreads the
// leaders of clusters interrupts only the paths to a broker, so its recovery is shorter.
func (w *tapWorkload) healthyFrom() (from history.Time) {
	for _, f := range w.history.Faults() {
		recovery := calmAfter
		if f.Kind == "spreading" {
			recovery = history.Recovery
		}
		from = max(from, f.End+recovery)
	}
	return from
}

// A tapLine is a line of qdstat --tap --json.
type tapLine struct {
	Kind, Address, MessageID, Outcome string
	Sender                            *tapClient
	Consumers                         []tapClient

	text string
}

func (l tapLine) String() string { return l.text }

// A tapClient is a sender or a consumer in a line.
type tapClient struct{ Container, Router string }

// isSendersOwn reports whether the line has the outcome that the sender's router has seen. The line
// of a consumer at another router may name the sender too, but a fault can change the outcome on its
// way back.
func (l tapLine) isSendersOwn() bool {
	return l.Kind != "dequeue" && l.Sender != nil && (len(l.Consumers) == 0 || l.Consumers[0].Router == l.Sender.Router)
}

// parseLines returns the lines of a watch by message id.
func (w *tapWorkload) parseLines(x *watch) map[string][]tapLine {
	lines := map[string][]tapLine{}
	for text := range strings.Lines(x.out.String()) {
		l := tapLine{text: strings.TrimSpace(text)}
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			w.history.Report(history.FalseTapLine, x.started, "%s shows %s: %v", x.name, l.text, err)
		}
		lines[l.MessageID] = append(lines[l.MessageID], l)
	}
	return lines
}

// A messageRecord has what the applications know of one message.
type messageRecord struct {
	*history.Send
	receipts []*history.Receipt
}

// indexRecords returns the applications' records by message id.
func (w *tapWorkload) indexRecords() map[string]*messageRecord {
	records := map[string]*messageRecord{}
	sends, receipts := w.history.Messages()
	for _, s := range sends {
		records[s.ID] = &messageRecord{Send: s}
	}
	for _, r := range receipts {
		if m := records[r.ID]; m != nil { // the history reports any other receipt
			m.receipts = append(m.receipts, r)
		}
	}
	return records
}

func (m *messageRecord) String() string { return fmt.Sprint(m.Send, "; ", m.receipts) }

// settlements counts how often each consumer has given the message an outcome.
func (m *messageRecord) settlements() map[settlement]int {
	counts := map[settlement]int{}
	for _, r := range m.receipts {
		if r.Finished != 0 {
			counts[settlement{tapClient{r.Consumer, r.Router}, string(cmp.Or(r.Refusal, history.Accepted))}]++
		}
	}
	return counts
}

// A settlement is an outcome that a consumer has given.
type settlement struct {
	by      tapClient
	outcome string
}

// sendersOutcomes returns the outcomes of a line that agree with what the sender was told.
func (m *messageRecord) sendersOutcomes() []string {
	switch {
	case m.Txn != nil && m.Txn.Result == history.Committed:
		return []string{"accepted"}
	case m.Result == history.Unknown:
		return []string{"accepted", "rejected", "released", "modified", tap.NoOutcome}
	case m.Result == history.NoError:
		return []string{"accepted", "released", "modified", tap.NoOutcome}
	case m.Result == history.Presettled:
		return []string{tap.Presettled, tap.Dropped}
	case m.Result == history.InDoubt:
		return []string{"rejected"}
	}
	return []string{string(m.Result)}
}

// A tapCheck compares the lines of one watch with the applications' records.
type tapCheck struct {
	*run
	records map[string]*messageRecord
	watch   *watch
	lines   map[string][]tapLine
}

// checkTruth reports each line that contradicts the records. No fault excuses such a line.
func (c tapCheck) checkTruth() {
	for id, lines := range c.lines {
		m := c.records[id]
		for _, l := range lines {
			if reason := c.contradiction(l, m); reason != "" {
				c.history.Report(history.FalseTapLine, c.watch.started, "%s shows %s, but %s: %v", c.watch.name, l, reason, m)
			}
		}
	}
}

// contradiction returns why a line is false, or "". m is nil if no message has the line's id.
func (c tapCheck) contradiction(l tapLine, m *messageRecord) string {
	switch {
	case l.Address != c.watch.address:
		return "that is another address"
	case l.MessageID == "" && l.Kind == "message" && l.Outcome != "accepted": // interruptMessages records none of its messages
		return ""
	case m == nil || m.To.Name != l.Address:
		return "no such message was sent there"
	case (l.Kind == "message") != (m.To.Kind == history.Routed):
		return "the address is of another kind"
	case l.Sender != nil && *l.Sender != tapClient{m.Producer, m.Router}:
		return "another client has sent it"
	case l.isSendersOwn() && !slices.Contains(m.sendersOutcomes(), l.Outcome):
		return "the sender has another outcome"
	case l.Outcome == tap.Dropped && m.To.Kind != history.Topic && len(m.receipts) > 0:
		return "it was delivered"
	}
	for _, consumer := range l.Consumers {
		switch {
		case !slices.ContainsFunc(c.apps, func(a *app) bool { return a.stage == &c.reading && consumer == tapClient{a.name, a.node.ID} }):
			return "there is no such consumer"
		case (l.Outcome == "accepted" || l.Outcome == "rejected") && m.settlements()[settlement{consumer, l.Outcome}] == 0:
			return "the consumer has not given that outcome"
		}
	}
	return ""
}

// checkCompleteness checks the messages that were sent after a time, from which the network was
// healthy. Each router may lack only as many of their lines as it has reported as skipped. The result
// is the number of those messages.
func (c tapCheck) checkCompleteness(from history.Time) (messages int) {
	skipped := map[string]int{}
	for _, note := range c.watch.notes {
		router, count := "", 0
		if _, err := fmt.Sscanf(note.text, "Router %s has skipped %d", &router, &count); err == nil && note.at >= from {
			skipped[router] += count
		} else if note.at >= from {
			c.history.Report(history.IncompleteTap, from, "%s says at %v: %s", c.watch.name, note.at, note.text)
		}
	}
	missing := map[string][]*messageRecord{}
	for id, m := range c.records {
		if m.To.Name == c.watch.address && m.Sent > from {
			messages++
			for _, router := range c.checkMessage(m, c.lines[id]) {
				missing[router] = append(missing[router], m)
			}
		}
	}
	for router, lost := range missing {
		if len(lost) > skipped[router] {
			c.history.Report(history.IncompleteTap, from, "%s lacks %d lines of router %s, which has skipped %d; for example %v, with the lines %v",
				c.watch.name, len(lost), router, skipped[router], lost[0], c.lines[lost[0].ID])
		}
	}
	if *simSeed != 0 {
		c.Logf("%s, open since %v, was checked for %d messages; skipped: %v; notes: %v", c.watch.name, c.watch.opened, messages, skipped, len(c.watch.notes))
	}
	return messages
}

// checkMessage reports the surplus lines of a message, and returns the router of each missing line.
func (c tapCheck) checkMessage(m *messageRecord, lines []tapLine) (missing []string) {
	own, named, shown := 0, false, map[settlement]int{}
	for _, l := range lines {
		if l.isSendersOwn() {
			own++
		}
		named = named || (l.Sender != nil && l.Kind != "dequeue")
		for _, consumer := range l.Consumers {
			shown[settlement{consumer, l.Outcome}]++
		}
	}
	if !named && (m.Txn == nil || m.Txn.Result == history.Committed) {
		missing = append(missing, m.Router)
	}
	mustBeJoined := m.To.Kind == history.Routed && m.Result == history.Accepted && c.latency <= fastLatency
	isRepeated := own > 1 || (mustBeJoined && len(lines) > 1)
	for s, want := range m.settlements() {
		if m.To.Kind == history.Routed && m.Result == history.Presettled {
			s.outcome = tap.Presettled
		}
		isRepeated = isRepeated || (s.outcome != "modified" && shown[s] > want) // the end of a link modifies its prefetched messages too
		for range want - shown[s] {
			missing = append(missing, s.by.Router)
		}
	}
	if isRepeated {
		c.history.Report(history.IncompleteTap, m.Sent, "%s has too many lines for %v: %v", c.watch.name, m, lines)
	}
	return missing
}
