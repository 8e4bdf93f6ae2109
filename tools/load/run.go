package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
)

// Errors of a run in which nothing has moved for Config.Patience.
var (
	ErrNoCredit = errors.New("the senders get no credit")
	ErrStalled  = errors.New("no message or outcome arrives")
)

// A Run is a load in progress.
type Run struct {
	config Config
	id     uint32
	epoch  time.Time // the time from which the run's clock counts
	limit  int64     // the number of messages to send
	tally  *tally
	failed context.Context // ends at the run's first failure, which is its cause
	fail   context.CancelCauseFunc
	pacer  sync.WaitGroup

	permitted atomic.Int64 // the number of messages that may have been sent so far; see pace.go
	stopped   atomic.Bool
	sentUntil atomic.Int64 // the time of StopSending or of the end of Wait, whichever came first

	// Set by Start, before the first message is permitted.
	senders, receivers []*conn
	began              time.Duration
	replyHeads         [][]byte // the sections of a reply before its body, by sender
	replyBody          []byte

	cut time.Duration // when Wait ended a run that was still moving, or 0
}

const (
	// tick is how often a run checks its limits.
	tick = 20 * time.Millisecond
	// propagation is the time that routers get to learn of the receivers.
	propagation = 300 * time.Millisecond
	// maxOpenPages limits the ledgers to about 64 MiB, besides one page for each of them.
	maxOpenPages = 100_000
)

// Start connects the receivers and senders, waits for credit, and starts sending. The caller must
// close the run, unless there is an error.
func Start(ctx context.Context, config Config) (*Run, error) {
	config.InFlight = cmp.Or(config.InFlight, maxInFlight)
	r := &Run{config: config, id: rand.Uint32(), epoch: time.Now(), limit: cmp.Or(config.Count, math.MaxInt64/2)}
	if scheduled := config.Rate * config.Duration.Seconds(); scheduled > 0 {
		r.limit = int64(min(float64(r.limit), math.Round(scheduled)))
		r.config.Count = r.limit
	}
	r.tally = newTally(&r.config)
	r.failed, r.fail = context.WithCancelCause(context.Background())
	err := r.connect(ctx)
	if config.Inspect != nil {
		err = cmp.Or(config.Inspect(), err)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	r.began = r.now()
	r.tally.mu.Lock()
	r.tally.lastEvent = r.began
	r.tally.mu.Unlock()
	switch {
	case config.Lab.OnDemand || config.Senders == 0:
	case config.Rate == 0:
		r.Permit(r.limit)
	case config.Lab.Bursts:
		r.pacer.Go(func() { r.pace(time.Sleep) })
	default:
		r.pacer.Go(func() {
			sleep, free := newSleeper()
			defer free()
			r.pace(sleep)
		})
	}
	return r, nil
}

func (r *Run) now() time.Duration { return time.Since(r.epoch) }

func (r *Run) settleMode() amqp.Opt[uint8] {
	if r.config.Presettled {
		return amqp.Some(amqp.SndSettleModeSettled)
	}
	return amqp.Some(amqp.SndSettleModeUnsettled)
}

// connect attaches all links, and waits until the first sender has credit. It attaches the
// receiving links first, so that routers know their addresses when the messages start.
func (r *Run) connect(ctx context.Context) error {
	config := &r.config
	hasLittleOutput := config.InFlight <= littleOutput/config.Size && (config.Request || !config.Presettled)
	for i := range config.Senders {
		c, err := r.dial(ctx, config.DialSender, fmt.Sprint("sender-", i+1), hasLittleOutput, false)
		if err != nil {
			return err
		}
		r.senders = append(r.senders, c)
		if config.Request {
			if err := r.attachReplies(ctx, c); err != nil {
				return err
			}
		}
	}
	for i := range config.Receivers {
		writesLittle := !config.Request || config.InFlight*config.Senders <= littleOutput/config.Size
		c, err := r.dial(ctx, config.DialReceiver, fmt.Sprint("receiver-", i+1), writesLittle, config.Lab.Direct)
		if err != nil {
			return err
		}
		r.receivers = append(r.receivers, c)
		if !config.Lab.Direct {
			if err := r.attachReceiver(ctx, c, i); err != nil {
				return err
			}
		}
	}
	if config.Receivers > 0 && !config.Lab.Direct {
		select {
		case <-time.After(propagation):
		case <-ctx.Done():
		}
	}
	for i, c := range r.senders {
		m := config.sections(i)
		if config.Request {
			m.Properties = &amqp.Properties{ReplyTo: amqp.Some(c.in.address)}
		}
		c.do(func() { c.attachOut(i, config.target(i), encodeMessage(m, config.Size)) })
		if err := r.step(ctx, c, errNoAttach, func() bool { return c.out.attached }); err != nil {
			return err
		}
	}
	if config.Senders == 0 {
		return nil
	}
	return r.step(ctx, r.senders[0], ErrNoCredit, func() bool { return r.senders[0].out.link.Credit() > 0 })
}

var errNoAttach = errors.New("the peer does not answer an attach")

// dial opens a connection. The last two arguments are those of newConn.
func (r *Run) dial(ctx context.Context, dial Dialer, role string, readerWrites, adopt bool) (*conn, error) {
	stream, err := dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", role, err)
	}
	c := newConn(r, role, stream, readerWrites, adopt)
	if r.config.Lab.Direct { // the other end has yet to start
		return c, nil
	}
	if err := r.step(ctx, c, errors.New("the peer does not answer the open"), c.engine.OpenReceived); err != nil {
		r.fail(err)
		c.close()
		return nil, err
	}
	return c, nil
}

// attachReplies gives a sender a dynamic address for its replies.
func (r *Run) attachReplies(ctx context.Context, c *conn) error {
	c.do(func() { c.attachIn(c.session.NewLink("r0", amqp.RoleReceiver), amqp.Source{Dynamic: true}) })
	if err := r.step(ctx, c, errNoAttach, func() bool { return c.in.attached }); err != nil {
		return err
	}
	head := amqp.Message{Properties: &amqp.Properties{To: amqp.Some(c.in.address)}, BodyKind: amqp.BodyNone}
	r.replyHeads = append(r.replyHeads, head.Append(nil))
	if r.replyBody == nil {
		r.replyBody = encodeMessage(amqp.Message{}, r.config.Size)
	}
	return nil
}

// attachReceiver attaches a receiver's link, and for requests an anonymous link for the replies.
func (r *Run) attachReceiver(ctx context.Context, c *conn, i int) error {
	config := &r.config
	c.do(func() {
		if config.Fanout {
			c.in.book = i
		}
		if config.Request {
			c.in.answers = true
			c.attachOut(-1, amqp.Target{}, nil)
		}
		c.attachIn(c.session.NewLink("r0", amqp.RoleReceiver), config.source(i))
	})
	return r.step(ctx, c, errNoAttach, func() bool { return c.in.attached && c.out.attached == config.Request })
}

// step waits for a condition of a connection. It returns late if that takes too long.
func (r *Run) step(ctx context.Context, c *conn, late error, ready func() bool) error {
	limited, cancel := context.WithTimeout(ctx, r.config.Patience)
	defer cancel()
	defer context.AfterFunc(r.failed, cancel)()
	if c.await(limited, ready) {
		return nil
	}
	return cmp.Or(ctx.Err(), context.Cause(r.failed), fmt.Errorf("%w for %v", late, r.config.Patience))
}

// Progress returns the counts so far, and the time since the first message was permitted.
func (r *Run) Progress() (Counts, time.Duration) {
	r.tally.mu.Lock()
	defer r.tally.mu.Unlock()
	return r.tally.counts, r.now() - r.began
}

// StopSending makes the senders stop. The run is complete once their messages are accounted for.
func (r *Run) StopSending() {
	r.endSendingPeriod()
	r.stopped.Store(true)
	for _, c := range r.senders {
		c.do(func() {}) // a sender counts its batch before it releases the lock
	}
	r.tally.noteStop()
}

func (r *Run) endSendingPeriod() { r.sentUntil.CompareAndSwap(0, int64(r.now())) }

// Wait returns nil when all messages are sent and accounted for. Otherwise it returns the failure
// of a connection, an error that wraps [ErrNoCredit] or [ErrStalled], or the error of ctx.
func (r *Run) Wait(ctx context.Context) error {
	defer r.endSendingPeriod()
	sendFor := r.config.Duration
	if r.config.Rate > 0 {
		sendFor += 5 * tick // the last message is due at the very end
	}
	var idleUntil time.Duration
	for ticks := time.Tick(tick); ; {
		select {
		case <-r.tally.complete:
			return context.Cause(r.failed)
		case <-r.failed.Done():
			r.cut = r.now()
			return context.Cause(r.failed)
		case <-ctx.Done():
			r.cut = r.now()
			return ctx.Err()
		case <-ticks:
		}
		if r.config.Duration > 0 && r.now()-r.began >= sendFor && !r.stopped.Load() {
			r.StopSending()
		}
		if err := r.checkProgress(&idleUntil); err != nil {
			return err
		}
	}
}

// checkProgress returns an error if the run has waited too long for its peers. It keeps in
// idleUntil the last time at which the senders were waiting for their schedule instead.
func (r *Run) checkProgress(idleUntil *time.Duration) error {
	t, now := r.tally, r.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.openPages > maxOpenPages+len(t.books)*r.config.Senders {
		r.fail(errors.New("too many messages are missing to keep track of them"))
	}
	patience := r.config.Patience
	if t.hasSentAll() {
		patience = cmp.Or(r.config.Linger, patience)
	} else if t.counts.Sent == r.permitted.Load() {
		*idleUntil = now
	}
	switch {
	case t.isComplete || now-max(t.lastEvent, *idleUntil) < patience:
		return nil
	case t.unsettled() == 0 && t.missing() == 0:
		return fmt.Errorf("%w for %v", ErrNoCredit, patience)
	}
	return fmt.Errorf("%w for %v", ErrStalled, patience)
}

// Close closes all connections, and returns the result. It must not run beside Wait.
func (r *Run) Close() Result {
	r.stopped.Store(true)
	r.fail(context.Canceled)
	r.pacer.Wait()
	var closing sync.WaitGroup
	all := slices.Concat(r.senders, r.receivers)
	for _, c := range all {
		closing.Go(c.close)
	}
	closing.Wait()

	t := r.tally
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, c := range r.senders { // a message without an outcome is still its sender's
		c.out.unsettled.All(func(id amqp.Serial, _ time.Duration) bool {
			t.excuse(i, c.out.seqOf(id))
			return true
		})
	}
	elapsed, unsent := max(r.cut, t.lastEvent)-r.began, int64(0)
	if period := time.Duration(r.sentUntil.Load()) - r.began; period > 0 && t.counts.Sent < r.limit {
		elapsed = max(elapsed, min(period, r.config.Duration)) // the senders may have been blocked since the last event
		due := int64(min(period.Seconds()*r.config.Rate, float64(r.limit)))
		unsent = max(due-t.counts.Sent, 0)
	}
	h := &t.latency
	return Result{
		Counts: t.counts, Unsent: unsent, Unsettled: t.unsettled(), Missing: t.missing(), Rejection: t.rejection,
		Answered: !slices.ContainsFunc(all, func(c *conn) bool { return !c.engine.CloseReceived() }),
		Elapsed:  elapsed, LongestPause: t.longestPause,
		Latency: Latency{h.quantile(0.5), h.quantile(0.9), h.quantile(0.99), h.quantile(0.999), h.max},
	}
}
