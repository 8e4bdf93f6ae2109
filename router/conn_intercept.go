package router

import (
	"context"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/bearer"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/commitgate"
	"qdrouter/internal/departure"
	"qdrouter/internal/intercept"
	"qdrouter/internal/ratelimit"
)

// This file connects tokens and rate limits to the connections of the router and of its brokers
// (SEC 8, 9).

// The kinds of [Failure] about tokens.
const (
	tokenExpired   = "token expired"
	renewalRefused = "renewal refused"
)

// expiredReason is sent with amqp:connection:forced. After amqp:unauthorized-access, client
// libraries would not reconnect.
var expiredReason = bearer.ErrExpired.Error() + ": connect again with a new token, or renew it in time at the address " + bearer.Node

// expiryPlan returns the deadlines of a connection whose token has expired (SEC 8.5).
func expiryPlan(role Role) departure.Plan {
	if role == RoleInterRouter { // traffic between routers never pauses, so there is nothing to wait for
		return departure.Plan{Reason: expiredReason}
	}
	return departure.Plan{Settle: time.Second, Limit: 3 * time.Second, Reason: expiredReason}
}

// interceptors holds the components that inspect a connection's frames before the router or broker
// handles them, such as for rate limits and token renewal. Each is nil if the connection does not
// need it.
type interceptors struct {
	limiter      *ratelimit.Limiter      // enforces the user's rate limits; guarded by the connection's lock
	commits      *commitgate.Gate        // keeps commits from overtaking messages; guarded by the connection's lock
	followed     *departure.Transactions // tracks transactions for a graceful close; guarded by the connection's lock
	lease        *bearer.Lease
	stopRenewing context.CancelFunc
}

// An interceptedConn describes an admitted connection, of the router or of a broker, with what
// startInterceptors needs to set up its rate limits and token renewal.
type interceptedConn struct {
	intercept.Host
	engine    *amqp.Conn
	options   *ConnOptions
	admission *Admission
	classOf   func(*amqp.Attach) ratelimit.Class
	event     func(what, reason string) Failure
}

// startInterceptors starts the rate limiter, token expiry and token renewal that a connection
// needs. The reader calls it with the connection's lock held.
func (r *Router) startInterceptors(c interceptedConn) (x interceptors) {
	refused := func(err error) {
		r.logf("SERVER", Info, "[C%d] The token was not renewed: %v", c.options.ID, err)
		r.NoteFailure(c.event(renewalRefused, err.Error()))
	}
	if rates := c.admission.Rates; rates != nil { // installed first, so that the limiter does not see token renewals
		x.limiter = ratelimit.NewLimiter(c.engine, rates, c.Host, c.classOf)
	}
	if login := c.options.Token; login != nil {
		x.lease = bearer.NewLease(login, bearer.Holder{Permits: c.admission.PermitsToken, Refused: refused, Expired: func() {
			c.Do(func() { // waits until the reader has finished the open
				r.logf("SERVER", Info, "[C%d] Closing the connection of user '%s': %v", c.options.ID, c.options.User, bearer.ErrExpired)
				r.NoteFailure(c.event(tokenExpired, expiredReason))
				r.postCall(func(co *core) { co.closeGracefully(c.options.ID, expiryPlan(c.options.Role)) })
			})
		}})
		x.lease.Serve(c.engine, c.Do)
	}
	if source := c.options.OwnToken; source != nil {
		if renewer := bearer.NewRenewer(c.engine, c.engine.Remote, c.Do); renewer != nil {
			var ctx context.Context
			ctx, x.stopRenewing = context.WithCancel(context.Background())
			go renewer.Run(ctx, source, refused)
		}
	}
	return x
}

// stop ends the rate limiter, the token's lease and its renewal. The connection's lock must be
// held.
func (x *interceptors) stop() {
	x.limiter.Close()
	x.lease.Close()
	if x.stopRenewing != nil {
		x.stopRenewing()
	}
}

// offerRenewal adds the capability for renewals to our open if the peer has logged in with a token.
// It returns the refusal of a peer whose token has expired since then, or nil.
func (o *ConnOptions) offerRenewal(ours *amqp.ConnConfig, container string) *Disallowed {
	switch {
	case o.Token == nil:
	case !time.Now().Before(o.Token.Expires):
		return &Disallowed{&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: expiredReason}, "tokenIssuer '" + o.Token.Issuer + "'", container}
	default:
		ours.OfferedCapabilities = amqp.AppendValue(nil, append(ours.OfferedCapabilities.Symbols(), bearer.Capability))
	}
	return nil
}

// admitLogin waits out any delay that the user's connection rate limit imposes, with the lock
// released, and refuses a peer whose token has expired. It reports whether the router's open is
// still to be sent.
func (fh frameHandler) admitLogin(a *Admission, container string) bool {
	if a.Delay > 0 {
		fh.Unlock()
		fh.reader.pause(func() { ratelimit.Sleep(a.Delay, fh.isEnding) })
		fh.Lock()
		if fh.locked.eng.CloseSent() {
			return false
		}
	}
	ours := fh.locked.eng.Config()
	if refusal := fh.opts.offerRenewal(&ours, container); refusal != nil {
		fh.refuseOpen(refusal)
		return false
	}
	fh.locked.eng.SetConfig(ours)
	return true
}

// intercept starts the rate limiter, token expiry and token renewal of a connection that the router
// serves.
func (fh frameHandler) intercept(a *Admission) {
	c := fh.Conn
	if c.opts.Role == RoleEdge {
		c.locked.eng.CeilingProperties = rateLimitedProperties
	}
	c.locked.interceptors = c.r.startInterceptors(interceptedConn{
		Host: connHost{c}, engine: c.locked.eng, options: &c.opts, admission: a, event: c.peerEvent,
		classOf: c.rateClass,
	})
}

// Intercept starts the rate limiter, token expiry and token renewal of a broker's admitted client.
// It returns the limiter, or nil if the client has no rate limit.
func (v *Visitor) Intercept(engine *amqp.Conn, host intercept.Host) *ratelimit.Limiter {
	traits := clientrule.TraitsOf(engine.Remote, nil)
	v.interceptors = v.r.startInterceptors(interceptedConn{
		Host: host, engine: engine, options: &v.o, admission: &v.admission, event: v.event,
		classOf: func(a *amqp.Attach) ratelimit.Class { return clientRateClass(a, traits) },
	})
	return v.interceptors.limiter
}

// connHost lets components such as the rate limiter run code under the lock of a router's
// connection, and fail its transactions. It implements intercept.Host.
type connHost struct{ c *Conn }

func (h connHost) Do(f func()) {
	b := h.c.r.newBatch()
	lc := h.c.lock()
	if !lc.dead {
		lc.ensureOutputBuffer()
		f()
	}
	lc.flushAndUnlock(b)
	b.finish()
}

func (h connHost) Closing() bool {
	return h.c.locked.dead || h.c.locked.creditStopped || h.c.isEnding()
}

func (h connHost) FailTransaction(id, reason string) {
	if t, ofRouter := h.c.locked.findTransaction(id); t != nil {
		t.Interrupt(reason)
	} else if !ofRouter {
		h.c.locked.failExternal(id, reason)
	}
}
