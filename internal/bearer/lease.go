package bearer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrExpired is the reason why a lease has ended.
var ErrExpired = errors.New("the token has expired")

// clockCheckInterval bounds how late a lease notices that the wall clock has jumped, as after a suspend.
const clockCheckInterval = time.Minute

// A Holder is the connection that has a lease. Its functions are called without any lock.
type Holder struct {
	Permits func(*Identity) error // whether the rights of the connection are those of a new token; nil = always
	Refused func(error)           // a renewal has failed
	Expired func()                // called once
}

// A Lease is a connection's right to stay open until its token expires. It is safe for concurrent use.
type Lease struct {
	login  *Login
	holder Holder
	ctx    context.Context // ends with the lease
	cancel context.CancelFunc

	mu      sync.Mutex
	expires time.Time
	timer   *time.Timer
}

// NewLease starts the lease of a login. The caller must call Close.
func NewLease(login *Login, h Holder) *Lease {
	l := &Lease{login: login, holder: h, expires: login.Expires}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(l.untilCheck(), l.check)
	return l
}

func (l *Lease) untilCheck() time.Duration { return min(time.Until(l.expires), clockCheckInterval) }

// check ends the lease if it has expired, and otherwise sets the timer again.
func (l *Lease) check() {
	l.mu.Lock()
	expired := false
	if wait := l.untilCheck(); l.ctx.Err() == nil {
		expired = wait <= 0
		if expired {
			l.cancel()
		} else {
			l.timer.Reset(wait)
		}
	}
	l.mu.Unlock()
	if expired {
		l.holder.Expired()
	}
}

// Expires returns when the current token expires, or the zero time if l is nil.
func (l *Lease) Expires() time.Time {
	if l == nil {
		return time.Time{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.expires
}

// Close ends the lease without notifying its holder. l may be nil.
func (l *Lease) Close() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel()
	l.timer.Stop()
}

// renew replaces the token. After an error the previous one stays in force.
func (l *Lease) renew(token string) error {
	who, err := l.login.Verify(l.ctx, token)
	switch {
	case err != nil:
	case who.User != l.login.User:
		err = fmt.Errorf("the token is for the user '%s', and the connection is that of '%s'", who.User, l.login.User)
	case l.holder.Permits != nil:
		err = l.holder.Permits(&who)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return errors.New("the connection is closing")
	}
	if err == nil {
		l.expires = who.Expires
		l.timer.Reset(l.untilCheck())
	}
	return err
}
