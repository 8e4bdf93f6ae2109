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
