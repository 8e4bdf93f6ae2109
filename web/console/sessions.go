package console

import (
	"crypto/rand"
	"net/http"
	"sync"
	"time"
)

const (
	sessionIdle = 30 * time.Minute // a session expires after this long without a request
	maxSessions = 100
)

// A sessionTable holds the sessions of one console, keyed by cookie token.
type sessionTable struct {
	mu      sync.Mutex
	byToken map[string]*session
	ending  sync.WaitGroup
	closed  bool
}

// add registers a session and returns its token, or "" if the console is closed.
func (s *sessionTable) add(new *session) string {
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
		s.drop(s.victim(new.user))
	}
	token := rand.Text() + expirySuffix(new.expires)
	new.lastUsed = time.Now()
	s.byToken[token] = new
	return token
}

// victim returns the session to evict for a user's new one: the longest idle session of the user who has the most. Repeated logins
// therefore displace only their own user's sessions.
func (s *sessionTable) victim(arriving string) (token string) {
	count := map[string]int{arriving: 1}
	for _, one := range s.byToken {
		count[one.user]++
	}
	var worst *session
	for t, one := range s.byToken {
		if worst == nil || count[one.user] > count[worst.user] || (count[one.user] == count[worst.user] && one.lastUsed.Before(worst.lastUsed)) {
			token, worst = t, one
		}
	}
	return token
}

func (s *sessionTable) get(r *http.Request) *session {
	cookie, err := r.Cookie(cookieName(r))
	if err != nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	one := s.byToken[cookie.Value]
	if one != nil {
		one.lastUsed = time.Now()
	}
	return one
}

// expire ends the sessions that are idle, have lost a connection, or whose user's token has expired.
func (s *sessionTable) expire() {
	for token, one := range s.byToken {
		if time.Since(one.lastUsed) > sessionIdle || hasPassed(one.expires) || one.isDisconnected() {
			s.drop(token)
		}
	}
}

// drop ends a session. It is closed on another goroutine, because that waits for its requests.
func (s *sessionTable) drop(token string) {
	if one := s.byToken[token]; one != nil {
		delete(s.byToken, token)
		s.ending.Go(one.close)
	}
}

func (s *sessionTable) close() {
	s.mu.Lock()
	s.closed = true
	for token := range s.byToken {
		s.drop(token)
	}
	s.mu.Unlock()
	s.ending.Wait()
}
