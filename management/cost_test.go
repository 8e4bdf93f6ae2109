package management

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"qdrouter/amqp"
)

// The allowed cost of a request to an agent with 100 links: a fixed part, and a part per byte of the request. Work is measured as
// CPU time of the serving thread, which does not depend on the machine's load. The limit is far above linear work.
const (
	fixedBytes, bytesPerByte = 16 << 20, 200
	fixedCPU, cpuPerByte     = 2 * time.Second, 10 * time.Microsecond
)

func threadCPU(t *testing.T) time.Duration {
	const rusageThread = 1
	var u syscall.Rusage
	if err := syscall.Getrusage(rusageThread, &u); err != nil {
		t.Skip("no CPU time for threads:", err)
	}
	return time.Duration(u.Utime.Nano())
}

// multiply encodes count copies of item in one of the ways in which a request can be large.
func multiply(shape uint8, item []byte, count int) any {
	compound := func(code byte, head []byte) amqp.Raw {
		b := binary.BigEndian.AppendUint32([]byte{code}, uint32(4+len(head)+count*len(item)))
		b = binary.BigEndian.AppendUint32(b, uint32(count))
		return append(append(b, head...), bytes.Repeat(item, count)...)
	}
	switch shape % 4 {
	case 0: // a list of encoded values
		return compound(0xd0, nil)
	case 1: // an array of arrays
		return compound(0xf0, []byte{0xe0})
	case 2:
		return strings.Repeat(string(item), count)
	}
	m := make(amqp.Map, count)
	for i := range m {
		m[i] = amqp.MapEntry{Key: fmt.Sprint(string(item), i), Value: amqp.Map{}}
	}
	return m
}

// FuzzRequestCost fails on a request whose allocations or CPU time are out of proportion to its size. The request has the
// properties "key=value,…" and one large value, which is the body if key is empty, a property if key ends in "=", and otherwise an
// attribute in the body.
func FuzzRequestCost(f *testing.F) {
	const list, arrays, text, entries = uint8(0), uint8(1), uint8(2), uint8(3)
	name := amqp.AppendString(nil, "type")
	f.Add("operation=QUERY,entityType=router.link", "attributeNames", list, name, uint16(20_000))
	f.Add("operation=QUERY", "attributeNames", list, name, uint16(100))
	f.Add("operation=QUERY,entityType=router.link", "withAny=", text, []byte("type,"), uint16(60_000))
	f.Add("operation=QUERY", "entityType=", text, []byte("link"), uint16(60_000))
	f.Add("operation=READ", "", arrays, []byte{2, 16, 0x45}, uint16(60_000))
	f.Add("operation=READ", "name=", text, []byte("n"), uint16(60_000))
	f.Add("operation=CREATE,type=listener", "", entries, []byte("port"), uint16(20_000))
	f.Add("operation=CREATE,type=listener", "", entries, []byte("p"), uint16(maxEntries))
	f.Add("operation=CREATE,type=listener", "", entries, bytes.Repeat([]byte("port"), 50_000), uint16(1))
	f.Add("operation=CREATE,type=listener", "openProperties", entries, []byte("p"), uint16(20_000))
	f.Add("operation=CREATE,type=vhost,name=h", "groups", entries, []byte("g"), uint16(5000))
	f.Add("operation=CREATE,type=router.config.address", "pattern", text, []byte("#.a."), uint16(60_000))
	f.Add("operation=UPDATE,name=log/AGENT", "enable", text, []byte("info,"), uint16(60_000))
	f.Fuzz(func(t *testing.T, properties, key string, shape uint8, item []byte, count uint16) {
		if len(item)*int(count) > 4<<20 || strings.Contains(key, "dataDir") { // a broker would create that directory
			t.Skip()
		}
		p, body := props(strings.Split(properties, ",")...), multiply(shape, item, int(count))
		if property, ok := strings.CutSuffix(key, "="); ok {
			p, body = append(p, amqp.MapEntry{Key: property, Value: body}), nil
		} else if key != "" {
			body = attrs(key, body)
		}
		message := encodeRequest("r", nil, p, body)
		b := queryFixture(t, 100)

		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := threadCPU(t)
		b.serve(queuedRequest{message: message, connection: 7, settle: func(amqp.Raw) {}})
		cpu := threadCPU(t) - began
		runtime.ReadMemStats(&after)
		for _, broker := range b.server.brokers {
			broker.Close()
		}

		if got, limit := after.TotalAlloc-before.TotalAlloc, uint64(fixedBytes+bytesPerByte*len(message)); got > limit {
			t.Errorf("a request of %d bytes allocated %d; the limit is %d", len(message), got, limit)
		}
		if limit := fixedCPU + cpuPerByte*time.Duration(len(message)); cpu > limit {
			t.Errorf("a request of %d bytes took %v of CPU time; the limit is %v", len(message), cpu, limit)
		}
	})
}
