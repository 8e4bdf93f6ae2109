package console

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/management/client"
)

const (
	sessionIdle = 30 * time.Minute // a session that is not used for so long ends
	maxSessions = 100              // the one that was idle longest makes room
	loginLimit  = 15 * time.Second
	replyLimit  = 10 * time.Second // of management, and for the outcome of a test message
	arriveLimit = 5 * time.Second  // until a test message has come
)

// cookieName has the port in it, as browsers keep one set of cookies for all ports of a host.
func cookieName(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	return "qdrouter" + port
}

// A session is a user who has logged in.
type session struct {
	user      string // "" without a name
	mayChange bool

	// Two connections, so that waiting for a message holds up nothing else.
	manage, messages line

	used time.Time // guarded by the lock of sessions
}

// A line is an AMQP connection that is used by one request at a time.
type line struct {
	mu     sync.Mutex
	conn   *client.Conn
	agents map[string]*client.Agent // by address
}

func (l *line) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		l.conn.Close()
	}
}

// agent returns the management agent of a router, which may be the nearest: "". The lock is held.
func (l *line) agent(ctx context.Context, address string) (*client.Agent, error) {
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

// sessions are those of one console, by the token in their cookie.
type sessions struct {
	mu      sync.Mutex
	byToken map[string]*session
	ending  sync.WaitGroup
	closed  bool
}

// add enters a session and returns its token; "" when the console is closed.
func (s *sessions) add(new *session) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ""
	}
	if s.byToken == nil {
		s.byToken = map[string]*session{}
	}
	s.expire()
	if len(s.byToken) >= maxSessions {
		oldest := ""
		for token, one := range s.byToken {
			if oldest == "" || one.used.Before(s.byToken[oldest].used) {
				oldest = token
			}
		}
		s.drop(oldest)
	}
	token := rand.Text()
	new.used = time.Now()
	s.byToken[token] = new
	return token
}

func (s *sessions) get(r *http.Request) *session {
	cookie, err := r.Cookie(cookieName(r))
	if err != nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	one := s.byToken[cookie.Value]
	if one != nil {
		one.used = time.Now()
	}
	return one
}

// expire ends the sessions that are idle, or have lost a connection.
func (s *sessions) expire() {
	for token, one := range s.byToken {
		if time.Since(one.used) > sessionIdle || one.manage.conn.Err() != nil || one.messages.conn.Err() != nil {
			s.drop(token)
		}
	}
}

// drop ends a session. Its connections close on goroutines of their own, as that takes a moment.
func (s *sessions) drop(token string) {
	one := s.byToken[token]
	if one == nil {
		return
	}
	delete(s.byToken, token)
	s.ending.Go(one.manage.close)
	s.ending.Go(one.messages.close)
}

func (s *sessions) close() {
	s.mu.Lock()
	s.closed = true
	for token := range s.byToken {
		s.drop(token)
	}
	s.mu.Unlock()
	s.ending.Wait()
}

func (c *Console) getSession(w http.ResponseWriter, r *http.Request) {
	one := c.sessions.get(r)
	said := map[string]any{"router": c.o.Router, "open": one != nil, "passwords": c.o.Passwords, "anonymous": c.o.Anonymous && c.ownName(r)}
	if one != nil {
		said["user"], said["mayChange"] = one.user, one.mayChange
	}
	answer(w, said)
}

func (c *Console) login(w http.ResponseWriter, r *http.Request) {
	var who struct{ User, Password string }
	if !read(w, r, &who) {
		return
	}
	if who.User == "" && !c.ownName(r) {
		refuse(w, http.StatusForbidden, "without a password the console is open by the machine's address or own name only, not as "+r.Host)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), loginLimit)
	defer cancel()
	one := &session{user: who.User}
	for _, l := range []*line{&one.manage, &one.messages} {
		conn, err := c.dial(ctx, r, who.User, who.Password)
		if err != nil {
			one.manage.close()
			refuse(w, http.StatusUnauthorized, loginFailure(err, who.User))
			return
		}
		l.conn, l.agents = conn, map[string]*client.Agent{}
	}
	// Who may not ask the router may not see the console either.
	if _, err := one.manage.agent(ctx, c.observer.agentOf("")); err != nil {
		one.manage.close()
		one.messages.close()
		refuse(w, http.StatusForbidden, "you may not ask the router about itself: "+err.Error())
		return
	}
	one.mayChange = c.o.MayChange(one.manage.conn.ContainerID())
	token := c.sessions.add(one)
	if token == "" {
		one.manage.close()
		one.messages.close()
		refuse(w, http.StatusServiceUnavailable, "the router is stopping")
		return
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName(r), Value: token, Path: "/console/", HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode})
	answer(w, struct{}{})
}

// loginFailure is why somebody cannot come in, as he is told.
func loginFailure(err error, user string) string {
	var refusal *amqp.Error
	if user != "" && (errors.As(err, &refusal) && refusal.Condition == amqp.ErrCondUnauthorizedAccess || strings.Contains(err.Error(), "unauthorized")) {
		return "The router does not know this user and password."
	}
	return err.Error()
}

// dial makes an AMQP connection of the user who sits at the browser.
func (c *Console) dial(ctx context.Context, r *http.Request, user, password string) (*client.Conn, error) {
	o := client.Options{Timeout: loginLimit, Product: productName, User: user, Password: password}
	if user == "" {
		o.Mechanisms = []string{"ANONYMOUS"}
	}
	browser := c.o.Browser(r)
	o.Connect = func(ctx context.Context) (net.Conn, error) { return c.o.Connect(ctx, browser) }
	conn, err := client.Dial(ctx, o)
	if err == nil && user != "" && conn.Anonymous() { // or any name would do in place of the machine's own, see ownName
		conn.Close()
		return nil, errors.New("this listener takes no passwords")
	}
	return conn, err
}

func (c *Console) logout(w http.ResponseWriter, r *http.Request) {
	if cookie, err := r.Cookie(cookieName(r)); err == nil {
		c.sessions.mu.Lock()
		c.sessions.drop(cookie.Value)
		c.sessions.mu.Unlock()
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName(r), Path: "/console/", MaxAge: -1})
	answer(w, struct{}{})
}

// known serves those who have logged in.
func (c *Console) known(serve func(http.ResponseWriter, *http.Request, *session)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		one := c.sessions.get(r)
		if one == nil {
			refuse(w, http.StatusUnauthorized, "log in first")
			return
		}
		serve(w, r, one)
	})
}

// manage runs one management operation as the user.
func (c *Console) manage(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct {
		Router, Operation, Type, Name, Identity string
		Attributes                              json.RawMessage
	}
	q.Attributes = []byte("{}")
	if !read(w, r, &q) {
		return
	}
	value, err := client.ParseJSON(q.Attributes)
	attributes, ok := value.(client.Map)
	if err != nil || !ok && value != nil {
		refuse(w, http.StatusBadRequest, "the attributes are no JSON object")
		return
	}
	q.Operation = strings.ToUpper(q.Operation)
	ctx, cancel := context.WithTimeout(r.Context(), replyLimit)
	defer cancel()
	l := &one.manage
	if !one.mayChange {
		if !config.Looks(q.Operation) {
			refuse(w, http.StatusForbidden, "you may look at the configuration, not change it")
			return
		}
		// His own connection leads to this router alone: the observer looks for him.
		l = &c.observer.asked
		if err := c.observer.connect(ctx, l); err != nil {
			fail(w, err)
			return
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	agent, err := l.agent(ctx, c.observer.agentOf(q.Router))
	if err != nil {
		fail(w, err)
		return
	}
	body, err := operate(ctx, agent, q.Operation, client.Selector{Type: q.Type, Name: q.Name, Identity: q.Identity}, attributes)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(client.AppendJSON(nil, body, client.OneLine))
}

func operate(ctx context.Context, a *client.Agent, operation string, s client.Selector, attributes client.Map) (any, error) {
	switch operation {
	case "QUERY":
		table, err := a.Query(ctx, s.Type, nil, maxRows)
		if err != nil {
			return nil, err
		}
		return entities(table), nil
	case "CREATE":
		return a.Create(ctx, s.Type, s.Name, attributes)
	case "UPDATE":
		return a.Update(ctx, s, attributes)
	case "DELETE":
		return nil, a.Delete(ctx, s)
	case "READ":
		return a.Read(ctx, s)
	}
	if strings.HasPrefix(operation, "GET-") {
		return a.Get(ctx, operation, s.Type)
	}
	selected := client.Map{}
	for _, e := range []client.Entry{{Key: "type", Value: s.Type}, {Key: "name", Value: s.Name}, {Key: "identity", Value: s.Identity}} {
		if e.Value != "" {
			selected = append(selected, e)
		}
	}
	return a.Invoke(ctx, operation, selected, attributes)
}

// maxRows is how many entities of a type the page can have at once.
const maxRows = 2000

// entities are the rows of a table as objects, without what is null.
func entities(table *client.Table) []any {
	list := []any{}
	for row := range table.All() {
		m := client.Map{}
		for i, value := range row {
			if value != nil {
				m = append(m, client.Entry{Key: table.Names[i], Value: value})
			}
		}
		list = append(list, m)
	}
	return list
}

// send sends a test message as the user and tells its outcome.
func (c *Console) send(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct {
		Address, Body, Subject string
		Durable                bool
	}
	if !read(w, r, &q) {
		return
	}
	m := amqp.Message{
		Header:     &amqp.Header{Durable: q.Durable},
		Properties: &amqp.Properties{To: amqp.Some(q.Address), CreationTime: amqp.Some(amqp.Timestamp(time.Now().UnixMilli()))},
		Body:       q.Body,
	}
	if q.Subject != "" {
		m.Properties.Subject = amqp.Some(q.Subject)
	}
	ctx, cancel := context.WithTimeout(r.Context(), replyLimit)
	defer cancel()
	l := &one.manage // he may be waiting for this very message
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	state, err := l.conn.Send(ctx, q.Address, m.Append(nil))
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		refuse(w, http.StatusGatewayTimeout, "no credit: nobody takes messages from "+q.Address+" now")
		return
	case err != nil:
		fail(w, err)
		return
	}
	outcome, reason := outcomeOf(state)
	answer(w, map[string]any{"outcome": outcome, "reason": reason, "milliseconds": time.Since(began).Milliseconds()})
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
		return "released", "nobody took it"
	}
	return "modified", "its receiver has gone or did not want it"
}

// receive takes one message as the user.
func (c *Console) receive(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct{ Address string }
	if !read(w, r, &q) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), arriveLimit)
	defer cancel()
	l := &one.messages
	l.mu.Lock()
	defer l.mu.Unlock()
	encoded, err := l.conn.Receive(ctx, q.Address)
	switch {
	case err != nil:
		fail(w, err)
	case encoded == nil:
		answer(w, nil)
	default:
		answer(w, shown(encoded))
	}
}
