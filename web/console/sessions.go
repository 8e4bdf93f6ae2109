package console

import (
	"crypto/rand"
	"net/http"
	"sync"
	"time"
)

const (
	sessionIdle = 30 * time.Minute // a session that is not used for so long ends
	maxSessions = 100
)

// sessions are those of one console, by the token in their cookie.
type sessions struct {
	mu      sync.Mutex
	byToken map[string]*session
	ending  sync.WaitGroup
	closed  bool
}

// add enters a session and returns its token, or "" if the console is closed.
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
		s.drop(s.victim(new.user))
	}
	token := rand.Text()
	new.used = time.Now()
	s.byToken[token] = new
	return token
}

// victim returns the session that makes room for a user's new one: the longest idle session of the user who has the
// most. Repeated log-ins therefore displace only their own user's sessions.
func (s *sessions) victim(arriving string) (token string) {
	count := map[string]int{arriving: 1}
	for _, one := range s.byToken {
		count[one.user]++
	}
	var worst *session
	for t, one := range s.byToken {
		if worst == nil || count[one.user] > count[worst.user] || (count[one.user] == count[worst.user] && one.used.Before(worst.used)) {
			token, worst = t, one
		}
	}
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

// drop ends a session. It is closed on another goroutine, because that waits for its requests.
func (s *sessions) drop(token string) {
	if one := s.byToken[token]; one != nil {
		delete(s.byToken, token)
		s.ending.Go(one.close)
	}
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
