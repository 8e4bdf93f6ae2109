package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"time"
)

// sendSingly sends each message after the previous one is accepted, and reports the latency.
func sendSingly(at, address string) {
	c, err := dial(at, fmt.Sprintf("single-%d", os.Getpid()))
	check(err)
	defer c.Close()
	check(c.SetDeadline(time.Now().Add(*deadline)))
	check(c.write(attachFrame("s0", 0, false, false, address)))
	_, err = c.expect(codeFlow) // with one message in flight, credit does not run out
	check(err)

	frame := []byte{0, 0, 0, 0, 2, 0, 0, 0, 0x00, 0x53, codeTransfer, 0xc0, 11, 4, 0x43, 0x70}
	idAt := len(frame)
	frame = append(frame, 0, 0, 0, 0, 0xa0, 1, 0, 0x43)
	if *durable {
		frame = append(frame, durableHeader...)
	}
	frame = binary.BigEndian.AppendUint32(append(frame, 0x00, 0x53, 0x75, 0xb0), uint32(*size))
	frame = append(frame, make([]byte, *size)...)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)))

	took := make([]uint32, *count)
	for i := range took {
		binary.BigEndian.PutUint32(frame[idAt:], uint32(i))
		sent := now()
		check(c.write(frame))
		f, err := c.expect(codeDisposition)
		check(err)
		took[i] = uint32((now() - sent) / 100)
		for range 4 {
			f.next()
		}
		if _, state, _ := f.next(); len(state) < 3 || state[2] != 0x24 {
			log.Fatalf("message %d is not accepted: %q", i, state)
		}
	}
	slices.Sort(took)
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"status": "complete", "accepted": len(took), "latency_us_p50": percentile(took, 50), "latency_us_p99": percentile(took, 99)})
}
