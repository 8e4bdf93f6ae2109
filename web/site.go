package web

import (
	"context"
	"crypto/tls"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/access"
)

// Limits of HTTP clients. What they hold while they use them up is some kilobytes each, and the server that accepts
// them bounds how many there are.
const (
	headerLimit = 10 * time.Second // from the connection, or the first octet of a further request, to the end of its header
	writeLimit  = 5 * time.Minute  // for an answer
	idleLimit   = time.Minute      // between requests
	maxHeader   = 4 << 10          // octets; net/http adds as many
	mostHeader  = 2 * maxHeader    // with those
)

// serverName is how the retired router calls itself, which some checks look for (CFG H2).
const serverName = "qpid-dispatch-router"

// Options are the settings of one listener.
type Options struct {
	Monitor          *Monitor
	Healthz, Metrics bool   // whether there are /healthz and /readyz, and /metrics
	Root             string // folder of the files; "" for none
	NoWebsockets     string // why there are none; "" if there are
	// Secure begins TLS with a client of which seen was read; nil without TLS.
	Secure     func(nc net.Conn, seen []byte) (*tls.Conn, error)
	RequireTLS bool
	ErrorLog   *log.Logger // of what is wrong with the answers

	Console Console // nil for none

	// Authorizer, if not nil, judges requests for detailed metrics, which name users, hosts and addresses.
	Authorizer Authorizer
	// MultiTenant limits /metrics to the router's totals, without the addresses and queues of any tenant.
	MultiTenant bool
}

// An Authorizer returns the management rights of a request's client. If it refuses the client, it writes the answer.
type Authorizer interface {
	Authorize(http.ResponseWriter, *http.Request) (may access.Permissions, ok bool)
}

// A Console is what is under /console/.
type Console interface {
	http.Handler
	// Foreign reports whether a request is that of another server's page, which gets no websocket (WEB 3.2).
	Foreign(*http.Request) bool
}

// Browser returns the connection that a request came over, as a handler of Options.Console gets it.
func Browser(r *http.Request) net.Conn { return r.Context().Value(connKey{}).(*conn).stream() }

// A Client is what the owner of a connection wants to hear of it.
type Client struct {
	Refused   func(error)    // it did not begin as it should; the end follows
	Websocket func(net.Conn) // it is one now, and the owner's, who serves it on another goroutine
	Ended     func()         // it is closed, and was no websocket
}

// A Site is the HTTP side of one listener.
type Site struct {
	o     Options
	http  http.Server
	conns handover
	done  chan struct{} // closed when http takes no connections any more
}

// New starts a site, which Close ends.
func New(o Options) *Site {
	s := &Site{o: o, conns: handover{conns: make(chan net.Conn), closed: make(chan struct{})}, done: make(chan struct{})}
	pages := http.NewServeMux()
	var listed []string
	page := func(path string, h http.Handler) {
		pages.Handle(path, h)
		listed = append(listed, path)
	}
	if o.Healthz {
		page("/healthz", http.HandlerFunc(o.Monitor.healthz))
		pages.HandleFunc("/healthz/", o.Monitor.healthz) // CFG H3
		page("/readyz", http.HandlerFunc(o.Monitor.readyz))
	}
	if o.Metrics {
		metrics := o.Monitor.metrics
		if o.MultiTenant {
			metrics = o.Monitor.newMetrics(false)
		}
		page("/metrics", metrics)
		pages.HandleFunc("/metrics/detailed", s.detailed)
	}
	if o.Console != nil {
		page("/console/", http.StripPrefix("/console", o.Console))
		if o.Root == "" {
			pages.Handle("GET /{$}", http.RedirectHandler("/console/", http.StatusSeeOther))
		}
	}
	pages.Handle("/", files{o.Root, listed})
	s.http = http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Context().Value(connKey{}).(*conn).parsed()
			w.Header().Set("Server", serverName)
			if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") { // on any path (CFG H7)
				s.upgrade(w, r)
				return
			}
			pages.ServeHTTP(w, r)
		}),
		ReadTimeout:    headerLimit, // nobody sends a body that matters
		WriteTimeout:   writeLimit,
		IdleTimeout:    idleLimit,
		MaxHeaderBytes: maxHeader,
		ErrorLog:       o.ErrorLog,
		ConnState:      func(nc net.Conn, state http.ConnState) { nc.(*conn).answering.Store(state == http.StateActive) },
		ConnContext:    func(ctx context.Context, nc net.Conn) context.Context { return context.WithValue(ctx, connKey{}, nc) },
	}
	go func() {
		defer close(s.done)
		s.http.Serve(&s.conns)
	}()
	return s
}

// Take serves an accepted connection.
func (s *Site) Take(nc net.Conn, c Client) {
	conn := &conn{tcp: nc, site: s, client: c}
	select {
	case s.conns.conns <- conn:
	case <-s.conns.closed:
		conn.Close()
	}
}

// Close takes no more connections and ends those that wait for a request. Answers are finished, and websockets left
// alone (WEB 1.3).
func (s *Site) Close() {
	s.http.SetKeepAlivesEnabled(false)
	s.conns.Close()
	<-s.done
}

// A handover is the net.Listener of connections that somebody else accepts.
type handover struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Accept is net.Listener's.
func (h *handover) Accept() (net.Conn, error) {
	select {
	case nc := <-h.conns:
		return nc, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close is net.Listener's; Serve calls it too.
func (h *handover) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr is net.Listener's.
func (h *handover) Addr() net.Addr { return &net.TCPAddr{} }
