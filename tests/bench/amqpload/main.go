// Amqpload is the front end of package load for the benchmarks. It drives any AMQP 1.0 router or
// broker, consumes whatever is at the address, and prints one JSON object of what it saw.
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
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"qdrouter/tools/load"
)

var (
	senders    = flag.Int("senders", 1, "sending connections")
	receivers  = flag.Int("receivers", 1, "receiving connections")
	count      = flag.Int("count", 200000, "messages in all")
	size       = flag.Int("size", 100, "body bytes of a message (24 or more)")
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

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	check(checkUsage(flag.Args()))
	from, address := flag.Arg(0), flag.Arg(1)
	to := cmp.Or(*recvAt, from)
	switch {
	case *idle > 0:
		holdIdle(from, address)
	case *steady:
		sendSteadily(configure(from, to, address))
	case *request:
		timeRequests(configure(from, to, address), configure(to, from, address+".reply"))
	default:
		measure(configure(from, to, address))
	}
}

// checkUsage refuses a command line that would measure something else than it says.
func checkUsage(args []string) error {
	switch {
	case len(args) > 2 || (len(args) < 2 && !*direct):
		return errors.New("usage: amqpload [flags] HOST:PORT ADDRESS; the flags must come first")
	case *size < load.MinSize:
		return fmt.Errorf("-size must be at least %d", load.MinSize)
	case min(*senders, *receivers, *count, *unsettled, *idle, *links) < 0 || *rate < 0:
		return errors.New("-senders, -receivers, -count, -unsettled, -idle, -links and -rate must not be negative")
	case *credit < 1:
		return errors.New("-credit must be at least 1")
	case *idle > 0 && (*useWS || *useSASL):
		return errors.New("-idle supports neither -ws nor -sasl")
	case *readings && !*steady:
		return errors.New("-readings needs -steady, because a reading has no stamp by which a run could count it")
	}
	return nil
}

// configure returns the run that the flags describe.
func configure(from, to, address string) load.Config {
	c := load.Config{
		DialSender: dialer(from), DialReceiver: dialer(to), Address: address, Senders: *senders, Receivers: *receivers,
		Size: *size, Durable: *durable, Presettled: *presettled, Count: int64(*count), Rate: *rate, InFlight: *unsettled, Credit: *credit,
		Fanout: *multicast || *subscribe, TakeForeign: true, Patience: *deadline + time.Minute, Lab: shape(address),
	}
	c.Lab.Bursts = true
	if *presettled { // a router may drop settled messages
		c.Linger = time.Second
	}
	if *single {
		c.Senders, c.Receivers, c.InFlight = 1, 0, 1
	}
	if *direct {
		c.Senders, c.Receivers, c.Lab.Direct = 1, 1, true
		c.DialSender, c.DialReceiver = connectDirectly(from, cmp.Or(*recvAt, "127.0.0.1:0"))
	}
	return c
}

// measure runs a load until it ends or the deadline has passed, and prints its result.
func measure(c load.Config) {
	run, err := load.Start(context.Background(), c)
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), *deadline)
	defer cancel()
	status := "complete"
	switch err := run.Wait(ctx); {
	case err == nil, errors.Is(err, load.ErrStalled) && c.Presettled:
	case errors.Is(err, context.DeadlineExceeded):
		status = "deadline"
	default:
		log.Print(err)
		status = "closed by peer"
	}
	r := run.Close()
	if *single && r.Accepted != c.Count {
		log.Fatalf("%d of %d messages were accepted: %s", r.Accepted, c.Count, cmp.Or(r.Rejection, status))
	}
	received, seconds := r.Received+r.Foreign, r.Elapsed.Seconds()
	micros := func(d time.Duration) float64 { return float64(d/100) / 10 }
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"status": status, "sent": r.Sent, "received": received, "lost": r.Missing, "repeated": r.Repeated,
		"accepted": r.Accepted, "rejected": r.Rejected, "released": r.Released, "modified": r.Modified,
		"seconds": seconds, "msgs_per_s": float64(received) / seconds, "mb_per_s": float64(received) * float64(c.Size) / seconds / 1e6,
		"latency_us_p50": micros(r.Latency.P50), "latency_us_p99": micros(r.Latency.P99),
		"latency_us_p999": micros(r.Latency.P999), "latency_us_max": micros(r.Latency.Max),
		"longest_pause_s": r.LongestPause.Seconds(),
	}))
}
