package transport

import (
	"net"
	"runtime"
	"runtime/metrics"
	"sync"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/sockettest"
	"qdrouter/internal/testkit/testsize"
)

// The runtime halves a stack only while a quarter of it holds the frames and a reserve of 800 bytes. So
// an idle connection keeps 16 KiB instead of 8 if its frames, with the server's 500 bytes, exceed 3,296.
func TestIdleConnectionUsesLittleStack(t *testing.T) {
	if testsize.Race {
		t.Skip("the race detector enlarges stack frames")
	}
	const connections, most = 100, 2600
	usedStack := func() int {
		runtime.GC()
		sample := []metrics.Sample{{Name: "/gc/scan/stack:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	in := &Incoming{Router: newRouter(t), Limit: testTimeout, Log: noLog{}}
	var served sync.WaitGroup
	defer served.Wait()
	before := usedStack()
	for range connections {
		ours, theirs := sockettest.TCPPair(t)
		defer theirs.Close()
		served.Go(func() { in.Serve(ours, nil) })
		exchangeOpens(t, theirs)
	}
	if each := (usedStack() - before) / connections; each > most {
		t.Errorf("an idle connection uses %d bytes of stack; want at most %d", each, most)
	}
}

func exchangeOpens(t *testing.T, nc net.Conn) {
	t.Helper()
	if _, err := nc.Write(append(amqp.HeaderAMQP[:], frame(0, &amqp.Open{ContainerID: "client"})...)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the header and the open
		if _, err := readNext(nc); err != nil {
			t.Fatal(err)
		}
	}
}
