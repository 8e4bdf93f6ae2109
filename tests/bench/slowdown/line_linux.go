package main

import (
	"net"
	"runtime"
	"slices"
)

// relay connects each client of port to target. Unlike longlink, it has no bottleneck.
func relay(d delay, port, target string) {
	runtime.GOMAXPROCS(1) // so that no thread spins
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	check(err)
	for {
		near, err := listener.Accept()
		check(err)
		far, err := net.Dial("tcp", "127.0.0.1:"+target)
		if err != nil {
			near.Close()
			continue
		}
		go carry(d, near, far)
		go carry(d, far, near)
	}
}

// carry copies one direction of a connection.
func carry(d delay, from, to net.Conn) {
	flight := make(chan action, 4096)
	defer close(flight)
	go perform(flight)
	buffer := make([]byte, 128<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			flight <- action{d.fromNow(), func() { to.Close() }}
			return
		}
		data := slices.Clone(buffer[:n])
		flight <- action{d.fromNow(), func() { to.Write(data) }} // the reader of that end notices a failure
	}
}
