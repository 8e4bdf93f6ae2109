package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"
)

const ethernetSegment = 1460

// pieceSize is what the link carries in 2 ms.
func pieceSize() int { return max(ethernetSegment, int(bytesPerSecond()/500)) }

// limitSocket keeps loopback's large segments and receive buffers from adding to the link's buffer.
func limitSocket(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		check(errors.Join(
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, ethernetSegment),
			syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 5*pieceSize()),
			disablePacing(int(fd))))
	})
}

// startProxy returns the port of the near end.
func (l *link) startProxy() int {
	config, dialer := net.ListenConfig{Control: limitSocket}, net.Dialer{Control: limitSocket}
	config.SetMultipathTCP(false) // it lacks those options
	listener, err := config.Listen(context.Background(), "tcp", "127.0.0.1:0")
	check(err)
	go func() {
		for {
			near, err := listener.Accept()
			check(err)
			far, err := dialer.Dial("tcp", fmt.Sprint("127.0.0.1:", *target))
			if err != nil {
				near.Close()
				continue
			}
			l.connections.Add(1)
			go l.out.carryStream(near, far)
			go l.back.carryStream(far, near)
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port
}

// carryStream copies one direction of a connection. It does not read while the buffer or the channel is full.
func (l *lane) carryStream(from, to net.Conn) {
	flight := make(chan parcel, 4096)
	defer close(flight)
	go func() {
		l.deliver(flight, to)
		to.Close()
	}()
	piece := make([]byte, pieceSize())
	for {
		time.Sleep(l.fullFor())
		n, err := from.Read(piece)
		if err != nil {
			return
		}
		flight <- l.admit(piece[:n])
	}
}
