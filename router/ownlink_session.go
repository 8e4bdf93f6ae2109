package router

import (
	"slices"

	"qdrouter/amqp"
)

// A SessionClass selects the session for a link that the router attaches. Each class has one session on a connection. It is begun
// with the first link, and again if the peer ends it (RT E12, L35). A class gets further sessions when the peer's handle-max is
// reached. A link of LoneSession has a session to itself. For routed links, see routedSession.
type SessionClass uint8

// The session classes.
const (
	ClientSession SessionClass = iota // autolinks and an edge router's proxy links
	RoutedSession                     // routed links (RT L7)
	CoreSession                       // an edge router's tracking, lookup, management and heartbeat links (IR 6.2)
	sessionClasses

	// LoneSession is for a link whose attach may cause the peer to end the whole session.
	LoneSession SessionClass = 255
)

// hasOwnLink reports whether one of the router's own sessions has a link with this name and role, including one that is still
// detaching.
func (c *lockedConn) hasOwnLink(name string, role amqp.Role) bool {
	has := func(s *session) bool { return !s.s.Ended() && s.s.HasLink(name, role) }
	for _, list := range c.ownSessions {
		if slices.ContainsFunc(list, has) {
			return true
		}
	}
	return slices.ContainsFunc(c.dedicatedSessions, has)
}

// classSession returns a session of the class that has a free handle, and begins one if necessary. If lone sessions have used up
// the peer's channels, it returns one of those. It fails if none of them has a free handle either.
func (c *lockedConn) classSession(class SessionClass) (*session, error) {
	if class == LoneSession {
		return c.loneSession()
	}
	c.ownSessions[class] = slices.DeleteFunc(c.ownSessions[class], func(s *session) bool { return s.s.Ended() })
	for _, s := range c.ownSessions[class] {
		if s.s.Room() {
			return s, nil
		}
	}
	sess, err := c.beginSession()
	if err == nil {
		c.ownSessions[class] = append(c.ownSessions[class], sess)
		return sess, nil
	}
	for _, s := range c.dedicatedSessions {
		if !s.s.Ended() && s.s.Room() {
			return s, nil
		}
	}
	return nil, err
}

// sessionKey identifies a session within the router.
type sessionKey struct {
	conn    uint64
	channel uint16
}

func (s *session) key() sessionKey { return sessionKey{s.conn.o.ID, s.s.Channel()} }

// A connection has at most routedSessions sessions for routed links, and leaves spareChannels channels for other sessions.
const (
	routedSessions = 64
	spareChannels  = 8
)

// routedSession returns a session for the far half of a routed link whose near half is in the session near. Links of the same near
// session share a far session, which transactions may require. Links of different near sessions are kept apart: a receiver that
// does not read a large message eventually blocks the session that delivers it, and should block only its own links. Far sessions
// are shared when there would be too many. 1.19 uses a single session (RT E12).
func (c *lockedConn) routedSession(near *session) (*session, error) {
	list := slices.DeleteFunc(c.ownSessions[RoutedSession], func(s *session) bool { return s.s.Ended() })
	c.ownSessions[RoutedSession] = list
	key := near.key()
	var shared, free, least *session
	for _, s := range list {
		switch {
		case !s.s.Room():
		case s.serves == key:
			return s, nil
		case slices.Contains(near.shares, s.key()):
			shared = s
		case s.s.LinkCount() == 0:
			free = s
		case least == nil || s.s.LinkCount() < least.s.LinkCount():
			least = s
		}
	}
	if shared != nil {
		shared.servesSeveral = true
		return shared, nil
	}
	if free == nil && len(list) < routedSessions && (least == nil || c.eng.FreeChannels() > spareChannels) {
		if sess, err := c.beginSession(); err == nil {
			c.ownSessions[RoutedSession] = append(list, sess)
			free = sess
		}
	}
	switch {
	case free != nil:
		free.serves, free.servesSeveral = key, false
		return free, nil
	case least != nil:
		if len(near.shares) >= 16 { // most of these belong to connections that have ended
			near.shares = near.shares[:0]
		}
		near.shares, least.servesSeveral = append(near.shares, least.key()), true
		return least, nil
	}
	return c.classSession(RoutedSession)
}

// sharesRoutedSessions reports whether some routed links of different near sessions share a session, or the next would.
func (c *lockedConn) sharesRoutedSessions() bool {
	used := 0
	for _, s := range c.ownSessions[RoutedSession] {
		if !s.s.Ended() && s.s.LinkCount() > 0 {
			if used++; s.servesSeveral {
				return true
			}
		}
	}
	return used >= routedSessions || (used > 0 && c.eng.FreeChannels() <= spareChannels)
}

// loneSession returns a session without links: an earlier lone session whose link has ended, or a new one. If the only free
// channels are those reserved for the session classes, it returns the shared client session.
func (c *lockedConn) loneSession() (*session, error) {
	c.dedicatedSessions = slices.DeleteFunc(c.dedicatedSessions, func(s *session) bool { return s.s.Ended() })
	for _, s := range c.dedicatedSessions {
		used := false
		s.s.Links(func(*amqp.Link) { used = true })
		if !used {
			return s, nil
		}
	}
	kept := 0
	for class, list := range c.ownSessions {
		if SessionClass(class) == CoreSession && c.o.Role != RoleEdge {
			continue
		}
		if !slices.ContainsFunc(list, func(s *session) bool { return !s.s.Ended() }) {
			kept++
		}
	}
	if c.eng.FreeChannels() <= kept {
		return c.classSession(ClientSession)
	}
	sess, err := c.beginSession()
	if err != nil {
		return nil, err
	}
	c.dedicatedSessions = append(c.dedicatedSessions, sess)
	return sess, nil
}

// beginSession begins a session for links that the router attaches.
func (c *lockedConn) beginSession() (*session, error) {
	s, err := c.eng.Begin()
	if err != nil {
		return nil, err
	}
	return c.newSession(s), nil
}
