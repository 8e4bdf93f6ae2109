package main

import (
	"flag"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/tools/load"
)

var (
	props      = flag.Int("props", 0, "application properties of a message: p0 = 'value-0' and so on")
	anonymous  = flag.Bool("anonymous", false, "senders have no target, and each message names the address")
	priorities = flag.Bool("priorities", false, "messages take the priorities 0 to 9 in turn")
	delay      = flag.Int("delay", 0, "delivery delay of a message, in milliseconds")
	selector   = flag.String("selector", "", "JMS selector of every receiver")
	spread     = flag.Bool("spread", false, "sender and receiver i use the address with i appended")
)

// shape returns the termini and the messages that the flags describe.
func shape(address string) load.Lab {
	addressOf := func(i int) amqp.Opt[string] {
		if *spread {
			return amqp.Some(fmt.Sprint(address, i))
		}
		return amqp.Some(address)
	}
	var capabilities amqp.Raw
	if *subscribe {
		capabilities = amqp.AppendSymbol(nil, "topic")
	}
	lab := load.Lab{
		Source: func(i int) amqp.Source {
			s := amqp.Source{Address: addressOf(i), Capabilities: capabilities}
			if *subscribe {
				s.Durable, s.ExpiryPolicy = amqp.Some[uint32](2), "never" // 2 is unsettled-state
			}
			if *selector != "" {
				const selectorFilter uint64 = 0x468c_0000_0004
				filter := amqp.Described{Descriptor: selectorFilter, Value: *selector}
				s.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("jms-selector"), Value: filter}})
			}
			return s
		},
		Target: func(i int) amqp.Target {
			if *anonymous {
				return amqp.Target{}
			}
			return amqp.Target{Address: addressOf(i), Capabilities: capabilities}
		},
		Sections: func(i int) amqp.Message { return sections(addressOf(i)) },
	}
	if *priorities || *traced >= 0 || *readings {
		lab.Vary = vary
	}
	return lab
}

// sections returns a message without its body.
func sections(address amqp.Opt[string]) (m amqp.Message) {
	if *durable || *priorities {
		m.Header = &amqp.Header{Durable: *durable}
	}
	if *priorities {
		m.Header.Priority = amqp.Some[uint8](9)
	}
	if *delay > 0 {
		m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: int64(*delay)}}
	}
	if *anonymous {
		m.Properties = &amqp.Properties{To: address}
	}
	for i := range *props {
		m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: fmt.Sprint("p", i), Value: fmt.Sprint("value-", i)})
	}
	if *traced >= 0 {
		m.ApplicationProperties = append(m.ApplicationProperties,
			amqp.MapEntry{Key: "traceparent", Value: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"})
	}
	return m
}

// vary changes the parts of an encoded message that differ from one message to the next.
func vary(message []byte, seq uint64) {
	at, _ := amqp.WalkMessage(message, amqp.DepthApplicationProperties, true) // sections has built it
	if *priorities {
		message[at.Header.End-1] = byte(seq % 10) // the priority is the header's last field
	}
	if *traced >= 0 {
		sampled := &message[at.ApplicationProperties.End-1] // the last digit of the traceparent
		*sampled = '0'
		if seq%100 < uint64(*traced) {
			*sampled = '1'
		}
	}
	if *readings {
		copy(message[len(message)-*size:], reading(int(seq)))
	}
}
