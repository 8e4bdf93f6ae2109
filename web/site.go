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
)

// Limits on HTTP clients. A client within them holds a few kilobytes, and the accepting server limits the number of clients.
const (
	headerTimeout  = 10 * time.Second // from connecting, or the first byte of a later request, to the end of the header
	writeTimeout   = 5 * time.Minute  // for a response
	idleTimeout    = time.Minute      // between requests
	maxHeader      = 4 << 10          // bytes; net/http allows as many again
	maxHeaderTotal = 2 * maxHeader    // including net/http's allowance
)

// serverName is the Server header of Qpid Dispatch 1.19, which some health checks look for (CFG H2).
const serverName = "qpid-dispatch-router"

// Options are the settings of one listener.
type Options struct {
	Monitor          *Monitor
	Healthz, Metrics bool   // serve /healthz and /readyz; serve /metrics
	Root             string // directory of static files; "" for none
	NoWebsockets     string // the reason why websockets are disabled; "" if they are enabled
	Pages            PageRule
	// Secure starts TLS with a client from which the bytes in seen have already been read. It is nil without TLS.
	Secure     func(nc net.Conn, seen []byte) (*tls.Conn, error)
	RequireTLS bool
	ErrorLog   *log.Logger // receives the errors of net/http

	Console http.Handler // serves /console/; nil for none

	// Names says who gets the metrics that name queues and addresses. NamesForUsers needs an Authorizer.
	Names NameRule
	// Authorizer, if not nil, authorizes requests for detailed metrics, which also name users and hosts.
	Authorizer Authorizer
	// ExtraHeaderBytes raises the limit on a request's header, for a listener that accepts tokens.
	ExtraHeaderBytes int
}

// Browser returns the connection of a request that was passed to Options.Console.
func Browser(r *http.Request) net.Conn { return r.Context().Value(connKey{}).(*conn).stream() }

// A Client holds the callbacks that notify a connection's owner.
type Client struct {
	Refused   func(error)    // the TLS handshake or protocol check failed, or a web page was refused
	Websocket func(net.Conn) // the connection was upgraded; the owner must serve it on another goroutine
	Ended     func()         // the connection closed without being upgraded
}

// A Site is the HTTP side of one listener.
type Site struct {
	o     Options
	http  http.Server
	conns handoverListener
	done  chan struct{} // closed when the HTTP server has stopped accepting
}

// New starts a site. Call Close to stop it.
func New(o Options) *Site {
	s := &Site{o: o, conns: handoverListener{conns: make(chan net.Conn), closed: make(chan struct{})}, done: make(chan struct{})}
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
		page("/metrics", http.HandlerFunc(s.serveMetrics))
		pages.HandleFunc("/metrics/detailed", s.serveDetailed)
		pages.HandleFunc("/targets", s.serveTargets)
	}
	if o.Console != nil {
		page("/console/", http.StripPrefix("/console", o.Console))
		if o.Root == "" {
			pages.Handle("GET /{$}", http.RedirectHandler("/console/", http.StatusSeeOther))
		}
	}
	pages.Handle("/", fileServer{o.Root, listed})
	s.http = http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Context().Value(connKey{}).(*conn).releaseParseSlot()
			w.Header().Set("Server", serverName)
			if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") { // on any path (CFG H7)
				s.upgrade(w, r)
				return
			}
			pages.ServeHTTP(w, r)
		}),
		ReadTimeout:    headerTimeout, // request bodies are small
		WriteTimeout:   writeTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: maxHeader + o.ExtraHeaderBytes,
		ErrorLog:       o.ErrorLog,
		ConnState:      func(nc net.Conn, state http.ConnState) { nc.(*conn).inHandler.Store(state == http.StateActive) },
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
	conn := &conn{tcp: nc, site: s, client: c, extraHeader: s.o.ExtraHeaderBytes}
	select {
	case s.conns.conns <- conn:
	case <-s.conns.closed:
		conn.Close()
	}
}

// Close stops accepting connections and closes idle ones. Responses in progress complete, and websockets stay open (WEB 1.3).
func (s *Site) Close() {
	s.http.SetKeepAlivesEnabled(false)
	s.conns.Close()
	<-s.done
}

// A handoverListener is a net.Listener for connections that were accepted elsewhere and passed to Site.Take.
type handoverListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Accept implements net.Listener.
func (h *handoverListener) Accept() (net.Conn, error) {
	select {
	case nc := <-h.conns:
		return nc, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Both Site.Close and http.Server.Serve call it.
func (h *handoverListener) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *handoverListener) Addr() net.Addr { return &net.TCPAddr{} }
