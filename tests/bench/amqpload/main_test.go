package main

import (
	"bufio"
	"bytes"
	"flag"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func TestIdleCountsNoRefusedLink(t *testing.T) {
	for name, source := range map[string]*amqp.Source{"attached": {}, "refused": nil} {
		frame := amqp.AppendFrame(nil, 0, 0, &amqp.Attach{Name: "l0", Source: source, InitialDeliveryCount: amqp.Some[uint32](0)})
		if err := expect(bufio.NewReader(bytes.NewReader(frame)), amqp.CodeAttach); (err != nil) != (source == nil) {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}

func TestNoFlagIsSilentlyIgnored(t *testing.T) {
	for line, isValid := range map[string]bool{
		"host:1 q":                   true,
		"-direct":                    true,
		"-senders 0 host:1 q":        true,
		"-steady -readings host:1 q": true,
		"host:1":                     false,
		"host:1 q -durable":          false,
		"-senders -1 host:1 q":       false,
		"-credit 0 host:1 q":         false,
		"-idle 1 -ws host:1 q":       false,
		"-readings host:1 q":         false,
	} {
		flags := flag.NewFlagSet("", flag.PanicOnError)
		flag.VisitAll(func(f *flag.Flag) { flags.Var(f.Value, f.Name, "") })
		flags.Parse(strings.Fields(line))
		if err := checkUsage(flags.Args()); (err == nil) != isValid {
			t.Errorf("%s: got the error %v, want valid = %v", line, err, isValid)
		}
		flags.Visit(func(f *flag.Flag) { f.Value.Set(flag.Lookup(f.Name).DefValue) })
	}
}
