package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/management/client"
)

const (
	replyTimeout   = 10 * time.Second // for a management reply or the outcome of a test message
	receiveTimeout = 5 * time.Second  // for receiving a test message
)

const readOnlyRefusal = "permission denied: this user has read-only management access. To change the router, browse or tap, " +
	"a user must be among the listener's managers or, under a policy, in a group with a managementScope and without allowManagementChanges: no"

// A session is a user who has logged in.
type session struct {
	id      string // tells a page that its cookie now belongs to another session; not a credential
	user    string // "" if anonymous
	may     access.Permissions
	expires time.Time // of the user's token; zero if there is none

	observer *observer // polls what the user may see
	leave    func()    // releases the observer

	// Two connections, so that waiting for a message blocks no other request.
	manage, messages exclusiveConn

	taps    tapSlots // the session's taps, whose links are on the connection of manage
	actions recentActions

	lastUsed time.Time // time of the last request; guarded by sessionTable.mu
}

func (s *session) close() {
	if s.leave != nil {
		s.leave() // first, so that requests that wait for the observer return
	}
	s.taps.close() // before the connection, through which they delete the routers' taps
	s.manage.close()
	s.messages.close()
}

// isDisconnected reports whether the router has closed a connection of the session, as it does when the user is removed.
func (s *session) isDisconnected() bool {
	return s.manage.conn.Err() != nil || s.messages.conn.Err() != nil
}

// agentOf returns the address at which the user reaches a router's agent; "" is the console's own router.
func (s *session) agentOf(router string) string {
	if router == "" || router == s.observer.self {
		return localAgent(s.may)
	}
	return s.observer.agentOf(router)
}

// relative returns an address as a tenant's client writes it. The console shows full addresses.
func (s *session) relative(address string) string {
	return strings.TrimPrefix(address, string(s.may.Space))
}

// An exclusiveConn is an AMQP connection that is used by one request at a time. The observer's visits are the exception: each has
// its own agent, and holds mu only to get the connection.
type exclusiveConn struct {
	mu     sync.Mutex
	conn   *client.Conn
	agents map[string]*client.Agent // by address
}

func (l *exclusiveConn) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		l.conn.Close()
	}
}

// agent returns a client for the management agent at address, attaching on first use. The caller holds l.mu.
func (l *exclusiveConn) agent(ctx context.Context, address string) (*client.Agent, error) {
	if a := l.agents[address]; a != nil {
		return a, nil
	}
	a, err := l.conn.Open(ctx, address)
	if err != nil {
		return nil, err
	}
	l.agents[address] = a
	return a, nil
}

// send publishes a message as the user and reports its outcome.
func (c *Console) send(w http.ResponseWriter, r *http.Request, one *session) {
	var q draft
	if !readJSON(w, r, &q) {
		return
	}
	q.Address = one.relative(q.Address)
	m, err := q.message(time.Now())
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), replyTimeout)
	defer cancel()
	l := &one.manage // one.messages may be busy waiting for this very message
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	state, err := l.conn.Send(ctx, q.Address, m.Append(nil))
	_, notSent := errors.AsType[client.NotSentError](err)
	timedOut := errors.Is(err, context.DeadlineExceeded)
	switch {
	case timedOut && notSent:
		writeError(w, http.StatusGatewayTimeout, "the message was not sent, because "+q.Address+" gave no credit: it has no receiver that accepts messages, or its queue is full or unavailable")
		return
	case timedOut:
		writeUncertain(w, http.StatusGatewayTimeout, "the message was sent, but "+q.Address+" gave no outcome")
		return
	case err != nil && !notSent && !isRefusal(err, l.conn):
		writeUncertain(w, http.StatusBadGateway, cmp.Or(conditionText(err), err.Error()))
		return
	case err != nil:
		writeLinkError(w, err, "publish to "+q.Address, "targets")
		return
	}
	outcome, reason := outcomeOf(state)
	writeJSON(w, map[string]any{"outcome": outcome, "reason": reason, "milliseconds": time.Since(began).Milliseconds()})
}

// writeLinkError answers a request whose link has failed. setting is the list of a policy group that would allow the action.
func writeLinkError(w http.ResponseWriter, err error, action, setting string) {
	m := toolCondition.FindStringSubmatch(err.Error())
	if m == nil || m[1] != string(amqp.ErrCondUnauthorizedAccess) {
		writeRouterError(w, err)
		return
	}
	why := "The address must be among the " + setting + " of your policy group."
	if m[2] != "" && !strings.Contains(m[2], "local policy") {
		why = "The router's reason is: " + m[2] + "."
	}
	writeError(w, http.StatusForbidden, "You may not "+action+". "+why)
}

func outcomeOf(state amqp.Raw) (outcome, reason string) {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return "accepted", ""
	case amqp.CodeRejected:
		if e, _ := amqp.DecodeRejected(state); e != nil {
			reason = strings.TrimSuffix(string(e.Condition)+": "+e.Description, ": ")
		}
		return "rejected", reason
	case amqp.CodeReleased:
		return "released", "no receiver accepted the message"
	}
	return "modified", "the receiver has declined the message, or has disconnected and may have received it"
}

// receive takes one message as the user.
func (c *Console) receive(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct{ Address string }
	if !readJSON(w, r, &q) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), receiveTimeout)
	defer cancel()
	l := &one.messages
	l.mu.Lock()
	defer l.mu.Unlock()
	encoded, err := l.conn.Receive(ctx, one.relative(q.Address))
	switch {
	case err != nil:
		writeLinkError(w, err, "consume from "+q.Address, "sources")
	case encoded == nil:
		writeJSON(w, nil)
	default:
		writeJSON(w, messageForDisplay(encoded))
	}
}
