package server

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/transport"
)

// A clientHold makes clients wait while a follower has no shared text, which may say what their
// addresses are (CFG B43). The zero value holds nothing.
type clientHold struct {
	released chan struct{} // nil = clients were never held
	limit    *time.Timer   // for joinWaitSeconds; may be nil
	once     sync.Once
}

// maxHold is how long one connection is held. Nothing reads a held socket, so the sockets of clients
// that have given up would otherwise use up the file descriptors.
const maxHold = time.Minute

var errNoSharedText = errors.New("the router is waiting for the shared file")

// start begins the hold. It must precede all other calls.
func (h *clientHold) start(cfg *config.Config) {
	h.released = make(chan struct{})
	if seconds := cfg.Router().Int(attrJoinWait); seconds > 0 {
		h.limit = time.AfterFunc(time.Duration(seconds)*time.Second, h.open)
	}
}

func (h *clientHold) open() { h.once.Do(func() { close(h.released) }) }

// release ends the hold, if there is one.
func (h *clientHold) release() {
	if h.limit != nil {
		h.limit.Stop()
	}
	if h.released != nil {
		h.open()
	}
}

// active reports whether new clients wait.
func (h *clientHold) active() bool {
	select {
	case <-h.released:
		return false
	default:
		return h.released != nil
	}
}

// holdLinks makes the router postpone the links that depend on the shared text, until the hold ends.
func (s *Server) holdLinks() {
	if !s.shared.hold.active() {
		return
	}
	s.router.AwaitSharedText(true)
	s.connecting.Go(func() {
		select {
		case <-s.shared.hold.released:
			s.router.AwaitSharedText(false)
		case <-s.quit:
		}
	})
}

// logHold says why clients wait, if they do. The caller holds s.reloading.
func (s *Server) logHold() {
	if s.shared.hold.active() {
		from := strings.Join(s.cfg.SharedSources(), " or ")
		if s.cfg.IsHub() {
			from = cmp.Or(from, "qdmanage apply or another hub")
		}
		s.logf(logging.Server, logging.Warning, "Clients wait until the shared file has arrived from %s: %s",
			cmp.Or(from, "a hub"), cmp.Or(s.shared.copyFault, "this router has no copy"))
	}
}

// withoutHeldSections returns a follower's own configuration without the sections that use addresses as
// clients do. They return with the shared text, so they stay if the hold may end without one.
func (h *clientHold) withoutHeldSections(own *config.Config) *config.Config {
	if h.limit != nil {
		return own
	}
	held := *own
	held.Entities = slices.DeleteFunc(slices.Clone(own.Entities), func(e *config.Entity) bool {
		return slices.Contains([]string{"autoLink", "exchange", "binding"}, e.Type.ShortName())
	})
	return &held
}

// serveAfterHold is [transport.Incoming.Serve] for a listener's connection, which first waits for the
// shared text. Interior routers do not wait, because the text may come through them. Ordinary clients
// wait only with the links that need the text; see holdLinks.
func (s *Server) serveAfterHold(in *transport.Incoming, nc net.Conn, opened func()) *router.Failure {
	if h := &s.shared.hold; h.active() && in.Options.Role != router.RoleInterRouter && in.Options.Role != router.RoleNormal {
		select {
		case <-h.released:
		case <-s.quit:
			nc.Close()
			return nil
		case <-time.After(maxHold):
			defer nc.Close()
			return in.Refuse(nc, errNoSharedText)
		}
	}
	return in.Serve(nc, opened)
}
