package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"time"

	"qdrouter/tools/load"
)

var start = time.Now()

// openPath starts an endless run with one sender and one receiver. The program fails if it ends.
func openPath(c load.Config) *load.Run {
	c.Senders, c.Receivers, c.Count = 1, 1, 0
	ctx, cancel := context.WithDeadline(context.Background(), start.Add(*deadline))
	run, err := load.Start(ctx, c)
	check(err)
	go func() {
		defer cancel()
		log.Fatal(run.Wait(ctx))
	}()
	return run
}

// sendSteadily implements -steady.
func sendSteadily(c load.Config) {
	run := openPath(c)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		counts, _ := run.Progress()
		fmt.Printf("{\"received\": %d}\n", counts.Received+counts.Foreign) // a reading has no stamp
	}
}

// timeRequests implements -request.
func timeRequests(requests, replies load.Config) {
	answered := make(chan int)
	replies.Lab.OnDemand, replies.Lab.Received = true, func(n int) { answered <- n }
	server := openPath(replies)
	requests.Lab.OnDemand, requests.Lab.Received = true, func(n int) { server.Permit(int64(n)) }
	client := openPath(requests)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		began := time.Now()
		client.Permit(1)
		<-answered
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
