package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/bearer"
	"qdrouter/management/client"
)

// maxCredentials is the size of the largest SASL frame that a listener takes. Longer credentials cannot succeed, and would cost
// CPU time before any authentication.
const maxCredentials = 16 << 10

const loginTimeout = 15 * time.Second

// cookieName includes the port, because browsers share cookies between all ports of a host.
func cookieName(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	return "qdrouter" + port
}

func (c *Console) getSession(w http.ResponseWriter, r *http.Request) {
	one := c.sessions.get(r)
	said := map[string]any{"router": c.o.Router, "open": one != nil, "passwords": c.o.Passwords, "tokens": c.o.Tokens, "anonymous": c.o.Anonymous && c.o.IsOwnHost(r)}
	if one != nil {
		said["id"] = one.id
		said["user"], said["mayChange"], said["scope"] = one.user, one.may.Change, one.may.Scope.String()
		if one.may.Space != "" {
			said["space"] = one.may.Space
		}
	} else if why := endReason(r); why != "" {
		said["ended"] = why
	}
	if err := c.checkLogin(r, !c.o.Passwords); err != nil && (c.o.Passwords || c.o.Tokens) { // show no form that would expose credentials
		said["passwords"], said["tokens"], said["ended"] = false, c.o.Tokens && c.checkLogin(r, true) == nil, err.Error()
	}
	writeJSON(w, said)
}

// checkLogin returns why the connection of a request must not carry a password or token, or nil.
func (c *Console) checkLogin(r *http.Request, isToken bool) error {
	if c.o.CheckLogin == nil {
		return nil
	}
	return c.o.CheckLogin(c.o.Browser(r), isToken)
}

func (c *Console) login(w http.ResponseWriter, r *http.Request) {
	var who credentials
	if !readJSON(w, r, &who) {
		return
	}
	who, err := c.preferToken(who)
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	if len(who.User)+len(who.Password) > maxCredentials {
		writeError(w, http.StatusBadRequest, fmt.Sprintf("the user name and password together may have at most %d bytes", maxCredentials))
		return
	}
	if (who.isAnonymous() || c.o.AnyPassword) && !c.o.IsOwnHost(r) {
		writeError(w, http.StatusForbidden, "anonymous login requires the console to be opened by IP address or by the router's own host name, not as "+r.Host)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), loginTimeout)
	defer cancel()
	one := &session{id: rand.Text(), user: who.User}
	for _, l := range []*exclusiveConn{&one.manage, &one.messages} {
		conn, err := c.dial(ctx, r, who, "ANONYMOUS")
		if err != nil {
			one.close()
			writeError(w, http.StatusUnauthorized, loginFailure(err, who))
			return
		}
		l.conn, l.agents = conn, map[string]*client.Agent{}
	}
	if one.may, err = c.permissions(ctx, &one.manage); err == nil {
		err = c.adoptToken(one)
	}
	if err != nil {
		one.close()
		writeError(w, http.StatusForbidden, err.Error())
		return
	}
	one.observer, one.leave = c.observers.join(one.may)
	token := c.sessions.add(one)
	if token == "" {
		one.close()
		writeError(w, http.StatusServiceUnavailable, "the router is stopping")
		return
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName(r), Value: token, Path: "/console/", HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode})
	writeJSON(w, struct{}{})
}

// permissions returns the management rights of a user's connection. It fails unless the router lets the connection
// attach to the agent, so the console shows nothing to a user whom management would refuse.
func (c *Console) permissions(ctx context.Context, l *exclusiveConn) (access.Permissions, error) {
	may := access.All
	if c.o.Permissions != nil {
		may = c.o.Permissions(l.conn.ContainerID())
	} else {
		may.Change = c.o.MayChange(l.conn.ContainerID())
	}
	if _, err := l.agent(ctx, localAgent(may)); err != nil {
		return may, errors.New("cannot access the router's management agent: " + cmp.Or(conditionText(err), err.Error()))
	}
	if may.Scope == access.None { // such a client reaches the agent only for its own link routes
		return may, errors.New("cannot access the router's management agent: your group has no managementScope")
	}
	return may, nil
}

// localAgent is the address at which a client reaches the agent of its own router.
func localAgent(may access.Permissions) string {
	if may.Space != "" {
		return access.LocalAgent
	}
	return access.Agent
}

// loginFailure returns the message that a refused user sees.
func loginFailure(err error, who credentials) string {
	if errors.Is(err, bearer.ErrUnverifiable) {
		return bearer.ErrUnverifiable.Error()
	}
	var refusal *amqp.Error
	if !who.isAnonymous() && ((errors.As(err, &refusal) && refusal.Condition == amqp.ErrCondUnauthorizedAccess) || strings.Contains(err.Error(), "unauthorized")) {
		if who.Token != "" {
			return "The token was refused. It may have expired, or be for another issuer or audience."
		}
		return "Incorrect user name or password."
	}
	if reason := conditionText(err); reason != "" {
		return "The router has refused the login: " + reason + "."
	}
	return err.Error()
}

// toolCondition matches an AMQP error in the notation of 1.19's tools, which is all that package client keeps of it.
var toolCondition = regexp.MustCompile(`Condition\('([^']*)'(?:, '(.*)')?\)`)

// conditionText returns the description, or else the condition, of the AMQP error in err. It is "" without one.
func conditionText(err error) string {
	if m := toolCondition.FindStringSubmatch(err.Error()); m != nil {
		return cmp.Or(m[2], m[1])
	}
	return ""
}

// dial opens an AMQP connection for the client of an HTTP request. Without a user name or token it tries the given mechanisms.
func (c *Console) dial(ctx context.Context, r *http.Request, who credentials, withoutUser ...string) (*client.Conn, error) {
	o := client.Options{Timeout: loginTimeout, Product: productName, User: who.User, Password: who.Password, Token: who.Token}
	if who.isAnonymous() {
		o.Mechanisms = withoutUser
	}
	browser := c.o.Browser(r)
	if err := c.checkLogin(r, who.Token != ""); err != nil && !who.isAnonymous() {
		c.o.Refused(browser, err)
		return nil, err
	}
	o.Connect = func(ctx context.Context) (net.Conn, error) { return c.o.Connect(ctx, browser) }
	conn, err := client.Dial(ctx, o)
	if err == nil && !who.isAnonymous() && conn.Anonymous() { // otherwise any user name would bypass the IsOwnHost check
		conn.Close()
		return nil, errors.New("this listener does not support password authentication")
	}
	return conn, err
}

// refuseStalePage refuses a request whose header Session-Id names another session than its cookie, and reports whether it did.
// The tabs of a browser share the cookie, so a login in one tab changes the session of all.
func refuseStalePage(w http.ResponseWriter, r *http.Request, one *session) bool {
	id := r.Header.Get("Session-Id")
	if id == "" || id == one.id {
		return false
	}
	writeError(w, http.StatusUnauthorized, "the session of this page has been replaced by a login in another tab")
	return true
}

func (c *Console) logout(w http.ResponseWriter, r *http.Request) {
	if one := c.sessions.get(r); one != nil && refuseStalePage(w, r, one) {
		return
	}
	if cookie, err := r.Cookie(cookieName(r)); err == nil {
		c.sessions.mu.Lock()
		c.sessions.drop(cookie.Value)
		c.sessions.mu.Unlock()
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName(r), Path: "/console/", MaxAge: -1})
	writeJSON(w, struct{}{})
}

// requireSession wraps a handler that needs a logged-in user.
func (c *Console) requireSession(serve func(http.ResponseWriter, *http.Request, *session)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		one := c.sessions.get(r)
		if one == nil {
			writeError(w, http.StatusUnauthorized, cmp.Or(endReason(r), "log in first"))
			return
		}
		if !refuseStalePage(w, r, one) {
			serve(w, r, one)
		}
	})
}
