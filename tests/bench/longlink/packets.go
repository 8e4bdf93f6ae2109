package main

import (
	"encoding/binary"
	"io"
	"math/bits"
	"math/rand/v2"
	"syscall"
)

// carryPackets hands each TCP packet back to the kernel with its source and destination addresses exchanged, which keeps its checksums.
// An address that is routed to the device thus stands for this host at a distance. A full buffer drops packets.
func (l *link) carryPackets(device io.ReadWriter) {
	const plainIPv4, headers, protocolAt, addressesAt, portsAt = 0x45, 40, 9, 12, 20
	out, back := make(chan parcel, 1<<16), make(chan parcel, 1<<16)
	go l.out.deliver(out, device)
	go l.back.deliver(back, device)
	sources := map[uint16]bool{}
	p := make([]byte, 1<<16)
	for {
		n, err := device.Read(p)
		check(err)
		if n < headers || p[0] != plainIPv4 || p[protocolAt] != syscall.IPPROTO_TCP {
			continue
		}
		way, flight := &l.back, back
		if int(binary.BigEndian.Uint16(p[portsAt+2:])) == *target {
			way, flight = &l.out, out
			sources[binary.BigEndian.Uint16(p[portsAt:])] = true
			l.connections.Store(int64(len(sources)))
		}
		lost := 100*rand.Float64() < *loss
		if !lost && way.fullFor() <= 0 {
			binary.BigEndian.PutUint64(p[addressesAt:], bits.RotateLeft64(binary.BigEndian.Uint64(p[addressesAt:]), 32))
			flight <- way.admit(p[:n])
		}
	}
}
