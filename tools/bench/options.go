package bench

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/load"
)

// Options are the command line of qdmanage bench.
type Options struct {
	Address     string // the user's own address, or "" for a fresh one
	AllowShared bool
	Prefix      string // the start of a fresh address's name
	Queue       bool
	ReceiverBus string

	Size               int64
	Count              int
	Duration           cli.Seconds
	Rate               float64
	Senders, Receivers int
	InFlight, Credit   int

	Durable, Presettled, Request, Fanout bool
	JSON                                 bool

	// Given reports whether the command line has the option with that long name.
	Given func(option string) bool
}

// Limits of the options. Each sender holds one message in memory, and each connection 128 KiB.
const (
	maxClients  = 10_000
	maxSize     = 128 << 20
	maxMemory   = 1 << 30
	maxInFlight = 1_000_000
	maxRate     = 1e9
	minRate     = 1e-3
)

// defaultDuration applies without --count and --duration.
const defaultDuration = 10 * time.Second

// Check returns a usage error for the first option that is out of range or conflicts with another.
func (o *Options) Check() error {
	for _, n := range []struct {
		option             string
		value, least, most int64
	}{
		{"size", o.Size, load.MinSize, maxSize},
		{"count", int64(o.Count), 1, math.MaxInt64 / 4},
		{"senders", int64(o.Senders), 1, maxClients},
		{"receivers", int64(o.Receivers), 0, maxClients},
		{"in-flight", int64(o.InFlight), 1, maxInFlight},
		{"credit", int64(o.Credit), 1, maxInFlight},
	} {
		if o.Given(n.option) && (n.value < n.least || n.value > n.most) {
			return cli.UsageError(fmt.Sprintf("argument --%s: must be from %d to %d", n.option, n.least, n.most))
		}
	}
	if _, err := client.ParseURL(o.ReceiverBus); o.Given("receiver-bus") && (err != nil || o.ReceiverBus == "") {
		return cli.UsageError("argument --receiver-bus: must be the URL of a router, such as amqps://host:5671")
	}
	isFresh, holders := o.Address == "", int64(o.Senders)
	isPlain := isFresh && !o.Queue && !o.Given("address-prefix")
	if o.Request {
		holders += int64(o.Receivers)
	}
	for _, rule := range []struct {
		broken bool
		text   string
	}{
		{!isFresh && !o.AllowShared, fmt.Sprintf("bench would consume other applications' messages at '%s', and their consumers would get its messages. "+
			"Omit the address to use a fresh one, use --queue for a fresh queue, or add --allow-shared", o.Address)},
		{!isFresh && o.Queue, "--queue creates a queue with a fresh name, and cannot be combined with an ADDRESS"},
		{!isFresh && o.Given("address-prefix"), "--address-prefix starts a fresh name, and cannot be combined with an ADDRESS"},
		{o.Prefix == "" || strings.ContainsAny(o.Prefix, "*#"), "argument --address-prefix: must not be empty or have a wildcard"},
		{o.Given("duration") && o.Duration.Duration() < time.Millisecond, "argument --duration: must be at least 1ms"},
		{o.Given("rate") && !(o.Rate >= minRate && o.Rate <= maxRate), "argument --rate: must be from 0.001 to 1000000000; omit it for the highest rate"},
		{o.Given("rate") && o.duration() > 0 && o.Rate*o.duration().Seconds() < 1, "--rate is too low for one message within --duration"},
		{o.Size*holders > maxMemory, "the messages would take more than 1 GiB of memory: lower --size, --senders or --receivers"},
		{isPlain && o.Durable, "--durable needs --queue, a template's --address-prefix or an ADDRESS, because a plain address stores nothing"},
		{isPlain && o.Receivers == 0, "--receivers 0 needs --queue, a template's --address-prefix or an ADDRESS, because a plain address stores nothing"},
		{o.Fanout && (o.Queue || isPlain), "--fanout needs the --address-prefix or ADDRESS of topics or multicast addresses, and no --queue"},
		{o.Receivers == 0 && o.Request, "--request cannot be combined with --receivers 0"},
		{o.Receivers == 0 && o.Fanout, "--fanout cannot be combined with --receivers 0"},
		{o.Receivers == 0 && o.Given("receiver-bus"), "--receiver-bus cannot be combined with --receivers 0"},
		{o.Receivers == 0 && o.Presettled, "--presettled cannot be combined with --receivers 0, because nothing would confirm a message"},
		{o.Fanout && o.Senders*o.Receivers > 100_000, "with --fanout, --senders times --receivers must be at most 100000"},
		{o.Request && o.Fanout, "--request cannot be combined with --fanout"},
		{o.Presettled && !o.Request && o.Given("in-flight"), "--in-flight cannot be combined with --presettled, because such messages have no outcome"},
		{!o.Queue && (o.Given("router") || o.Given("edge-router")), "--router and --edge-router select the router of --queue; --receiver-bus selects that of the receivers"},
	} {
		if rule.broken {
			return cli.UsageError(rule.text)
		}
	}
	return nil
}

// checkFanout refuses several receivers at a topic without --fanout. Such a run would end when each
// message has arrived once, so timing would decide how many copies count as repeats.
func (o *Options) checkFanout(address string, stores *load.Stores) error {
	if !stores.HasTopic.Load() || o.Receivers < 2 || o.Fanout {
		return nil
	}
	advice := "Add --fanout, or use --receivers 1"
	if o.Request {
		advice = "With --request, use --receivers 1"
	}
	return fmt.Errorf("%s is a topic, so every receiver would get every message. Nothing was sent. %s", address, advice)
}

// duration returns how long to send, or 0 if only the count limits that.
func (o *Options) duration() time.Duration {
	if o.Given("count") {
		return o.Duration.Duration()
	}
	return cmp.Or(o.Duration.Duration(), defaultDuration)
}

// config returns the run without its address, dialers and timeout.
func (o *Options) config() load.Config {
	c := load.Config{
		Senders: o.Senders, Receivers: o.Receivers, Size: int(o.Size), Durable: o.Durable, Presettled: o.Presettled,
		Duration: o.duration(), Rate: o.Rate, InFlight: o.InFlight, Credit: o.Credit,
		Request: o.Request, Fanout: o.Fanout, TakeForeign: o.Address != "", AskForQueue: !o.AllowShared,
	}
	if o.Given("count") {
		c.Count = int64(o.Count)
	}
	if o.Request && o.Rate == 0 {
		c.InFlight = cmp.Or(c.InFlight, 1)
	}
	return c
}
