package forward

import (
	"bytes"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// No process returns to a snapshot here. Instead the network turns the messages "new-N" into "old-N"
// with other tags, and the sender gets no outcomes. The target then has what a sender would have
// sent between its snapshot and its return to it, under the numbers that the sender uses again.

// rewriteAsOld makes that change to the frames in a segment, in place.
func rewriteAsOld(segment []byte, change func(*queuelink.Stamped)) {
	for {
		h, ok, err := amqp.ParseFrameHeader(segment, math.MaxUint32)
		if !ok || err != nil || int(h.Size) > len(segment) {
			return
		}
		frame := segment[amqp.FrameHeaderSize:h.Size]
		segment = segment[h.Size:]
		p, _, _ := amqp.DecodePerformative(frame)
		transfer, isTransfer := p.(*amqp.Transfer)
		body := bytes.Index(frame, []byte("new-"))
		if !isTransfer || body < 0 {
			continue
		}
		tag := frame[bytes.Index(frame, transfer.DeliveryTag):][:len(transfer.DeliveryTag)]
		position, m := queuelink.ParseForwardTag(tag)
		if m.Stamp.Arrived != 0 && len(tag) == len(queuelink.AppendForwardTag(nil, position, m)) && tag[0] == 0 {
			change(&m)
			copy(tag, queuelink.AppendForwardTag(nil, position, m))
		} else if m, _ = queuelink.ParseNumber(tag); m.Number != 0 { // it starts with the number's lowest byte, which is not 0
			change(&m)
			copy(tag, queuelink.AppendNumber(nil, queuelink.Stamped{Number: m.Number, Stamp: queuelink.Stamp{Nonce: m.Stamp.Nonce}}, false))
		} else {
			continue // from a client
		}
		copy(frame[body:], "old-")
	}
}

// QUEUE 9.10
func TestAReusedNumberIsNoDuplicate(t *testing.T) {
	sameClock := func(m *queuelink.Stamped) { m.Stamp.Nonce ^= 0x55 }
	otherClock := func(m *queuelink.Stamped) { m.Stamp.Nonce, m.Stamp.Arrived = m.Stamp.Nonce^0x55, m.Stamp.Arrived+1 }
	furtherAhead := func(m *queuelink.Stamped) {
		if m.Number == 3 { // the second old message stands for the last of twenty
			m.Number += 18
		}
	}
	for _, c := range []struct {
		name, to, fault string
		change          func(*queuelink.Stamped)
	}{
		{"site, equal clocks", "outbox", "", sameClock},
		{"site, more old messages than new", "outbox", "", furtherAhead},
		{"site", "outbox", "target crashes", sameClock},
		{"site", "outbox", "source crashes", otherClock},
		{"site, more old messages than new", "outbox", "source crashes", furtherAhead},
		{"client's router", "orders", "", sameClock},
		{"client's router, more old messages than new", "orders", "", furtherAhead},
		{"client's router", "orders", "target crashes", sameClock},
		{"client's router", "orders", "target restarts", sameClock},
	} {
		for _, target := range []string{"interior", "cluster"} {
			Simulated(t, fmt.Sprint(c.name, "/", c.fault, "/", target), func(t *Simulation) {
				var rewrites atomic.Bool
				t.Network.Observe(func(segment []byte) {
					rig.KeepFramesPlain(segment)
					if rewrites.Load() {
						rewriteAsOld(segment, c.change)
					}
				})
				n := configure(t, "edge", target, []string{outbox}, []string{orders}).start()
				sender := n.source.Host().Connect(t).Sender(Named, c.to)
				sender.Put(Text("before"))
				await(n.target.Host(), "orders", Attributes{"msgDepth": 1})
				n.awaitOutbox(0)

				unblockOutcomes := t.Network.Block(n.source.Downlink)
				rewrites.Store(true)
				sent := []*Delivery{sender.Send(Text("new-0")), sender.Send(Text("new-1"))}
				await(n.target.Host(), "orders", Attributes{"msgDepth": 3})
				rewrites.Store(false)
				unblockMessages := t.Network.Block(n.source.Uplink)
				sent = append(sent, sender.Send(Text("new-2")))
				time.Sleep(100 * time.Millisecond)
				heal := n.cut()
				unblockOutcomes()
				unblockMessages()
				if c.fault != "" {
					faults[c.fault](n, n.source.Host(), n.target.Host())
				}
				heal()

				for _, d := range sent {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
				n.expect("before", "old-0", "old-1", "new-0", "new-1", "new-2")
			})
		}
	}
}

// QUEUE 9.10: the message with the reused number has overtaken one from before the snapshot, which the target thus got last.
func TestAReusedNumberOfAHigherPriorityIsNoDuplicate(t *testing.T) {
	Simulate(t, time.Millisecond, func(t *Simulation) {
		var rewrites atomic.Bool
		t.Network.Observe(func(segment []byte) {
			rig.KeepFramesPlain(segment)
			if rewrites.Load() {
				rewriteAsOld(segment, func(m *queuelink.Stamped) { m.Stamp.Nonce, m.Stamp.Arrived = m.Stamp.Nonce^0x55, m.Stamp.Arrived+1 })
			}
		})
		n := configure(t, "edge", "interior", []string{ForwardingQueue("outbox", "orders", Attributes{"priorities": 10})}, []string{orders}).start()
		s := n.source.Host().Connect(t)
		sender, control := s.Sender(Named, "outbox"), s.Controller()
		sender.Put(Text("before"))
		await(n.target.Host(), "orders", Attributes{"msgDepth": 1})
		n.awaitOutbox(0)

		urgent := Durable("new-urgent")
		urgent.Header.Priority = amqp.Some[uint8](9)
		x := control.Declare()
		x.Post(sender, Text("slow"), urgent)
		unblockOutcomes := t.Network.Block(n.source.Downlink)
		rewrites.Store(true)
		x.Commit()
		await(n.target.Host(), "orders", Attributes{"msgDepth": 3})
		rewrites.Store(false)
		heal := n.cut()
		unblockOutcomes()
		faults["source crashes"](n, n.source.Host(), n.target.Host())
		heal()
		n.expect("before", "old-urgent", "slow", "new-urgent", "slow")
	})
}
