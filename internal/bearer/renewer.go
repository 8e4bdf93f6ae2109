package bearer

import (
	"context"
	"errors"
	"math"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
)

const (
	pollInterval  = time.Second     // between two reads of a client's token
	retryInterval = 5 * time.Second // before a refused token is sent again
)

// A Source supplies the tokens of a client's connection.
type Source struct {
	Initial string                 // the token of the login
	Read    func() (string, error) // returns the current token
}

// FileSource returns the source of the tokens in a file. With an error, the result lacks only the initial token.
func FileSource(path string) (s *Source, err error) {
	s = &Source{Read: func() (string, error) { return ReadFile(path) }}
	s.Initial, err = s.Read()
	return s, err
}

// A Renewer sends a client's new tokens to its peer. Each renewal has its own session, which the connection's owner does not see.
type Renewer struct {
	intercept.Next
	conn *amqp.Conn
	do   func(func())

	progress chan struct{} // the peer has sent a frame in the session

	// Of the current renewal. The connection's lock guards them.
	session *amqp.Session
	link    *amqp.Link
	unsent  []byte
	started bool
	done    bool
	result  error
}

// NewRenewer returns the renewer of c, or nil if the peer's open does not offer renewals. Only the reader may call it. do is that of an
// [intercept.Host].
func NewRenewer(c *amqp.Conn, theirs *amqp.Open, do func(func())) *Renewer {
	if !theirs.OfferedCapabilities.HasSymbol(Capability) {
		return nil
	}
	r := &Renewer{conn: c, do: do, progress: make(chan struct{}, 1)}
	r.Handler = c.Intercept(r)
	return r
}

// Run sends each new token of the source until ctx ends. It calls failed once for each reason why it cannot.
func (r *Renewer) Run(ctx context.Context, source *Source, failed func(error)) {
	var tried, reported string
	var triedAt time.Time
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for current := source.Initial; ; {
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
		}
		token, err := source.Read()
		if err == nil && token != current && (token != tried || time.Since(triedAt) >= retryInterval) {
			tried, triedAt = token, time.Now()
			if err = r.renew(ctx, token); err == nil {
				current, reported = token, ""
			}
		}
		if err != nil && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			failed(err)
		}
	}
}

// renew sends a token and waits for its outcome.
func (r *Renewer) renew(ctx context.Context, token string) (err error) {
	r.do(func() { r.begin(token) })
	for done := false; !done; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.progress:
		}
		r.do(func() {
			if done, err = r.done, r.result; !done {
				r.send()
			} else if r.session != nil {
				r.session.End(nil)
			}
		})
	}
	return err
}

func (r *Renewer) begin(token string) {
	m := amqp.Message{
		Properties:            &amqp.Properties{Subject: amqp.Some(setToken)},
		ApplicationProperties: amqp.Map{{Key: "token-type", Value: "amqp:jwt"}}, Body: token,
	}
	r.unsent, r.started, r.done, r.result = m.Append(nil), false, false, nil
	var err *amqp.Error
	r.session, err = r.conn.Begin()
	if err != nil {
		r.fail(&amqp.Error{Condition: err.Condition, Description: "a renewal needs one more session than maxSessions allows"})
		return
	}
	r.link = r.session.NewLink(Node, amqp.RoleSender)
	r.link.Secret = true
	r.link.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(Node)}})
}

// send sends as much of the message as credit and window allow.
func (r *Renewer) send() {
	if len(r.unsent) == 0 || r.session.OutWindow() == 0 || (!r.started && r.link.Credit() == 0) {
		return
	}
	var d amqp.OutDelivery
	if !r.started {
		r.link.Start(&d)
	}
	n, _ := r.link.SendFrames(&d, !r.started, true, r.unsent, math.MaxInt32/2)
	r.unsent, r.started = r.unsent[n:], true
}

// fail ends the renewal with the peer's error, which may be nil.
func (r *Renewer) fail(e *amqp.Error) {
	if !r.done {
		if r.done, r.result = true, errors.New("the peer did not accept the token"); e != nil {
			r.result = e.Clone()
		}
	}
	r.notify()
}

func (r *Renewer) notify() {
	select {
	case r.progress <- struct{}{}:
	default:
	}
}

// RemoteBegin implements amqp.Handler.
func (r *Renewer) RemoteBegin(s *amqp.Session, b *amqp.Begin) *amqp.Error {
	if s != r.session {
		return r.Next.RemoteBegin(s, b)
	}
	return nil
}

// RemoteAttach implements amqp.Handler.
func (r *Renewer) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	switch {
	case l.Session != r.session:
		return r.Next.RemoteAttach(l, a)
	case l != r.link:
		return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: "the session of a token renewal takes no other link"}
	}
	return nil
}

// SessionFlow implements amqp.Handler.
func (r *Renewer) SessionFlow(s *amqp.Session) {
	if s == r.session {
		r.notify()
	} else {
		r.Next.SessionFlow(s)
	}
}

// LinkFlow implements amqp.Handler.
func (r *Renewer) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	if l != r.link {
		r.Next.LinkFlow(l, f, drained)
	}
}

// Disposition implements amqp.Handler.
func (r *Renewer) Disposition(s *amqp.Session, d *amqp.Disposition) {
	if s != r.session {
		r.Next.Disposition(s, d)
	} else if code, _ := amqp.StateCode(d.State); code == amqp.CodeAccepted {
		r.done = true
		r.notify()
	} else if d.Settled {
		e, _ := amqp.DecodeRejected(d.State)
		r.fail(e)
	}
}

// RemoteDetach implements amqp.Handler.
func (r *Renewer) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if l == r.link {
		r.fail(d.Error)
	} else {
		r.Next.RemoteDetach(l, d)
	}
}

// RemoteEnd implements amqp.Handler.
func (r *Renewer) RemoteEnd(s *amqp.Session, e *amqp.End) {
	if s == r.session {
		r.fail(e.Error)
	} else {
		r.Next.RemoteEnd(s, e)
	}
}
