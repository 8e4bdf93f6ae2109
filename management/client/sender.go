package client

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"sync"

	"qdrouter/amqp"
)

// A Sender sends no further message while this many messages, or this many bytes, lack an outcome.
const (
	maxUnsettled      = 250
	maxUnsettledBytes = 4 << 20
)

// A Sender sends a series of messages to one address. At a queue or topic it does not wait for each
// outcome in turn. It ends with its connection.
type Sender struct {
	conn    *Conn
	address string
	link    *localLink

	// Guarded by wire.mu.
	offered        *outgoing           // the message that is not yet completely sent, or nil
	sent           int                 // the number of messages before offered
	unsettled      map[int]amqp.Serial // the delivery-ids of messages without an outcome, by number
	unsettledBytes int
	refusals       map[int]error // by number
	outcomes       int           // how many have arrived
	stopped        bool          // no further message will be sent
}

// A Tally says what has become of a series of messages, which are numbered from 1. Every sent
// message that is neither refused nor unknown was accepted.
type Tally struct {
	Sent    int
	Refused []int // rejected, released or modified; in ascending order
	Unknown []int // without an outcome; in ascending order
}

// Accepted returns the number of accepted messages.
func (t Tally) Accepted() int { return t.Sent - len(t.Refused) - len(t.Unknown) }

// OpenSender attaches a sender to an address.
func (c *Conn) OpenSender(ctx context.Context, address string) (*Sender, error) {
	s := &Sender{conn: c, address: address, unsettled: map[int]amqp.Serial{}, refusals: map[int]error{}}
	err := c.runStep(ctx, "Opening a sender to "+address, func(ctx context.Context) (err error) {
		s.link, err = c.wire.attach(ctx, newUUID(), amqp.RoleSender, amqp.Source{}, amqp.Target{Address: amqp.Some(address)})
		return wrapDetach(err, "sender to %s", address)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// SendAll sends encoded messages in order, and waits for their outcomes. It may be called once.
//
// It stops sending at a refusal, at an error of messages, or when ctx ends, and then still waits
// for the outcomes of the messages in flight: after the end of ctx, for at most [Grace]. The
// connection's timeout applies to a wait for credit, and to the wait for each next outcome. The
// error is that of the first refused message, if there is one.
//
// messages gets a context that ends when sending stops, so that it can abandon a wait for input.
func (s *Sender) SendAll(ctx context.Context, messages func(context.Context) iter.Seq2[[]byte, error]) (Tally, error) {
	w := s.conn.wire
	sending, stopSending := context.WithCancel(ctx)
	defer stopSending()
	waiting, stopWaiting := WithGrace(ctx)
	defer stopWaiting()

	var linkErr error
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer stopSending()
		linkErr = s.awaitOutcomes(waiting)
	})
	inputErr := s.offerAll(sending, messages(sending))
	w.update(s.stop)
	watcher.Wait()

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range s.unsettled {
		delete(w.outcomes, id)
	}
	t := Tally{Sent: s.sent, Refused: slices.Sorted(maps.Keys(s.refusals)), Unknown: slices.Sorted(maps.Keys(s.unsettled))}
	if len(t.Refused) > 0 {
		return t, s.refusals[t.Refused[0]]
	}
	return t, cmp.Or(linkErr, inputErr)
}

// offerAll offers each message when the previous one has been sent, until the sender stops.
func (s *Sender) offerAll(ctx context.Context, messages iter.Seq2[[]byte, error]) error {
	w := s.conn.wire
	for message, err := range messages {
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		w.update(func() {
			if !s.stopped {
				s.offered = s.newOutgoing(s.sent+1, message)
			}
		})
		var stopped bool
		err = w.await(ctx, nil, func() bool {
			s.advance()
			stopped = s.stopped
			return s.offered == nil
		})
		if err != nil || stopped {
			return s.conn.classify(ctx, err)
		}
	}
	return nil
}

// newOutgoing returns a message whose outcome is recorded under its number.
func (s *Sender) newOutgoing(number int, message []byte) *outgoing {
	size := len(message)
	return &outgoing{rest: message, delivery: amqp.OutDelivery{Tag: uint64(number)}, settle: func(outcome amqp.Raw) {
		delete(s.unsettled, number)
		s.unsettledBytes -= size
		s.outcomes++
		if err := s.refusal(outcome); err != nil {
			s.refusals[number] = err
			s.stop()
		}
	}}
}

// advance sends as much of the offered message as the limits allow. The caller holds wire.mu.
func (s *Sender) advance() {
	o := s.offered
	if o == nil {
		return
	}
	isNew, size := !o.started, len(o.rest)
	if isNew && (len(s.unsettled) >= s.window() || s.unsettledBytes >= maxUnsettledBytes) {
		return
	}
	complete := s.conn.wire.transmit(s.link, o)
	if isNew && o.started {
		s.unsettled[s.sent+1] = o.id
		s.unsettledBytes += size
	}
	if complete {
		s.offered = nil
		s.sent++
	}
}

// window returns how many messages may lack an outcome. At a plain address, a consumer that leaves
// would return all that were sent ahead to it, from among those that other consumers accept.
func (s *Sender) window() int {
	if s.link.isStored {
		return maxUnsettled
	}
	return 1
}

// stop ends the sending. A partly sent message is aborted, and counts as sent only if it has been
// refused. The caller holds wire.mu.
func (s *Sender) stop() {
	if o := s.offered; o != nil {
		s.conn.wire.abandon(s.link, o)
		delete(s.unsettled, s.sent+1)
		if s.refusals[s.sent+1] != nil {
			s.sent++
		}
	}
	s.offered, s.stopped = nil, true
}

// A senderState is what a Sender waits for.
type senderState uint8

const (
	awaitsInput senderState = iota
	awaitsCredit
	awaitsOutcome
	finished
)

// state returns what the sender waits for. The caller holds wire.mu.
func (s *Sender) state() senderState {
	switch {
	case len(s.unsettled) > 0:
		return awaitsOutcome
	case s.offered != nil:
		return awaitsCredit
	case s.stopped:
		return finished
	}
	return awaitsInput
}

// awaitOutcomes returns when the sender has stopped and knows every outcome, or when its link or a
// step has failed. Each outcome and each change of state starts a new step.
func (s *Sender) awaitOutcomes(ctx context.Context) error {
	state, outcomes := awaitsInput, 0
	awaitProgress := func(ctx context.Context) error {
		return wrapDetach(s.conn.wire.await(ctx, s.link, func() bool {
			s.advance()
			progress := state != s.state() || outcomes != s.outcomes
			state, outcomes = s.state(), s.outcomes
			return progress
		}), "sender to %s", s.address)
	}
	var err error
	for err == nil && state != finished {
		switch state {
		case awaitsInput:
			err = s.conn.classify(ctx, awaitProgress(ctx))
		case awaitsCredit:
			err = s.conn.runStep(ctx, "no credit to send to "+s.address+": it has no consumer or queue, they take no more messages, or the user is over its rate limit", awaitProgress)
		case awaitsOutcome:
			err = s.conn.runStep(ctx, "no outcome for a message to "+s.address+", which may or may not have been delivered", awaitProgress)
		}
	}
	return err
}

// refusal returns the error for an outcome, or nil if the message was accepted.
func (s *Sender) refusal(outcome amqp.Raw) error {
	switch code, _ := amqp.StateCode(outcome); code {
	case amqp.CodeRejected:
		if reason, _ := amqp.DecodeRejected(outcome); reason != nil {
			return Failf(classSendFailed, "a message to %s was rejected: %s", s.address, formatCondition(reason))
		}
		return Failf(classSendFailed, "a message to %s was rejected", s.address)
	case amqp.CodeReleased:
		return Failf(classSendFailed, "a message to %s was released: no consumer or queue took it", s.address)
	case amqp.CodeModified:
		return Failf(classSendFailed, "a message to %s came back as modified: a consumer may have seen it, but did not accept it", s.address)
	}
	return nil
}
