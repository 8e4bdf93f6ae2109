package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/server"
	"qdrouter/tools/cli"
)

// A benchRouter is a router with the queues q and small, and templates for the prefixes tq, brief and tt.
type benchRouter struct {
	*testing.T
	at   string
	stop func()
}

// startBenchRouter adds the sections in more, each of which starts with a comma.
func startBenchRouter(t *testing.T, more ...string) benchRouter {
	cfg, err := config.Parse("bench", config.FormatJSON, fmt.Appendf(nil, `[["router", {"id": "R"}], ["log", {"module": "DEFAULT", "enable": "error+"}],
		["listener", {"name": "l", "host": "127.0.0.1", "port": 0, "managers": "*"}], ["broker", {"dataDir": %q}],
		["queue", {"name": "q"}], ["queue", {"name": "small", "maxCount": 10}], ["address", {"prefix": "all", "distribution": "multicast"}],
		["queueTemplate", {"prefix": "tq"}], ["topicTemplate", {"prefix": "tt"}],
		["queueTemplate", {"prefix": "brief", "lifetimePolicy": "delete-on-no-links"}] %s]`, t.TempDir(), strings.Join(more, "")))
	if err != nil {
		t.Fatal(err)
	}
	srv, err := server.New(cfg, server.Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	select {
	case err := <-done:
		t.Fatal(err)
	case <-srv.Ready():
	}
	stop := sync.OnceFunc(func() { cancel(); <-done })
	t.Cleanup(stop)
	return benchRouter{t, srv.Addr("l").String(), stop}
}

// manage runs an operation that must succeed, and returns its output.
func (r benchRouter) manage(args string) string {
	r.Helper()
	status, out, errs := run(strings.Fields("-t 60 --indent -1 -b " + r.at + " " + args)...)
	if status != 0 {
		r.Fatalf("%s: status %d, %s%s", args, status, out, errs)
	}
	return strings.TrimSpace(out)
}

// checkNothingIsLeft checks that the router has only the queues of its configuration.
func (r benchRouter) checkNothingIsLeft() {
	r.Helper()
	if got := r.manage("query --type queue name") + r.manage("query --type topic name"); strings.Count(got, "name") != 2 {
		r.Errorf("queues and topics after the run: %s; want only q and small", got)
	}
}

type benchResult struct {
	Status, Error, Address                      string
	Sent, Unsent, Accepted, Rejected, Unsettled int
	Received, Lost, InFlight, Repeated, Foreign int
	Seconds, MessagesPerSecond                  float64
	LatencyMicroseconds                         struct{ P50, Max float64 }
	exit                                        int
	errs                                        string
}

// bench runs qdmanage bench on a terminal, and calls running, unless it is nil, at the first progress line.
func (r benchRouter) bench(args string, running func()) (result benchResult) {
	r.Helper()
	var out bytes.Buffer
	errs := &terminal{first: running}
	line := strings.Fields("bench --json -t 60 -b " + r.at + " " + args)
	result.exit = command().Main(line, cli.Streams{Out: &out, Err: errs, ErrTerminal: true})
	result.errs = errs.text.String()
	if err := json.Unmarshal(out.Bytes(), &result); err != nil {
		r.Fatalf("%s: status %d, stdout %q, stderr %q", args, result.exit, out.String(), result.errs)
	}
	return result
}

type terminal struct {
	text  strings.Builder
	first func()
}

func (w *terminal) Write(p []byte) (int, error) {
	if w.text.Len() == 0 && w.first != nil {
		w.first()
	}
	return w.text.Write(p)
}

// relay returns the address of a proxy to the router. It passes the body of each message from the
// router, which must have 100 bytes, to tamper, with its sequence number.
func (r benchRouter) relay(tamper func(seq uint64, body []byte)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		r.Fatal(err)
	}
	var running sync.WaitGroup
	r.Cleanup(func() { l.Close(); running.Wait() })
	serve := func(client net.Conn) {
		defer client.Close()
		router, err := net.Dial("tcp", r.at)
		if err != nil {
			return
		}
		running.Go(func() { io.Copy(router, client); router.Close() })
		for _, err = io.CopyN(client, router, int64(len(amqp.HeaderAMQP))); err == nil; {
			frame := make([]byte, 4)
			if _, err = io.ReadFull(router, frame); err != nil {
				return
			}
			frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame)-4)...)
			if _, err = io.ReadFull(router, frame[4:]); err != nil {
				return
			}
			if code, _ := amqp.StateCode(frame[8:]); code == amqp.CodeTransfer {
				body := frame[len(frame)-100:]
				tamper(binary.BigEndian.Uint64(body[8:]), body)
			}
			_, err = client.Write(frame)
		}
	}
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { serve(client) })
		}
	})
	return l.Addr().String()
}

func TestBenchAccountsForEveryMessageAndLeavesNothing(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args                     string
		sent, accepted, received int
	}{
		{"--count 10001 --senders 3 --receivers 2", 10001, 10001, 10001},
		{"--count 200 --presettled", 200, 0, 200},
		{"--count 20 --size 300K --credit 1", 20, 20, 20},
		{"--count 100 --size 24 --request --senders 3 --receivers 2", 100, 100, 100},
		{"--count 20 --size 200K --request --in-flight 4 --queue", 20, 20, 20},
		{"--count 500 --queue --durable", 500, 500, 500},
		{"--count 500 --queue --receivers 0", 500, 500, 0},
		{"--count 100 --address-prefix tq", 100, 100, 100},
		{"--count 5 --address-prefix /tq", 5, 5, 5},
		{"--count 5 --address-prefix amqp:/tq", 5, 5, 5},
		{"--count 5 --address-prefix /work --queue", 5, 5, 5},
		{"--count 100 --address-prefix tt --fanout --receivers 3 --allow-shared", 100, 100, 300},
		{"--count 100 --address-prefix brief", 100, 100, 100},
		{"--count 100 --address-prefix brief --receivers 0", 100, 100, 0},
		{"--count 100 --address-prefix all --fanout --receivers 3", 100, 100, 300},
		{"--count 10 --rate 100 --senders 3", 10, 10, 10},
	} {
		t.Run(tt.args, func(t *testing.T) {
			t.Parallel()
			r := startBenchRouter(t)
			got := r.bench(tt.args, nil)
			if got.exit != 0 || got.Status != "complete" || got.Sent != tt.sent || got.Accepted != tt.accepted || got.Received != tt.received ||
				got.Lost+got.Repeated+got.Unsettled != 0 || got.MessagesPerSecond <= 0 || got.LatencyMicroseconds.P50 <= 0 {
				t.Errorf("got %+v, want %+v", got, tt)
			}
			if strings.Contains(tt.args, "--rate") && got.MessagesPerSecond > 100 {
				t.Errorf("%v messages per second, want at most 100", got.MessagesPerSecond)
			}
			r.checkNothingIsLeft()
		})
	}
}

func TestBenchAgreesWithTheRoutersCounts(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	got := r.bench("q --allow-shared --duration 200ms --senders 2 --receivers 2", nil)
	var queue struct{ MsgTotalEnqueues, Acquires int }
	if err := json.Unmarshal([]byte(r.manage("read --type queue --name q")), &queue); err != nil {
		t.Fatal(err)
	}
	if got.exit != 0 || got.Sent == 0 || got.Sent != queue.MsgTotalEnqueues || got.Accepted != got.Sent || got.Received != queue.Acquires {
		t.Errorf("bench reports %+v, and the queue %+v", got, queue)
	}
}

func TestBenchFindsInjectedFaults(t *testing.T) {
	t.Parallel()
	const runID, lowByteOfSeq = 0, 15 // offsets in a body
	for _, tt := range []struct {
		name, args                    string
		offset                        int // of the byte that is changed in message 5
		exit, lost, repeated, foreign int
		error                         string
	}{
		{"a message is replaced by its predecessor", "-t 3", lowByteOfSeq, 3, 1, 1, 0, "no message or outcome arrives"},
		{"a message is replaced by a foreign one", "-t 3 a --allow-shared", runID, 3, 1, 0, 1, "no message or outcome arrives"},
		{"a foreign message is not allowed", "--queue", runID, 1, 0, 0, 1, "another application sends to bench."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := startBenchRouter(t)
			relay := r.relay(func(seq uint64, body []byte) {
				if seq == 5 {
					body[tt.offset] ^= 1
				}
			})
			got := r.bench("--count 6 --receiver-bus "+relay+" "+tt.args, nil)
			if got.exit != tt.exit || got.Status != "failed" || !strings.Contains(got.Error, tt.error) ||
				got.Received != 5 || got.Lost != tt.lost || got.Repeated != tt.repeated || got.Foreign != tt.foreign {
				t.Errorf("got %+v, want %+v", got, tt)
			}
			r.checkNothingIsLeft()
		})
	}
}

func TestBenchFailsAtRepeatsAndRefusals(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	// Each of two receivers gets the first message, which arrives before the second is due.
	if got := r.bench("--address-prefix all --receivers 2 --count 2 --rate 4", nil); got.exit != 1 || got.Received != 2 || got.Repeated == 0 || got.Lost != 0 ||
		!strings.Contains(got.Error, "--fanout") {
		t.Errorf("repeats: got %+v", got)
	}
	r.manage("update --type queue --name small maxSize=1000")
	if got := r.bench("small --allow-shared --size 2K --count 3", nil); got.exit != 1 || got.Rejected != 3 || got.Received != 0 || got.Lost != 0 {
		t.Errorf("refusals: got %+v", got)
	}
}

func TestBenchReportsNoLossWhileARouterHangs(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	hangs := make(chan struct{})
	defer close(hangs)
	relay := r.relay(func(uint64, []byte) { <-hangs })
	if got := r.bench("--queue --count 5 -t 3 --receiver-bus "+relay, nil); got.exit != 1 || got.Accepted != 5 || got.InFlight != 5 || got.Lost != 0 {
		t.Errorf("got %+v, want a failure with 5 messages in flight", got)
	}
	r.checkNothingIsLeft()
}

// With one message in flight, only the first is sent before the pause, and the others are due during it.
func TestBenchMeasuresFromTheTimeAMessageWasDue(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	relay := r.relay(func(seq uint64, _ []byte) {
		if seq == 0 {
			time.Sleep(500 * time.Millisecond)
		}
	})
	if got := r.bench("--count 100 --rate 1000 --in-flight 1 --receiver-bus "+relay, nil); got.exit != 0 || got.LatencyMicroseconds.P50 < 400_000 {
		t.Errorf("got %+v, want a median of at least 400 ms", got)
	}
}

func TestBenchEndsWithoutCredit(t *testing.T) {
	t.Parallel()
	got := startBenchRouter(t).bench("small --allow-shared --receivers 0 --count 1000 -t 3", nil)
	if got.exit != 1 || !strings.Contains(got.Error, "(--timeout)") || got.Accepted == 0 || got.Accepted > 10 || got.Lost != 0 {
		t.Errorf("got %+v, want a timeout after at most 10 accepted messages", got)
	}
}

func TestBenchRefusesATopicBeforeItSends(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"--fanout --durable", "--receivers 0", "--request"} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			r := startBenchRouter(t)
			r.manage("create --type subscription topic=tt.# name=audit")
			status, out, errs := run(strings.Fields("bench -t 60 --count 10 --address-prefix tt -b " + r.at + " " + args)...)
			if status != 1 || out != "" || !strings.Contains(errs, "wildcard subscriptions") || strings.Contains(errs, "not deleted") {
				t.Errorf("status %d, stdout %q, stderr %q; want only a refusal", status, out, errs)
			}
			if got := r.manage("query --type subscription msgDepth"); got != `[{"msgDepth": 0}]` {
				t.Errorf("the subscription has %s, want no messages", got)
			}
			if got := r.manage("query --type topic name"); strings.Count(got, "tt.") > strings.Count(got, "tt.#") {
				t.Errorf("topics after the run: %s", got)
			}
		})
	}
}

func TestBenchRefusesSeveralReceiversAtATopicWithoutFanout(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t, `, ["topic", {"name": "ev"}]`)
	for args, want := range map[string]string{"ev": "Add --fanout", "--address-prefix tt": "Add --fanout", "ev --request": "use --receivers 1"} {
		status, out, errs := run(strings.Fields("bench -t 60 --count 200 --allow-shared --receivers 2 -b " + r.at + " " + args)...)
		if status != 1 || out != "" || !strings.Contains(errs, want) {
			t.Errorf("%s: status %d, stdout %q, stderr %q; want only a refusal with %q", args, status, out, errs, want)
		}
	}
	if got := r.manage("query --type topic name"); got != `[{"name": "ev"}]` {
		t.Errorf("topics after the runs: %s; want only ev", got)
	}
	for args, want := range map[string]int{"--receivers 1": 200, "--receivers 2 --fanout": 400} {
		if got := r.bench("ev --allow-shared --count 200 "+args, nil); got.exit != 0 || got.Received != want {
			t.Errorf("%s: got %+v, want %d messages", args, got, want)
		}
	}
}

func TestBenchCountsAStallAtTheEnd(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	got := r.bench("small --allow-shared --receivers 0 --rate 1000 --duration 1", nil)
	if got.exit != 1 || got.Status != "failed" || got.Sent+got.Unsent != 1000 || got.Seconds < 1 || got.MessagesPerSecond > 10 {
		t.Errorf("with a rate: got %+v, want a failure after a second, and 1000 messages sent or unsent", got)
	}
	got = startBenchRouter(t).bench("small --allow-shared --receivers 0 --duration 1", nil)
	if got.Seconds < 1 || got.MessagesPerSecond > 10 {
		t.Errorf("without a rate: got %+v, want at most 10 messages in a second", got)
	}
}

func TestBenchNamesAQueueBehindALinkRoute(t *testing.T) {
	t.Parallel()
	far := startBenchRouter(t, `, ["queueTemplate", {"prefix": "far"}]`)
	_, port, _ := net.SplitHostPort(far.at)
	r := startBenchRouter(t, `, ["connector", {"name": "c", "host": "127.0.0.1", "port": `+port+`, "role": "route-container"}]`,
		`, ["linkRoute", {"prefix": "far", "connection": "c", "direction": "in"}], ["linkRoute", {"prefix": "far", "connection": "c", "direction": "out"}]`)
	for deadline := time.Now().Add(time.Minute); strings.Contains(r.manage("query --type linkRoute operStatus"), "inactive"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the link routes stay inactive")
		}
	}
	if got := r.bench("--address-prefix far --count 10", nil); got.exit != 1 || got.Received != 10 || !strings.Contains(got.errs, got.Address+" was not deleted") {
		t.Errorf("got %+v, want a failure that names the queue", got)
	}
}

func TestBenchDeletesTheQueueOfAnUnconnectedReceiverBus(t *testing.T) {
	t.Parallel()
	r, other := startBenchRouter(t), startBenchRouter(t)
	if got := r.bench("--address-prefix tq --count 10 -t 3 --receiver-bus "+other.at, nil); got.exit == 0 || strings.Contains(got.errs, "not deleted") {
		t.Errorf("got %+v, want a failure that leaves nothing", got)
	}
	r.checkNothingIsLeft()
	other.checkNothingIsLeft()
}

// A pipe has its text only for the first reader.
func TestBenchReadsAPipeOnce(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out.WriteString("password")
	out.Close()
	if got := r.bench(fmt.Sprintf("--count 1 --receiver-bus %s --sasl-username u --sasl-password-file /dev/fd/%d", r.at, in.Fd()), nil); got.exit != 0 {
		t.Errorf("got %+v, want success", got)
	}
}

func TestBenchEndsWithItsRouterAndNamesTheQueueThatRemains(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	got := r.bench("--queue --rate 100 --duration 1h -r R --sasl-mechanisms ANONYMOUS", r.stop)
	want := "qdmanage -b " + r.at + " -r R delete --type queue --name " + got.Address + " ifEmpty=no --sasl-mechanisms ANONYMOUS\n"
	if got.exit != 1 || got.Status != "failed" || got.Lost != 0 || !strings.Contains(got.errs, want) {
		t.Errorf("got %+v, want a failure and the command %q", got, want)
	}
}

func TestBenchNamesATopicThatRemainsAsATopic(t *testing.T) {
	t.Parallel()
	r := startBenchRouter(t)
	got := r.bench("--address-prefix tt --allow-shared --rate 100 --duration 1h", r.stop)
	if want := "delete --type topic --name " + got.Address; got.exit != 1 || !strings.Contains(got.errs, want) {
		t.Errorf("got %+v, want a failure and the command %q", got, want)
	}
}

func TestBenchNamesTheReceiverBusOfAQueueThatRemains(t *testing.T) {
	t.Parallel()
	r, other := startBenchRouter(t), startBenchRouter(t)
	got := r.bench("--address-prefix tq --rate 100 --duration 1h --receiver-bus "+other.at+"/$management", other.stop)
	if want := "qdmanage -b '" + other.at + "/$management' delete --type queue --name " + got.Address; got.exit != 1 || !strings.Contains(got.errs, want) {
		t.Errorf("got %+v, want a failure and the command %q", got, want)
	}
}

// The test is not parallel, because every running command would get its signal.
func TestInterruptedBenchReportsAndCleansUp(t *testing.T) {
	r := startBenchRouter(t)
	got := r.bench("--queue --rate 100 --duration 1h", func() {
		self, _ := os.FindProcess(os.Getpid())
		self.Signal(os.Interrupt)
	})
	if got.exit != 1 || got.Status != "interrupted" || got.Sent == 0 || got.Received+got.InFlight+got.Unsettled < got.Sent || got.Lost != 0 || !strings.Contains(got.errs, " sent (") {
		t.Errorf("got %+v, want a progress line and an interrupted run without loss", got)
	}
	r.checkNothingIsLeft()
}

// The URL is invalid, so a usage error shows that the command has not connected.
func TestBenchRefusesBadOptionsByName(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"orders": "add --allow-shared", "orders --receivers 0": "add --allow-shared",
		"a b --allow-shared": "at most one argument", "a --allow-shared --queue": "--queue", "a --allow-shared --address-prefix p": "--address-prefix",
		"--size 23": "--size", "--size big": "--size", "--size 1G": "--size", "--size 100M --senders 11": "--size",
		"--count 0": "--count", "--duration 0": "--duration", "--duration x": "--duration",
		"--rate 0": "--rate", "--rate NaN": "--rate", "--rate Inf": "--rate", "--rate x": "--rate", "--rate 0.01": "--rate",
		"--senders 0": "--senders", "--receivers -1": "--receivers", "--credit 0": "--credit", "--in-flight 0": "--in-flight",
		"--address-prefix a.#": "--address-prefix", "--receiver-bus=": "--receiver-bus", "--receiver-bus h:nosuchservice": "--receiver-bus",
		"--durable": "--durable", "--receivers 0": "--receivers", "--fanout": "--fanout", "--address-prefix p --fanout --request": "--request",
		"--queue --receivers 0 --request": "--request", "--presettled --in-flight 5": "--in-flight",
		"-r other": "--router", "--ttl 1s": "--ttl", "--sendrs 2": "--sendrs",
	} {
		status, out, errs := run(strings.Fields("bench -b host:nosuchservice " + args)...)
		if _, text, _ := strings.Cut(errs, "error: "); status != 2 || out != "" || !strings.Contains(text, want) {
			t.Errorf("%s: status %d, stdout %q, stderr %q; want 2 and %q", args, status, out, errs, want)
		}
	}
}
