package queuelink

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"strings"

	"qdrouter/amqp"
)

// Conditions of transactions (AMQP 1.0 part 4 §4.5.8). InDoubt is this product's: the commit may
// have taken effect.
const (
	UnknownID amqp.Symbol = "amqp:transaction:unknown-id"
	Rollback  amqp.Symbol = "amqp:transaction:rollback"
	InDoubt   amqp.Symbol = "qd:transaction-in-doubt"
)

// MaxTransactions is how many transactions one client may have open.
const MaxTransactions = 1000

// The id of a transaction that a router declares has a marker, the key of the client, and a random
// part that makes it impossible to guess. AMQP allows 32 bytes.
const (
	idMarker   = "qdtx"
	keyLength  = 12
	idLength   = 32
	randomSize = idLength - len(idMarker) - keyLength
)

// NewClient returns the key under which brokers account for the transactions of one client
// connection.
func NewClient() string { return randomHex(keyLength) }

// NewID returns the id of a new transaction of a client.
func NewID(client string) string {
	random := make([]byte, randomSize)
	rand.Read(random)
	return idMarker + client + string(random)
}

func randomHex(length int) string {
	b := make([]byte, length/2)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// ClientOf returns the client key in a transaction id. It reports false for an id that no router
// has declared.
func ClientOf(id string) (client string, ok bool) {
	if len(id) != idLength || !strings.HasPrefix(id, idMarker) {
		return "", false
	}
	return id[len(idMarker):][:keyLength], true
}

// ParseState returns the transaction id and the outcome of a transactional state. The outcome may
// be nil.
func ParseState(state amqp.Raw) (id string, outcome amqp.Raw) {
	fields := describedFields(state)
	if len(fields) > 0 {
		b, _ := fields[0].([]byte)
		id = string(b)
	}
	if len(fields) > 1 && fields[1] != nil {
		outcome = amqp.AppendValue(nil, fields[1])
	}
	return id, outcome
}

// State returns a transactional state.
func State(id string, outcome amqp.Raw) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{[]byte(id), outcome}})
}

// IsWork reports whether giving a delivery a transactional state is a piece of work, which the
// router and the broker both count for [Command.Work]. previous is the delivery's last
// transactional state, or nil. Every change counts, so that a commit cannot overtake the delivery's
// last outcome. A router on the path may shorten a state or its repetition, which is no change. The
// only other kind of work is a message, which counts once it is complete.
func IsWork(previous, state amqp.Raw) bool {
	return !bytes.Equal(previous, state) && !isShortened(previous, state) && !isShortened(state, previous)
}

// Declared returns the outcome declared.
func Declared(id []byte) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeDeclared), Value: amqp.List{id}})
}

// ParseDeclared returns the id in the outcome declared.
func ParseDeclared(state amqp.Raw) []byte {
	if fields := describedFields(state); len(fields) > 0 {
		id, _ := fields[0].([]byte)
		return id
	}
	return nil
}

func describedFields(r amqp.Raw) amqp.List {
	v, _ := r.Value()
	d, _ := v.(amqp.Described)
	fields, _ := d.Value.(amqp.List)
	return fields
}

// CoordinatorCapabilities are those of the router's and the broker's coordinator.
var CoordinatorCapabilities = amqp.Raw(amqp.AppendValue(nil, []amqp.Symbol{"amqp:local-transactions", "amqp:multi-txns-per-ssn"}))

// ErrAcquisition ends a link whose flow asks for transactional acquisition (AMQP 1.0 part 4
// §4.4.3).
var ErrAcquisition = &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: "transactional acquisition (txn-id in a flow) is not " +
	"supported on this link: receive without it, and acknowledge the messages in the transaction"}

// Acquires reports whether a flow asks for transactional acquisition.
func Acquires(f *amqp.Flow) bool { return !Lookup(f.Properties, "txn-id").IsNull() }

// EndedInMessage is why a transaction fails that has an incomplete message.
const EndedInMessage = "a link ended in the middle of one of the transaction's messages"

// A Request is a client's message to a coordinator: a declare or a discharge.
type Request struct {
	Declare bool
	ID      string
	Fail    bool
}

// maxRequest bounds the size of a message to a coordinator, in bytes, and so the cost of decoding
// it.
const maxRequest = 4 << 10

// ParseRequest decodes a message to a coordinator.
func ParseRequest(message []byte) (r Request, refusal *amqp.Error) {
	body, refusal := bodyOf(message)
	if refusal != nil {
		return r, refusal
	}
	d, _ := body.(amqp.Described)
	fields, _ := d.Value.(amqp.List)
	switch d.Descriptor {
	case uint64(amqp.CodeDeclare), amqp.Symbol("amqp:declare:list"):
		if len(fields) > 0 && fields[0] != nil {
			return r, &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: "distributed transactions are not supported: declare without a global-id"}
		}
		r.Declare = true
	case uint64(amqp.CodeDischarge), amqp.Symbol("amqp:discharge:list"):
		if len(fields) > 0 {
			id, _ := fields[0].([]byte)
			r.ID = string(id)
		}
		r.Fail = len(fields) > 1 && fields[1] == true
	default:
		return r, &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: "the coordinator takes declare and discharge"}
	}
	return r, nil
}

// RollbackRequest returns the message that rolls a transaction back at any coordinator.
func RollbackRequest(id string) []byte {
	body := amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{[]byte(id), true}}
	return (&amqp.Message{BodyKind: amqp.BodyValue, Body: body}).Append(nil)
}

func bodyOf(message []byte) (any, *amqp.Error) {
	if len(message) > maxRequest {
		return nil, &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: "a message to the coordinator may have at most 4096 bytes"}
	}
	m, err := amqp.DecodeMessage(message)
	if err != nil {
		return nil, &amqp.Error{Condition: amqp.ErrCondDecodeError, Description: "the message to the coordinator cannot be decoded: " + err.Error()}
	}
	return m.Body, nil
}

// An Op is a router's request to a broker about a client's transaction. It is sent on the control
// link, which the router attaches to that broker for the client's transactions.
type Op string

// The operations. A broker answers a committed transaction with the outcome declared, which carries
// its [Position], and any other with rejected. It accepts a Prepare if the transaction can still
// commit, and releases a Resolve that it cannot answer yet.
const (
	Prepare Op = "prepare" // waits until all transfers and acknowledgements have arrived, but does not commit
	Commit  Op = "commit"
	Abort   Op = "abort"
	Resolve Op = "resolve" // asks whether a commit whose answer was lost has taken effect
)

// A Command is a router's message that asks a broker to prepare, commit or abort a client's
// transaction, or to report whether it has committed.
type Command struct {
	Op Op
	ID string
	// Work is how many transfers and acknowledgements the router has forwarded in the transaction;
	// see [IsWork]. They travel on other links, so a broker commits only when it has that many.
	Work uint64
	// Since is, for Resolve, a position of the broker's journal from before the commit.
	Since Position
	// Interrupted says, for Abort, that an outage has ended the transaction, so that its
	// acknowledged messages have not failed.
	Interrupted bool
	// Early says, for Commit and Prepare, that the transaction's transfers and acknowledgements may
	// still be in transit. If they are late, the broker answers with [TooEarly] and keeps the
	// transaction open.
	Early bool
}

// TooEarly is the condition with which a broker rejects a command with [Command.Early] whose work
// has not arrived in time.
const TooEarly amqp.Symbol = "qd:commit-too-early"

// Message encodes the command.
func (c *Command) Message() []byte {
	body := amqp.List{string(c.Op), []byte(c.ID), c.Work, []byte(c.Since), c.Interrupted, c.Early}
	return (&amqp.Message{BodyKind: amqp.BodyValue, Body: body}).Append(nil)
}

// ParseCommand decodes the result of [Command.Message].
func ParseCommand(message []byte) (c Command, refusal *amqp.Error) {
	body, refusal := bodyOf(message)
	if refusal != nil {
		return c, refusal
	}
	if fields, _ := body.(amqp.List); len(fields) >= 4 {
		op, _ := fields[0].(string)
		id, _ := fields[1].([]byte)
		c.Op, c.ID = Op(op), string(id)
		c.Work, _ = fields[2].(uint64)
		c.Since, _ = fields[3].([]byte)
		c.Interrupted, c.Early = field[bool](fields, 4), field[bool](fields, 5)
	}
	if c.Op != Prepare && c.Op != Commit && c.Op != Abort && c.Op != Resolve {
		return c, &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: "a control link takes prepare, commit, abort and resolve"}
	}
	return c, nil
}

// A Position is a point in a broker's journal of commits. A router treats it as opaque, and passes
// it back when it asks whether a later commit, whose answer was lost, has taken effect.
type Position []byte

// NewPosition returns the position of an entry in the journal with that id.
func NewPosition(journal string, entry uint64) Position {
	return append(binary.BigEndian.AppendUint64(nil, entry), journal...)
}

// Split returns the id of the commit journal and the number of the entry in it. The journal is
// empty when the position is not known.
func (p Position) Split() (journal string, entry uint64) {
	if len(p) < 8 {
		return "", 0
	}
	return string(p[8:]), binary.BigEndian.Uint64(p)
}

// OwnedByCommit is why a transaction fails that competes with a commit for a delivery.
const OwnedByCommit = "it has acknowledged a message that belongs to a commit in progress"

// LateState returns the state that carries an outcome which has followed the commit of its
// delivery's transaction (QUEUE 5.5). It is the state received with a third field, so other brokers
// ignore it.
func LateState(outcome amqp.Raw) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeReceived), Value: amqp.List{uint32(0), uint64(0), outcome}})
}

// LateOutcome returns the outcome in a result of [LateState], and nil for any other state.
func LateOutcome(state amqp.Raw) amqp.Raw {
	if code, _ := amqp.StateCode(state); code != amqp.CodeReceived || len(state) > MaxShortState {
		return nil
	}
	if fields := describedFields(state); len(fields) > 2 {
		return amqp.AppendValue(nil, fields[2])
	}
	return nil
}

// MaxRoutedRequest bounds a message of several frames to an external coordinator, which the router
// reads whole.
const MaxRoutedRequest = 64 << 10

// RequestIn returns the declare or discharge in a message to a coordinator, or nil.
func RequestIn(message []byte) *Request {
	if s, err := amqp.WalkMessage(message, amqp.DepthAll, true); err == nil && s.Body > 0 {
		message = message[s.Body:] // an external coordinator may accept longer messages than ParseRequest does
	}
	if request, err := ParseRequest(message); err == nil {
		return &request
	}
	return nil
}
