package amqp

// A SessionWatcher follows the links of a session, so that an owner of many sessions can index
// them. Its methods are called under the owner's lock.
type SessionWatcher interface {
	// LinkChanged is called after a link with a name and local role has been added or removed, and for
	// each link that remains when the session ends.
	LinkChanged(name string, role Role, exists bool)
	// SessionEnded is the last call.
	SessionEnded()
}

// nameLink makes l the session's link with its name and role.
func (s *Session) nameLink(l *Link) {
	if s.names == nil {
		s.names = make(map[linkName]*Link)
	}
	before := len(s.names)
	s.names[linkName{l.Name, l.Role}] = l
	if s.Watcher != nil && len(s.names) > before {
		s.Watcher.LinkChanged(l.Name, l.Role, true)
	}
}

// freeName frees the name of l, unless a later link has taken it.
func (s *Session) freeName(l *Link) {
	if name := (linkName{l.Name, l.Role}); s.names[name] == l {
		delete(s.names, name)
		if s.Watcher != nil {
			s.Watcher.LinkChanged(l.Name, l.Role, false)
		}
	}
}

// endWatch tells the watcher that the session has ended.
func (s *Session) endWatch() {
	if w := s.Watcher; w != nil {
		s.Watcher = nil
		for name := range s.names {
			w.LinkChanged(name.name, name.role, false)
		}
		w.SessionEnded()
	}
}
