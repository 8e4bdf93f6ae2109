package broker_test

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// TestProcess is not a test: it is the broker process that TestKilledUnderLoad kills. It has its own directory, and exits when its
// standard input ends.
func TestProcess(t *testing.T) {
	dir := os.Getenv("QDROUTER_BROKER_DIR")
	if dir == "" {
		t.Skip("it is started by another test")
	}
	b, addr := start(t, broker.Options{Dir: dir})
	if len(b.Queues()) == 0 {
		if err := b.Declare(queue.Definition{Name: "q", Durable: true}); err != nil {
			t.Fatal(err)
		}
	}
	fmt.Printf("listens on %s\n", addr)
	io.Copy(io.Discard, os.Stdin)
}

// startProcess starts a broker in a new process, and returns a function that kills it.
func startProcess(t *testing.T, dir string) (addr string, kill func()) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestProcess$")
	cmd.Env = append(os.Environ(), "QDROUTER_BROKER_DIR="+dir)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = sync.OnceFunc(func() {
		cmd.Process.Kill()
		cmd.Wait()
		in.Close()
	})
	t.Cleanup(kill)
	said := ""
	for lines := bufio.NewScanner(out); lines.Scan(); said += lines.Text() + "\n" {
		if addr, ok := strings.CutPrefix(lines.Text(), "listens on "); ok {
			return addr, kill
		}
	}
	t.Fatalf("the broker does not start:\n%s", said)
	return "", nil
}

// body is a durable message with that id.
func body(id uint64) []byte {
	m := amqp.Message{Header: &amqp.Header{Durable: true}, Body: binary.BigEndian.AppendUint64(nil, id)}
	return m.Append(nil)
}

// produce sends durable messages, up to window of them unsettled, until the connection or the link is lost.
func produce(p *peer, l *ledger, window int) {
	sent := map[uint32]uint64{}
	for next := uint32(0); ; {
		var b []byte
		for ; len(sent) < window && int32(p.limit-next) > 0; next++ {
			id := l.id()
			sent[next] = id
			t := &amqp.Transfer{DeliveryID: amqp.Some(next), DeliveryTag: binary.BigEndian.AppendUint32(nil, next)}
			b = amqp.AppendTransferFrame(b, 0, t, body(id))
		}
		if _, err := p.nc.Write(b); err != nil {
			return
		}
		f, _, err := p.next()
		if err != nil {
			return
		}
		switch d := f.(type) {
		case *amqp.Close, *amqp.Detach:
			return
		case *amqp.Disposition:
			for i := d.First; i <= max(d.First, d.Last.V); i++ {
				switch {
				case sent[i] == 0:
					p.t.Errorf("delivery %d to %v has got a second outcome", i, p.nc.RemoteAddr())
				case string(d.State) == string(amqp.StateAccepted):
					l.accept(sent[i])
				default:
					l.refused.Add(1)
				}
				delete(sent, i)
			}
		}
	}
}

// consume accepts the messages of each read and waits for the broker to settle them, until the connection is lost or enough returns
// true.
func consume(p *peer, l *ledger, enough func() bool) {
	came := map[uint32]uint64{}
	var fresh []uint32
	for count := uint32(0); !enough(); {
		f, payload, err := p.next()
		if err != nil {
			return
		}
		switch f := f.(type) {
		case *amqp.Close, *amqp.Detach:
			return
		case *amqp.Transfer:
			m, err := amqp.DecodeMessage(payload)
			if err != nil {
				p.t.Error(err)
				return
			}
			id := binary.BigEndian.Uint64(m.Body.([]byte))
			l.receive(id, cmp.Or(m.Header, &amqp.Header{}).DeliveryCount)
			came[f.DeliveryID.V] = id
			fresh = append(fresh, f.DeliveryID.V)
		case *amqp.Disposition:
			for i := f.First; i <= max(f.First, f.Last.V); i++ {
				if string(f.State) == string(amqp.StateAccepted) { // a settlement without the outcome confirms nothing
					l.settle(came[i])
				}
				delete(came, i)
			}
		}
		if len(fresh) == 0 || p.in.Buffered() > 0 && len(fresh) < 50 {
			continue
		}
		for _, i := range fresh {
			l.take(came[i])
		}
		count += uint32(len(fresh))
		more := credit(0, count, 100)
		more.IncomingWindow = 1 << 30
		b := amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Disposition{
			Role: amqp.RoleReceiver, First: fresh[0], Last: amqp.Some(fresh[len(fresh)-1]), State: amqp.StateAccepted})
		if _, err := p.nc.Write(amqp.AppendFrame(b, amqp.FrameAMQP, 0, more)); err != nil {
			return
		}
		fresh = fresh[:0]
	}
}

// A broker that is killed under load loses no accepted message, and redelivers none whose settlement it has confirmed.
func TestKilledUnderLoad(t *testing.T) {
	t.Parallel()
	kills := scale(5, 200)
	dir, l := t.TempDir(), newLedger()
	for i := range kills {
		addr, kill := startProcess(t, dir)
		var clients sync.WaitGroup
		for range 2 {
			in := open(t, addr)
			in.sender(0, "q")
			clients.Go(func() { produce(in, l, 100) })
		}
		for range (kills - 1 - i) % 3 { // without consumers, the messages wait for the next process
			out := open(t, addr)
			out.receiver(0, from("q"))
			out.send(credit(0, 0, 100))
			clients.Go(func() { consume(out, l, func() bool { return false }) })
		}
		time.Sleep(rand.N(200 * time.Millisecond)) // kill it at a random point
		kill()
		clients.Wait()
	}
	accepted, left := l.accepted, l.open()
	addr, _ := startProcess(t, dir)
	p := open(t, addr)
	p.sender(1, "q")
	last := l.id() // everything else in the queue comes before it
	p.put(1, 0, nil, body(last))
	l.accept(last)
	p.receiver(0, from("q"))
	p.send(credit(0, 0, 100))
	consume(p, l, func() bool { return l.messages[last].taken })
	if n := l.open(); n > 0 {
		t.Errorf("%d messages of %d accepted are lost", n, accepted)
	}
	for _, w := range l.wrong[:min(10, len(l.wrong))] {
		t.Error(w)
	}
	t.Logf("%d messages accepted, %d of them left after the last of %d kills", accepted, left, kills)
}
