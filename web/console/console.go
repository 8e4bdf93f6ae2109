package console

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// Options are what a console needs of its router.
type Options struct {
	Router string // its id

	// Connect begins an AMQP connection to the router whose client is the console. With browser it is judged as that
	// connection is: its address, TLS and certificate. With nil it may look at everything and is used for that only.
	Connect func(ctx context.Context, browser net.Conn) (net.Conn, error)

	// Browser is the connection that a request came over.
	Browser func(*http.Request) net.Conn

	// MayChange reports whether the user of an open connection, known by its container id, may do more by management
	// than look. It is used only if Permissions is nil.
	MayChange func(container string) bool
	// Permissions returns the management rights of that user. For a tenant, Connect with nil must put the connection in
	// the address space that its open names as the host.
	Permissions func(container string) access.Permissions

	Anonymous, Passwords bool   // how users may log in
	Host                 string // the name by which the listener is bound, if it is one
}

// A Console serves the page and its API on one listener.
type Console struct {
	o         Options
	page      fs.FS // nil when the program was built without it
	sessions  sessions
	observers observerPool
	api       http.Handler
}

// New makes a console, which Close ends.
func New(o Options) *Console {
	c := &Console{o: o, page: page()}
	c.observers.self, c.observers.byScope = o.Router, map[access.Permissions]*sharedObserver{}
	c.observers.connect = func(ctx context.Context) (net.Conn, error) { return o.Connect(ctx, nil) }
	api := http.NewServeMux()
	api.HandleFunc("GET /api/session", c.getSession)
	api.HandleFunc("POST /api/login", c.login)
	api.HandleFunc("POST /api/logout", c.logout)
	api.Handle("GET /api/network", c.known(c.getNetwork))
	api.Handle("GET /api/links", c.known(c.getLinks))
	api.Handle("GET /api/schema", c.known(c.getSchema))
	api.Handle("POST /api/manage", c.known(c.manage))
	api.Handle("POST /api/send", c.known(c.send))
	api.Handle("POST /api/receive", c.known(c.receive))
	api.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) {
		refuse(w, http.StatusNotFound, "unknown API endpoint: "+r.Method+" "+r.URL.Path)
	})
	c.api = http.NewCrossOriginProtection().Handler(api)
	return c
}

// Close ends what was begun for users and waits for it.
func (c *Console) Close() { c.sessions.close() }

// Built reports whether the program has the page. The API is there in any case.
func Built() bool { return page() != nil }

// policy forbids the page everything that is not its own: it needs no other host.
const policy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// ServeHTTP is http.Handler's: the page, and the API below api/.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	if strings.HasPrefix(r.URL.Path, "/api/") {
		h.Set("Cache-Control", "no-store")
		c.api.ServeHTTP(w, r)
		return
	}
	h.Set("Content-Security-Policy", policy)
	c.serveFile(w, r)
}

func (c *Console) serveFile(w http.ResponseWriter, r *http.Request) {
	if c.page == nil {
		http.Error(w, "This qdrouterd was built without its console. To include it, install npm and run \"make\". qdstat shows the same information in a terminal.", http.StatusNotFound)
		return
	}
	name := strings.TrimPrefix(r.URL.Path, "/")
	if name == "" {
		name = "index.html"
	}
	content, err := fs.ReadFile(c.page, name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	if kind := mime.TypeByExtension(name[strings.LastIndexByte(name, '.'):]); kind != "" {
		w.Header().Set("Content-Type", kind)
	}
	w.Header().Set("Cache-Control", "no-cache")
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

// ownName reports whether a request names this machine by an address or a name that is surely its own. A page of somebody
// else whose name was made to lead here is told apart by that, where no password does it (DNS rebinding).
func (c *Console) ownName(r *http.Request) bool {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.Trim(host, "[]")
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	name, _ := os.Hostname()
	return strings.EqualFold(host, "localhost") || strings.EqualFold(host, name) || c.o.Host != "" && strings.EqualFold(host, c.o.Host)
}

// Foreign reports whether a browser asks on behalf of somebody else's page. A websocket would give that all which the API denies it.
func (c *Console) Foreign(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	_, host, _ := strings.Cut(origin, "://")
	return origin != "" && (!strings.EqualFold(host, r.Host) || c.o.Anonymous && !c.ownName(r))
}

// answer writes a value as JSON.
func answer(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(value); err != nil {
		panic(http.ErrAbortHandler) // the browser has gone
	}
}

// refuse says why something was not done.
func refuse(w http.ResponseWriter, status int, why string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]string{"error": why})
}

// fail answers with what the router said against a request.
func fail(w http.ResponseWriter, err error) {
	var status *client.StatusError
	switch {
	case errors.As(err, &status) && status.Status >= 400 && status.Status < 600:
		refuse(w, status.Status, status.Description)
	case errors.Is(err, context.DeadlineExceeded):
		refuse(w, http.StatusGatewayTimeout, "timed out waiting for a response")
	default:
		refuse(w, http.StatusBadGateway, err.Error())
	}
}

// maxBody is how long the body of a request may be, in octets.
const maxBody = 1 << 20

// read takes a request's body apart.
func read(w http.ResponseWriter, r *http.Request, into any) bool {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	if err := in.Decode(into); err != nil {
		refuse(w, http.StatusBadRequest, fmt.Sprintf("invalid JSON in the request body: %v", err))
		return false
	}
	return true
}

func (c *Console) getNetwork(w http.ResponseWriter, r *http.Request, one *session) {
	known, _ := strconv.ParseFloat(r.URL.Query().Get("after"), 64)
	seen, err := one.observer.look(r.Context(), known)
	if err != nil {
		fail(w, err)
		return
	}
	if seen == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Write(seen.plain)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.Write(seen.packed())
}

// packers are kept: each has a megabyte of tables.
var packers = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed)
	return z
}}

// packed is the view as browsers like it, packed once for all.
func (v *view) packed() []byte {
	v.once.Do(func() {
		var b bytes.Buffer
		z := packers.Get().(*gzip.Writer)
		defer packers.Put(z)
		z.Reset(&b)
		z.Write(v.plain)
		z.Close()
		v.gzip = b.Bytes()
	})
	return v.gzip
}

func (c *Console) getLinks(w http.ResponseWriter, r *http.Request, one *session) {
	q := r.URL.Query()
	answer(w, one.observer.links(q.Get("router"), q.Get("connection"), q.Get("address")))
}
