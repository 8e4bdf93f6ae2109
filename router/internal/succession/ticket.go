// Package succession decides whether a router's new connection replaces an older one, and which
// connection has the id of an edge router (EDGE 7).
//
//   - ticket.go: how a router proves that it has abandoned a connection
//   - claim.go: the claim of a connection to an edge router's id, as interior routers announce it
//   - table.go: which claim holds the id, waits for it, or ends
package succession

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// property is the attach property with a [Statement]: a list of the connection's ticket and of the
// secrets of earlier connections.
const property amqp.Symbol = "qd.succession"

// refusedProperty is the attach property with which a router states that it has been refused as a duplicate.
const refusedProperty amqp.Symbol = "qd.refused"

// maxPredecessors is the number of ended connections that a router names. The attach of the latest
// may have been lost, so that the peer still has an earlier one.
const maxPredecessors = 3

// A Secret belongs to one connection. Its router reveals it only after that connection has ended.
type Secret string

// A Ticket is the digest of a Secret. It names a connection, and gives no power over it.
type Ticket string

const ticketBytes = 12

func (s Secret) ticket() Ticket {
	sum := sha256.Sum256([]byte(s))
	return Ticket(base64.RawURLEncoding.EncodeToString(sum[:ticketBytes]))
}

func (t Ticket) isValid() bool {
	digest, err := base64.RawURLEncoding.DecodeString(string(t))
	return err == nil && len(digest) == ticketBytes && len(t) == base64.RawURLEncoding.EncodedLen(ticketBytes)
}

// A Book has the secrets of a router's latest ended connections. The zero value has none.
type Book struct {
	ended   []Secret
	refused Secret // the secret of the latest connection that was refused as a duplicate; "" once a later connection is admitted
}

// Begin returns the secret of a new connection, and the properties of the attach that states its
// ticket, its predecessors, and whether one of those was refused.
func (b Book) Begin() (Secret, amqp.Raw) {
	secret := Secret(rand.Text())
	fields := amqp.List{string(secret.ticket())}
	for _, s := range b.ended {
		fields = append(fields, string(s))
	}
	properties := amqp.Map{{Key: property, Value: fields}}
	if slices.Contains(b.ended, b.refused) {
		properties = append(properties, amqp.Map{{Key: refusedProperty, Value: true}}...)
	}
	return secret, amqp.AppendValue(nil, properties)
}

// Ended returns the book after the connection with a secret has ended.
func (b Book) Ended(s Secret) Book {
	b.ended = append([]Secret{s}, b.ended[:min(len(b.ended), maxPredecessors-1)]...)
	return b
}

// Refused returns the book after the connection with a secret was refused as a duplicate. The refusal
// is forgotten with that secret, so that a router whose connections are too short to wait still gets a free id.
func (b Book) Refused(s Secret) Book { return Book{b.ended, s} }

// Admitted returns the book after a connection has got the router's id.
func (b Book) Admitted() Book { return Book{ended: b.ended} }

// A Statement is what a router has stated about a new connection. The zero value replaces nothing,
// and nothing replaces it.
type Statement struct {
	Ticket       Ticket
	predecessors []Ticket // the connections whose secrets the router has revealed
	wasRefused   bool     // the router knows that it is a duplicate; it needs no proof, because it only gives up rights
}

// Read returns the statement in the properties of an attach, and reports whether there is one.
func Read(properties amqp.Raw) (s Statement, ok bool) {
	value, _ := queuelink.Lookup(properties, property).Value()
	fields, _ := value.(amqp.List)
	if len(fields) == 0 {
		return s, false
	}
	ticket, _ := fields[0].(string)
	if !Ticket(ticket).isValid() {
		return s, false
	}
	refused, _ := queuelink.Lookup(properties, refusedProperty).Value()
	s.Ticket, s.wasRefused = Ticket(ticket), refused == true
	for _, field := range fields[1:min(len(fields), 1+maxPredecessors)] {
		if secret, ok := field.(string); ok && Secret(secret).ticket() != s.Ticket {
			s.predecessors = append(s.predecessors, Secret(secret).ticket())
		}
	}
	return s, true
}

// Replaces reports whether the statement proves that the connection with a ticket is abandoned.
func (s Statement) Replaces(t Ticket) bool { return slices.Contains(s.predecessors, t) }
