package succession

import (
	"fmt"
	"testing"
	"time"
)

// A stillHost is a router at which no time passes.
type stillHost struct{}

func (stillHost) Now() time.Duration                   { return 0 }
func (stillHost) Post(func())                          {}
func (stillHost) AfterHeartbeat(time.Duration, func()) {}
func (stillHost) Announce(string, string, bool)        {}

// A notingConn notes the last decision about it.
type notingConn struct{ result string }

func (*notingConn) Signs() (_, _ time.Duration) { return 0, time.Hour }
func (*notingConn) Patience() time.Duration     { return time.Second }
func (*notingConn) IdleTimeout() time.Duration  { return time.Minute }
func (*notingConn) Place() string               { return "" }
func (c *notingConn) Admit(string, bool)        { c.result = "admitted" }
func (c *notingConn) Replace()                  { c.result = "replaced" }
func (c *notingConn) Expire()                   { c.result = "expired" }
func (c *notingConn) TurnAway(string)           { c.result = "turned away" }
func (c *notingConn) Displace(string)           { c.result = "displaced" }
func (c *notingConn) Refuse(_, _ string)        { c.result = "refused" }

// EDGE 7.2: few claims wait for an id, and they keep out no claim with a better right.
func TestCrowdedID(t *testing.T) {
	for _, tt := range []struct {
		name            string
		crowdWasRefused bool
		title           Title
		predecessors    []Ticket
		want            string
	}{
		{"one more", false, Allowed, nil, "turned away"},
		{"a lesser title", false, Unnamed, nil, "displaced"},
		{"a better title", false, Assigned, nil, "admitted"},
		{"the holder's successor", false, Allowed, []Ticket{"holder"}, "admitted"},
		{"a restarted site among refused routers", true, Allowed, nil, "waits"},
	} {
		table := NewTable(stillHost{})
		table.Claim(&notingConn{}, "shop", Allowed, Statement{Ticket: "holder"})
		for i := range 100 {
			table.Claim(&notingConn{}, "shop", Allowed, Statement{Ticket: Ticket(fmt.Sprint(i)), wasRefused: tt.crowdWasRefused})
		}
		c := &notingConn{"waits"}
		table.Claim(c, "shop", tt.title, Statement{Ticket: "new", predecessors: tt.predecessors})
		if c.result != tt.want || len(table.ofConn) > 1+maxWaiting {
			t.Errorf("%s: %s among %d claims, want %s", tt.name, c.result, len(table.ofConn), tt.want)
		}
	}
}
