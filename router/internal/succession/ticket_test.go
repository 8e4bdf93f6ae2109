package succession

import (
	"reflect"
	"testing"
	"time"

	"qdrouter/amqp"
)

func mustRead(t *testing.T, properties amqp.Raw) Statement {
	t.Helper()
	s, ok := Read(properties)
	if !ok {
		t.Fatalf("no statement in %q", properties)
	}
	return s
}

// EDGE 7.1: a router replaces its latest ended connections, and none that is open.
func TestBookRevealsOnlyEndedConnections(t *testing.T) {
	var book Book
	var tickets []Ticket
	for i := range 5 {
		secret, properties := book.Begin()
		tickets = append(tickets, mustRead(t, properties).Ticket)
		if i < 4 {
			book = book.Ended(secret)
		}
	}
	_, properties := book.Begin()
	for i, want := range []bool{false, true, true, true, false} {
		if got := mustRead(t, properties).Replaces(tickets[i]); got != want {
			t.Errorf("connection %d is replaced: %v, want %v", i, got, want)
		}
	}
}

// EDGE 7.1: a router states a refusal as long as it names the refused connection, unless it has been admitted since.
func TestBookStatesARefusal(t *testing.T) {
	states := func(b Book) bool {
		_, properties := b.Begin()
		return mustRead(t, properties).wasRefused
	}
	book := Book{}.Refused("a").Ended("a")
	if states(Book{}) || states(book.Admitted()) {
		t.Error("a router that is no duplicate states a refusal")
	}
	for i, want := range []bool{true, true, true, false} {
		if got := states(book); got != want {
			t.Errorf("after %d more connections, the refusal is stated: %v, want %v", i, got, want)
		}
		book = book.Ended("later")
	}
}

// A ticket is announced to all routers, so knowing it must give no power.
func TestTicketIsNoSecret(t *testing.T) {
	_, properties := Book{}.Begin()
	ticket := mustRead(t, properties).Ticket
	forged := amqp.AppendValue(nil, amqp.Map{{Key: property, Value: amqp.List{string(ticket), string(ticket), ""}}})
	if s := mustRead(t, forged); s.Replaces(ticket) || s.Replaces("") {
		t.Errorf("%+v replaces a connection whose secret it lacks", s)
	}
}

func TestReadRefusesMalformedTickets(t *testing.T) {
	for _, value := range []any{nil, "text", amqp.List{}, amqp.List{1.5}, amqp.List{"short"}, amqp.List{"AAAAAAAA/AAAA,AA"}, amqp.List{"AAAAAAAA\nAAAAAAAA"}} {
		if s, ok := Read(amqp.AppendValue(nil, amqp.Map{{Key: property, Value: value}})); ok {
			t.Errorf("%v is read as %+v", value, s)
		}
	}
}

// EDGE 7.6.
func TestAnnouncement(t *testing.T) {
	const key = "Me$queues/edge/par/1500/own,one,two/shops/1"
	c := &claim{Statement{"own", []Ticket{"one", "two"}, true}, "shops/1", Assigned, proven, 1500 * time.Millisecond}
	if c.key() != key || !IsAnnouncement(key) || !reflect.DeepEqual(parseKey(key), c) {
		t.Errorf("the key is %s, and %s is read as %+v", c.key(), key, parseKey(key))
	}
	for _, malformed := range []string{"", "pa/0/own", "p/0/own/id", "xa/0/own/id", "pa/long/own/id"} {
		if got := parseKey(keyPrefix + malformed); got != nil {
			t.Errorf("%q is read as %+v", malformed, got)
		}
	}
}
