package main

import (
	"bufio"
	"fmt"
	"log"
	"math"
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
