package bindstate

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
)

// QUEUE 3.4. A result has the reaction to each error: Ignore, Retry, GiveUp or PassOn. An error lasts for a minute, and the letter is
// in lower case if the binding passes it on after some retries.
func TestReactionToEveryEnd(t *testing.T) {
	errors := []*amqp.Error{
		queuelink.ErrLinkLost, {Condition: amqp.ErrCondResourceDeleted}, {Condition: amqp.ErrCondResourceLocked}, {Condition: amqp.ErrCondStolen},
		queuelink.ErrTakenOver, {Condition: amqp.ErrCondNotFound}, gate.ErrTooManyLinks, {Condition: amqp.ErrCondUnauthorizedAccess},
	}
	for name, c := range map[string]struct {
		m      Machine
		e      End
		outage bool
		want   string
	}{
		"queue":                      {want: "RRPRPPPP"},
		"template":                   {m: Machine{Node: Node{Template: true}}, want: "RPPRPPPP"},
		"relay":                      {m: Machine{Kind: Relay}, want: "PPPPPPPP"},
		"leaving":                    {m: Machine{State: Leaving}, want: "RGGRRGRG"},
		"closed":                     {m: Machine{State: Closed}, want: "IIIIIIII"},
		"new subscriber":             {e: End{Subscriber: true}, want: "RPrRPPPP"},
		"subscriber with an id":      {e: End{Subscriber: true, Exclusive: true, Contest: time.Second}, want: "RPRRrPPP"},
		"temporary":                  {e: End{Temporary: true}, want: "RPPRPPPP"},
		"temporary after an outage":  {e: End{Temporary: true}, outage: true, want: "RPPRPrPP"},
		"temporary with its creator": {e: End{Temporary: true, LocalCreator: true, CreatorDown: true}, want: "RRPRPrPP"},
	} {
		var got []byte
		for _, err := range errors {
			var a Attempts
			if c.outage {
				a.Outage()
			}
			c.e.Err, c.e.Now = err, time.Unix(0, 0)
			letter := "IRGP"[a.Ended(c.m, c.e)]
			for letter == 'R' && c.e.Now.Unix() < 60 {
				c.e.Now = c.e.Now.Add(a.NextDelay())
				letter = "IRGr"[a.Ended(c.m, c.e)]
			}
			got = append(got, letter)
		}
		if string(got) != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
