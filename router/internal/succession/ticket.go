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
type Book struct{ ended []Secret }

// Begin returns the secret of a new connection, and the properties of the attach that states its
// ticket and its predecessors.
func (b Book) Begin() (Secret, amqp.Raw) {
	secret := Secret(rand.Text())
	fields := amqp.List{string(secret.ticket())}
	for _, s := range b.ended {
		fields = append(fields, string(s))
	}
	return secret, amqp.AppendValue(nil, amqp.Map{{Key: property, Value: fields}})
}

// Ended returns the book after the connection with a secret has ended.
func (b Book) Ended(s Secret) Book {
	return Book{append([]Secret{s}, b.ended[:min(len(b.ended), maxPredecessors-1)]...)}
}

// A Statement is what a router has stated about a new connection. The zero value replaces nothing,
// and nothing replaces it.
type Statement struct {
	Ticket       Ticket
	predecessors []Ticket // the connections whose secrets the router has revealed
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
	s.Ticket = Ticket(ticket)
	for _, field := range fields[1:min(len(fields), 1+maxPredecessors)] {
		if secret, ok := field.(string); ok && Secret(secret).ticket() != s.Ticket {
			s.predecessors = append(s.predecessors, Secret(secret).ticket())
		}
	}
	return s, true
}

// Replaces reports whether the statement proves that the connection with a ticket is abandoned.
func (s Statement) Replaces(t Ticket) bool { return slices.Contains(s.predecessors, t) }
