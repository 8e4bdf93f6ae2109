package main

import (
	"bufio"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"time"
)

// openPath attaches a receiver that calls got, and returns a sender to it. The program fails if either is closed.
func openPath(from, to, address string, t *tally, got func(int)) *sender {
	c := attach(to, "recv-"+address, true, address)
	go func() {
		receive(c, 0, t, got)
		log.Fatal("the receiver was closed")
	}()
	s := newSender(attach(from, "send-"+address, false, address))
	go func() {
		s.read(t, func() {}, func() {})
		log.Fatal("the sender was closed")
	}()
	return s
}

// sendSteadily implements -steady.
func sendSteadily(from, to, address string) {
	time.AfterFunc(*deadline, func() { log.Fatal("the deadline has passed") })
	var t tally
	var interval time.Duration
	if *rate > 0 {
		interval = time.Duration(float64(time.Second) / *rate)
	}
	go openPath(from, to, address, &t, func(int) {}).run(math.MaxInt, interval, &t)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		fmt.Printf("{\"received\": %d}\n", t.received.Load())
	}
}

// timeRequests implements -request.
func timeRequests(from, to, address string) {
	time.AfterFunc(*deadline, func() { log.Fatal("the deadline has passed") })
	var t tally
	replies := make(chan int)
	server := openPath(to, from, address+".reply", &t, func(n int) { replies <- n })
	client := openPath(from, to, address, &t, func(n int) { server.run(n, 0, &t) })
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		began := time.Now()
		client.run(1, 0, &t)
		<-replies
		fmt.Printf("{\"seconds\": %f}\n", time.Since(began).Seconds())
	}
}

// reading returns 200 bytes of JSON from one of 50 sensors, with a time, a sequence number and five random values.
func reading(n int) []byte {
	at := start.Add(time.Duration(100*n+rand.IntN(100)) * time.Millisecond).UTC().Format("2006-01-02T15:04:05.000Z")
	return fmt.Appendf(nil, `{"deviceId":"sensor-%04d","site":"plant-west-7","timestamp":%q,"sequence":%d,`+
		`"temperature":%.2f,"humidity":%.1f,"pressure":%.1f,"battery":%.2f,"rssi":%d,"status":"ok"}`,
		rand.IntN(50), at, 1_000_000+n, 15+15*rand.Float64(), 30+40*rand.Float64(), 1000+30*rand.Float64(), 3+rand.Float64(), -50-rand.IntN(40))
}
