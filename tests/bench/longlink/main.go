// Longlink imitates a wide-area link to a port of 127.0.0.1, for distance.py.
//
//	longlink -to 5672 -trip 80ms -mbit 100                  # a proxy, which acts as an ideal TCP
//	longlink -to 5672 -trip 80ms -mbit 100 -tun t -loss 1   # carries the packets of a TUN device
//
// It answers each line of its input with a JSON object that has its port and counters, and exits at the end of the input.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

var (
	target = flag.Int("to", 0, "port at the far end")
	trip   = flag.Duration("trip", 80*time.Millisecond, "round-trip time")
	mbit   = flag.Float64("mbit", 100, "Mbit/s in each direction")
	buffer = flag.Duration("buffer", 20*time.Millisecond, "how long data may wait for the bottleneck")
	device = flag.String("tun", "", "create this TUN device, and carry its packets")
	loss   = flag.Float64("loss", 0, "with -tun: per cent of the packets that are lost")
)

// A link has a lane to the target, and one back.
type link struct {
	out, back   lane
	connections atomic.Int64
}

// A lane is the bottleneck of one direction.
type lane struct {
	delivered atomic.Int64 // bytes

	mu     sync.Mutex
	idleAt time.Time
}

// A parcel is data in flight.
type parcel struct {
	data    []byte
	arrival time.Time
}

// fullFor returns the time until the buffer has space.
func (l *lane) fullFor() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(0, time.Until(l.idleAt)) - *buffer
}

// admit schedules a copy of data behind what the lane already has.
func (l *lane) admit(data []byte) parcel {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.idleAt = now.Add(max(0, l.idleAt.Sub(now)) + time.Duration(float64(len(data))/bytesPerSecond()*1e9))
	return parcel{slices.Clone(data), l.idleAt.Add(*trip / 2)}
}

// deliver writes each parcel at its time, until the channel is closed.
func (l *lane) deliver(flight <-chan parcel, to io.Writer) {
	for p := range flight {
		time.Sleep(time.Until(p.arrival))
		n, _ := to.Write(p.data) // the reader of that end notices a failure
		l.delivered.Add(int64(n))
	}
}

func bytesPerSecond() float64 { return *mbit * 1e6 / 8 }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *target <= 0 || *mbit <= 0 || *buffer <= 0 || (*loss > 0 && *device == "") {
		log.Fatal("-to, -mbit and -buffer must be positive, and -loss needs -tun")
	}
	var l link
	port := *target
	if *device == "" {
		port = l.startProxy()
	} else {
		go l.carryPackets(openDevice(*device))
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		check(json.NewEncoder(os.Stdout).Encode(map[string]any{
			"port": port, "out": l.out.delivered.Load(), "back": l.back.delivered.Load(), "connections": l.connections.Load()}))
	}
}
