package linkroute

import (
	"slices"
	"time"
)

// A linkState is the state of an autolink's link on one connection (RT 4.2).
type linkState uint8

// The states, in ascending order. An autolink on several connections shows the highest.
const (
	inactive linkState = iota
	failed
	attaching
	active
)

// String is the state as management shows it.
func (s linkState) String() string {
	return [...]string{"inactive", "failed", "attaching", "active"}[s]
}

// An autolink retries sooner after its first failure than after later ones (RT A5).
const (
	firstRetry = 2 * time.Second
	laterRetry = 5 * time.Second
)

// attempts is the state machine that decides when an autolink attaches. It has one link for each
// matching connection, identified by number. Each method takes an event and returns the steps to
// perform.
type attempts struct {
	failedOnce bool
	alone      bool   // attach in a session that no other link shares
	lastError  string // the error text of the latest failure; kept after a later success (RT A6)
	conns      []attempt
}

// An attempt is the state of an autolink's link on one connection.
type attempt struct {
	conn  uint64
	state linkState
}

// A step is an action on the link of one connection.
type step struct {
	kind  stepKind
	conn  uint64
	after time.Duration // for stepRetry: the delay
	alone bool          // for stepAttach: use a session that no other link shares
}

type stepKind uint8

const (
	stepAttach stepKind = iota // attach a link
	stepBind                   // put the link into service
	stepRetry                  // call retryDue after the delay
	stepDetach                 // detach the link
	stepCancel                 // cancel the retry timer
)

func (a *attempts) find(conn uint64) *attempt {
	for i := range a.conns {
		if a.conns[i].conn == conn {
			return &a.conns[i]
		}
	}
	return nil
}

// state returns the state of the whole autolink.
func (a *attempts) state() (s linkState) {
	for i := range a.conns {
		s = max(s, a.conns[i].state)
	}
	return s
}

// opened adds a matching connection that has opened, and returns the step that attaches the
// autolink on it. It returns nil for a known connection.
func (a *attempts) opened(conn uint64) []step {
	if a.find(conn) != nil {
		return nil
	}
	a.conns = append(a.conns, attempt{conn, attaching})
	return []step{{kind: stepAttach, conn: conn, alone: a.alone}}
}

// closed forgets a connection that has ended, and its link (RT A7). If a retry was pending there,
// it returns the step that cancels the timer.
func (a *attempts) closed(conn uint64) []step {
	x := a.find(conn)
	if x == nil {
		return nil
	}
	was := x.state
	a.conns = slices.DeleteFunc(a.conns, func(x attempt) bool { return x.conn == conn })
	if was == failed {
		return []step{{kind: stepCancel, conn: conn}}
	}
	return nil
}

// attached marks a link as active after the container's attach, and returns the step that puts it
// into service. named is true if the requested terminus has an address. A refusal lacks that
// address, and changes nothing.
func (a *attempts) attached(conn uint64, named bool) []step {
	x := a.find(conn)
	if x == nil || x.state != attaching || !named {
		return nil
	}
	x.state = active
	return []step{{kind: stepBind, conn: conn}}
}

// detached marks a link that the container has detached or refused as failed, and returns the step
// that retries the attach after a delay. It returns nil if the link was neither attaching nor
// active. text is the error description, or "" (RT A4, A5).
func (a *attempts) detached(conn uint64, text string) []step {
	x := a.find(conn)
	if x == nil || (x.state != attaching && x.state != active) {
		return nil
	}
	x.state = failed
	a.lastError = text
	after := laterRetry
	if !a.failedOnce {
		a.failedOnce, after = true, firstRetry
	}
	return []step{{kind: stepRetry, conn: conn, after: after}}
}

// sessionEnded marks a link whose session has ended as failed, and returns the step that retries it
// after a delay. text is the error description, or "". Some brokers refuse an attach by ending the
// session, with all its other links. A link that had not been answered may be the cause, so it gets
// its own session from now on.
func (a *attempts) sessionEnded(conn uint64, text string) []step {
	if x := a.find(conn); x != nil && x.state == attaching {
		a.alone = true
	}
	return a.detached(conn, text)
}

// retryDue returns the step that attaches a failed link again, once its retry timer has expired. It
// returns nil if the connection has no failed link.
func (a *attempts) retryDue(conn uint64) []step {
	x := a.find(conn)
	if x == nil || x.state != failed {
		return nil
	}
	return a.needed(conn)
}

// needed returns the step that attaches the autolink again on a connection that has no link.
func (a *attempts) needed(conn uint64) []step {
	a.find(conn).state = attaching
	return []step{{kind: stepAttach, conn: conn, alone: a.alone}}
}

// deleted returns the steps that remove all links of the autolink (RT A9).
func (a *attempts) deleted() (steps []step) {
	for _, x := range a.conns {
		if x.state == failed {
			steps = append(steps, step{kind: stepCancel, conn: x.conn})
		} else {
			steps = append(steps, step{kind: stepDetach, conn: x.conn})
		}
	}
	a.conns = nil
	return steps
}
