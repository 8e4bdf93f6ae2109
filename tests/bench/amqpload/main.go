// Amqpload drives an AMQP 1.0 router (or broker) as hard as it can from hand-encoded frames, so that
// the load itself costs little, and prints one JSON object of what it saw.
//
//	amqpload -senders 1 -receivers 1 -count 1000000 -size 100 127.0.0.1:5672 addr
//	amqpload -direct -count 1000000                         # sender straight to receiver: the ceiling
//	amqpload -direct -recv-at 127.0.0.1:81 127.0.0.1:80     # the same through a relay from port 80 to 81
//	amqpload -tls ...                                       # any of these over TLS
//	amqpload -ws ...                                        # or websockets
//	amqpload -rate 5000 -count 50000 127.0.0.1:5672 addr    # latency at a fixed rate
//	amqpload -single -durable -count 2000 ...               # how long a queue takes to accept a message
//	amqpload -subscribe -receivers 10 -durable ...          # fan-out to durable subscriptions of a topic
//	amqpload -recv-at 127.0.0.1:5673 ...                    # receivers attach to another router
//	amqpload -steady ...                                    # send until the input ends; each line asks for the count
//	amqpload -request ...                                   # time a request and its reply for each line of input
//	amqpload -idle 1000 -links 10 127.0.0.1:5672 addr       # attach rate, then hold for -hold seconds
package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math"
	"math/big"
	"net"
	"os"
	"sort"
	"sync"
	"sync/atomic"
	"time"
)

var (
	senders    = flag.Int("senders", 1, "sending connections")
	receivers  = flag.Int("receivers", 1, "receiving connections")
	count      = flag.Int("count", 200000, "messages in all")
	size       = flag.Int("size", 100, "body bytes of a message (8 or more)")
	presettled = flag.Bool("presettled", false, "send settled")
	durable    = flag.Bool("durable", false, "ask a broker to keep the messages on disk")
	single     = flag.Bool("single", false, "one sender, no receiver, one message at a time; the latency is that of its accept")
	steady     = flag.Bool("steady", false, "one sender and one receiver, until the deadline or the end of the input; each input line prints the count")
	readings   = flag.Bool("readings", false, "with -steady and -size=200: the bodies are varying sensor readings in JSON")
	request    = flag.Bool("request", false, "for each input line, send a request that the receiver answers, and print the time until the reply")
	traced     = flag.Int("traced", -1, "send the context of a trace with every message, which is sampled in so many per cent of them; -1: none")
	multicast  = flag.Bool("multicast", false, "every receiver gets every message")
	subscribe  = flag.Bool("subscribe", false, "the address is a topic, and each receiver has a durable subscription for the length of the run")
	rate       = flag.Float64("rate", 0, "messages a second over all senders; 0: as fast as credit allows")
	recvAt     = flag.String("recv-at", "", "host:port for the receivers, when not the senders'")
	credit     = flag.Int("credit", 1000, "link credit of a receiver")
	unsettled  = flag.Int("unsettled", 0, "maximum number of unsettled messages of a sender; 0: limited by credit only")
	direct     = flag.Bool("direct", false, "no router: the receiver listens and the sender connects to it")
	useSASL    = flag.Bool("sasl", false, "log in with SASL ANONYMOUS, as brokers want it")
	useTLS     = flag.Bool("tls", false, "speak TLS, whatever certificate the router shows")
	useWS      = flag.Bool("ws", false, "speak AMQP over websockets")
	idle       = flag.Int("idle", 0, "only open this many connections and hold them")
	links      = flag.Int("links", 1, "with -idle: receiver links on each connection, each at its own address")
	compete    = flag.Bool("compete", false, "with -idle: all links are at the given address, and have credit")
	hold       = flag.Duration("hold", 5*time.Second, "with -idle: how long to hold")
	deadline   = flag.Duration("deadline", 120*time.Second, "give up after this long")
)

// durableHeader is the header section of a durable message.
const durableHeader = "\x00\x53\x70\xc0\x02\x01\x41"

var start = time.Now()

func now() uint64 { return uint64(time.Since(start)) }

type tally struct {
	sent, accepted, rejected, released, modified, received atomic.Int64
	first, last                                            atomic.Int64 // first and last receipt, in ns after start
	longestPause                                           atomic.Int64 // between two receipts, in ns; exact for one receiver
	mu                                                     sync.Mutex
	latency                                                []uint32 // microseconds * 10
}

func (t *tally) receipt(n int) {
	at := int64(now())
	t.first.CompareAndSwap(0, at)
	if before := t.last.Swap(at); before != 0 && at-before > t.longestPause.Load() {
		t.longestPause.Store(at - before)
	}
	t.received.Add(int64(n))
}

// sender owns one link; its reader goroutine takes credit, window and dispositions.
type sender struct {
	c                     *conn
	mu                    sync.Mutex
	cond                  *sync.Cond
	credit, count, window uint32
	nextID                uint32 // next-outgoing-id: counts transfer frames, not deliveries
	deliveryID            uint32
	settled               uint32 // deliveries with an outcome; counted only with -unsettled
	done                  bool
}

func newSender(c *conn) *sender {
	s := &sender{c: c, window: 1} // until the first flow sets the window
	s.cond = sync.NewCond(&s.mu)
	return s
}

// attach returns a new connection with one link.
func attach(at, name string, receiver bool, address string) *conn {
	c, err := dial(at, fmt.Sprintf("%s-%d", name, os.Getpid()))
	check(err)
	link := "s0"
	if receiver {
		link = "r0"
	}
	check(c.write(attachFrame(link, 0, receiver, *presettled, address)))
	_, err = c.expect(codeAttach)
	check(err)
	return c
}

func (s *sender) read(t *tally, settledAll, broken func()) {
	for {
		code, f, _, err := s.c.readFrame()
		if err != nil {
			s.mu.Lock()
			s.done = true
			s.cond.Broadcast()
			s.mu.Unlock()
			return
		}
		switch code {
		case codeFlow:
			ct, v, _ := f.next()
			nextIn := number(ct, v, 0)
			ct, v, _ = f.next()
			win := number(ct, v, 0)
			f.next()
			f.next()
			ctH, _, ok := f.next()
			s.mu.Lock()
			s.window = nextIn + win - s.nextID
			if ok && ctH != 0x40 {
				ct, v, _ = f.next()
				dc := number(ct, v, 0)
				ct, v, _ = f.next()
				s.credit = dc + number(ct, v, 0) - s.count
			}
			s.cond.Broadcast()
			s.mu.Unlock()
		case codeDisposition:
			f.next()
			ct, v, _ := f.next()
			first := number(ct, v, 0)
			ct, v, _ = f.next()
			last := number(ct, v, first)
			f.next()
			_, state, _ := f.next()
			n := int64(last-first) + 1
			if *unsettled > 0 {
				s.mu.Lock()
				s.settled += uint32(n)
				s.cond.Broadcast()
				s.mu.Unlock()
			}
			outcome := byte(0x24)
			if len(state) > 2 {
				outcome = state[2]
			}
			switch outcome {
			case 0x24:
				t.accepted.Add(n)
			case 0x25:
				t.rejected.Add(n)
			case 0x26:
				t.released.Add(n)
			case 0x27:
				t.modified.Add(n)
			}
			settledAll()
		case codeDetach, codeClose, codeEnd:
			if s.c.closing.Load() {
				return
			}
			log.Printf("sender: peer sent %#x: %q", code, f.b)
			broken()
			return
		}
	}
}

// allowance returns how many messages may be sent now. The caller holds s.mu.
func (s *sender) allowance() int {
	if *unsettled <= 0 || *presettled {
		return int(s.credit)
	}
	return min(int(s.credit), *unsettled-int(s.deliveryID-s.settled))
}

// takeWindow takes one frame of the session window. If the window is closed or much output is buffered, it first writes the buffer.
func (s *sender) takeWindow(out *[]byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.window == 0 || len(*out) > 1<<17 {
		if len(*out) > 0 {
			s.mu.Unlock()
			err := s.c.write(*out)
			s.mu.Lock()
			*out = (*out)[:0]
			if err != nil {
				return false
			}
			continue
		}
		if s.done {
			return false
		}
		s.cond.Wait()
	}
	s.window--
	s.nextID++
	return true
}

func (s *sender) run(n int, interval time.Duration, t *tally) {
	body := make([]byte, *size)
	var section []byte
	if *durable {
		section = []byte(durableHeader)
	}
	sampledAt := -1
	if *traced >= 0 {
		const key, parent = "traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"
		section = append(section, 0x00, 0x53, 0x74, 0xc1, byte(5+len(key)+len(parent)), 2, 0xa1, byte(len(key)))
		section = append(append(append(section, key...), 0xa1, byte(len(parent))), parent...)
		sampledAt = len(section) - 1
	}
	section = append(section, 0x00, 0x53, 0x75, 0xb0)
	section = binary.BigEndian.AppendUint32(section, uint32(*size))
	stampAt := len(section)
	payload := append(section, body...)
	var out []byte
	due := time.Now()
	for sent := 0; sent < n; {
		if interval > 0 {
			if w := time.Until(due); w > 0 {
				time.Sleep(w)
			}
		}
		s.mu.Lock()
		for s.allowance() == 0 && !s.done {
			s.cond.Wait()
		}
		room := min(s.allowance(), n-sent)
		if s.done {
			s.mu.Unlock()
			return
		}
		if interval > 0 {
			room = min(room, 1+int(time.Since(due)/interval))
			due = due.Add(interval * time.Duration(room))
		}
		room = min(room, max(1, 65536/(*size+40)))
		s.credit -= uint32(room)
		s.count += uint32(room)
		id := s.deliveryID
		s.deliveryID += uint32(room)
		s.mu.Unlock()
		out = out[:0]
		for i := range room {
			binary.BigEndian.PutUint64(payload[stampAt:], now())
			if *readings {
				copy(payload[stampAt:], reading(sent+i))
			}
			if sampledAt >= 0 {
				payload[sampledAt] = '0'
				if (sent+i)%100 < *traced {
					payload[sampledAt] = '1'
				}
			}
			rest := payload
			for {
				var tag [4]byte
				binary.BigEndian.PutUint32(tag[:], id+uint32(i))
				head := make([]byte, 0, 48)
				head = append(head, 0, 0, 0, 0, 2, 0, 0, 0, 0x00, 0x53, codeTransfer, 0xc0, 0, 6, 0x43, 0x70)
				head = binary.BigEndian.AppendUint32(head, id+uint32(i))
				head = append(head, 0xa0, 4)
				head = append(head, tag[:]...)
				head = append(head, 0x43)
				if *presettled {
					head = append(head, 0x41)
				} else {
					head = append(head, 0x42)
				}
				chunk := rest
				more := byte(0x42)
				if len(head)+1+len(rest) > int(s.c.remoteMax) {
					chunk = rest[:int(s.c.remoteMax)-len(head)-1]
					more = 0x41
				}
				head = append(head, more)
				head[12] = byte(len(head) - 13)
				binary.BigEndian.PutUint32(head, uint32(len(head)+len(chunk)))
				if !s.takeWindow(&out) {
					return
				}
				out = append(append(out, head...), chunk...)
				rest = rest[len(chunk):]
				if more == 0x42 {
					break
				}
			}
		}
		if s.c.write(out) != nil {
			return
		}
		sent += room
		t.sent.Add(int64(room))
	}
}

func receive(c *conn, handle uint32, t *tally, got func(int)) {
	var transfers, deliveries, unsettledFirst uint32
	var pending uint32
	var lat []uint32
	top := uint32(*credit)
	c.write(flowFrame(0, 0, handle, 0, top))
	inMessage := false
	var lastID uint32
	stamped := false
	for {
		code, f, payload, err := c.readFrame()
		if err != nil || code == codeClose || code == codeDetach || code == codeEnd {
			break
		}
		if code != codeTransfer {
			continue
		}
		transfers++
		f.next()
		ct, v, _ := f.next()
		if ct != 0x40 {
			lastID = number(ct, v, 0)
		}
		f.next()
		f.next()
		f.next()
		ct, v, _ = f.next()
		more := truth(ct, v)
		if !inMessage {
			inMessage, stamped = true, false
		}
		if !stamped && !*steady {
			if at := stampOffset(payload); at >= 0 {
				lat = append(lat, uint32((now()-binary.BigEndian.Uint64(payload[at:]))/100))
				stamped = true
			}
		}
		if more {
			continue
		}
		inMessage = false
		if pending == 0 {
			unsettledFirst = lastID
		}
		pending++
		deliveries++
		if pending >= top/4 || (c.r.Buffered() < 8 && pending > 0) {
			b := flowFrame(transfers, 0, handle, deliveries, top)
			if !*presettled {
				b = append(acceptRange(unsettledFirst, lastID), b...)
			}
			t.receipt(int(pending))
			n := int(pending)
			pending = 0
			c.write(b)
			got(n)
		}
	}
	t.mu.Lock()
	t.latency = append(t.latency, lat...)
	t.mu.Unlock()
}

// stampOffset finds the body of a data section in the first frame of a message, past any other sections.
func stampOffset(p []byte) int {
	for i := 0; i+16 <= len(p) && i < 4096; {
		if p[i] != 0 || p[i+1] != 0x53 {
			return -1
		}
		if p[i+2] == 0x75 {
			switch p[i+3] {
			case 0xa0:
				return i + 5
			case 0xb0:
				return i + 8
			}
			return -1
		}
		f := fields{p[i+3:], 1}
		f.next()
		i = len(p) - len(f.b)
	}
	return -1
}

func serveDirect(l net.Listener, t *tally, got func(int)) {
	nc, err := l.Accept()
	check(err)
	if *useTLS {
		nc = tls.Server(nc, selfSigned())
	}
	c := wrap(nc)
	check(c.header())
	f, err := c.expect(codeOpen)
	check(err)
	c.takeOpen(f)
	_, err = c.expect(codeBegin)
	check(err)
	check(c.write(append(openFrame("direct"), beginFrame(true)...)))
	_, err = c.expect(codeAttach)
	check(err)
	check(c.write(attachFrame("s0", 0, true, *presettled, "q")))
	receive(c, 0, t, got)
}

// selfSigned returns the server configuration for -direct with -tls.
func selfSigned() *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	check(err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func percentile(v []uint32, p float64) float64 {
	if len(v) == 0 {
		return 0
	}
	return float64(v[min(len(v)-1, int(math.Ceil(p/100*float64(len(v))))-1)]) / 10
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	at, address := flag.Arg(0), flag.Arg(1)
	if *idle > 0 {
		holdIdle(at, address)
		return
	}
	if *single {
		sendSingly(at, address)
		return
	}
	if *steady {
		sendSteadily(at, cmp.Or(*recvAt, at), address)
		return
	}
	if *request {
		timeRequests(at, cmp.Or(*recvAt, at), address)
		return
	}
	var t tally
	want := int64(*count)
	if *multicast || *subscribe {
		want *= int64(*receivers)
	}
	if *receivers == 0 { // the messages stay in the queue
		want = 0
	}
	finished := make(chan struct{})
	var once sync.Once
	var status atomic.Value // string: how the run ended
	// done when all receipts are in and, unless presettled, every message has its outcome
	maybeDone := func() {
		outcomes := t.accepted.Load() + t.rejected.Load() + t.released.Load() + t.modified.Load()
		if t.received.Load() >= want-(t.released.Load()+t.modified.Load()+t.rejected.Load()) &&
			(*presettled || outcomes >= int64(*count)) {
			once.Do(func() { close(finished) })
		}
	}
	got := func(int) { maybeDone() }
	var rconns []*conn
	var rwg sync.WaitGroup
	if *direct {
		l, err := net.Listen("tcp", cmp.Or(*recvAt, "127.0.0.1:0"))
		check(err)
		at, address = cmp.Or(at, l.Addr().String()), "q"
		rwg.Go(func() { serveDirect(l, &t, got) })
		*senders = 1
	} else {
		where := at
		if *recvAt != "" {
			where = *recvAt
		}
		for i := range *receivers {
			c := attach(where, fmt.Sprint("recv-", i), true, address)
			rconns = append(rconns, c)
			rwg.Go(func() { receive(c, 0, &t, got) })
		}
		time.Sleep(300 * time.Millisecond) // let the address propagate
	}
	var ss []*sender
	for i := range *senders {
		s := newSender(attach(at, fmt.Sprint("send-", i), false, address))
		ss = append(ss, s)
		go s.read(&t, maybeDone, func() {
			status.CompareAndSwap(nil, "closed by peer")
			once.Do(func() { close(finished) })
		})
	}
	t0 := now()
	var wg sync.WaitGroup
	for i, s := range ss {
		n := *count / len(ss)
		if i == 0 {
			n += *count % len(ss)
		}
		var interval time.Duration
		if *rate > 0 {
			interval = time.Duration(float64(time.Second) * float64(len(ss)) / *rate)
		}
		wg.Go(func() { s.run(n, interval, &t) })
	}
	if *presettled { // a router may drop settled messages: all sent, then a quiet second
		go func() {
			for time.Sleep(time.Second); t.sent.Load() < int64(*count) || now()-uint64(t.last.Load()) < 1e9; {
				time.Sleep(50 * time.Millisecond)
			}
			once.Do(func() { close(finished) })
		}()
	}
	select {
	case <-finished:
	case <-time.After(*deadline):
		status.CompareAndSwap(nil, "deadline")
	}
	status.CompareAndSwap(nil, "complete")
	end := now()
	if *presettled {
		end = uint64(t.last.Load())
	}
	for _, s := range ss {
		s.c.closing.Store(true)
		s.c.Close()
	}
	if *subscribe {
		for _, c := range rconns {
			unsubscribe(c)
		}
		rwg.Wait()
	}
	for _, c := range rconns {
		c.Close()
	}
	rwg.Wait()
	sort.Slice(t.latency, func(i, j int) bool { return t.latency[i] < t.latency[j] })
	secs := float64(end-t0) / 1e9
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"status": status.Load(), "sent": t.sent.Load(), "received": t.received.Load(),
		"accepted": t.accepted.Load(), "rejected": t.rejected.Load(), "released": t.released.Load(), "modified": t.modified.Load(),
		"lost":    want - t.received.Load(),
		"seconds": secs, "msgs_per_s": float64(t.received.Load()) / secs,
		"mb_per_s":       float64(t.received.Load()) * float64(*size) / secs / 1e6,
		"latency_us_p50": percentile(t.latency, 50), "latency_us_p99": percentile(t.latency, 99),
		"latency_us_p999": percentile(t.latency, 99.9), "latency_us_max": percentile(t.latency, 100),
		"longest_pause_s": float64(t.longestPause.Load()) / 1e9,
	})
}
