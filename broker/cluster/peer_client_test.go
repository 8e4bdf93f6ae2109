package cluster

import (
	"net"
	"testing"
)

type countingConn struct {
	net.Conn
	reads int
}

func (c *countingConn) Read(b []byte) (int, error) {
	c.reads++
	return c.Conn.Read(b)
}

func TestStatusIsReadAtOnce(t *testing.T) {
	own, other := net.Pipe()
	defer own.Close()
	go func() {
		defer other.Close()
		if readJSONLine(other, new(hello)) == nil {
			writeJSONLine(other, reply{Status: &Status{Member: "B"}})
		}
	}()
	c, r := &countingConn{Conn: own}, new(reply)
	if err := exchangeHello(c, hello{Want: wantStatus}, r); err != nil || r.Status.Member != "B" || c.reads != 1 {
		t.Errorf("got %+v, %v after %d reads", r, err, c.reads)
	}
}
