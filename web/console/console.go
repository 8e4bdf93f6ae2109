package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// Options connect a console to its router.
type Options struct {
	Router string // the router's ID

	// Connect opens an in-process AMQP connection to the router. The router applies the address, TLS state and certificate of
	// browser to it. With a nil browser the connection may read everything, and the console uses it only for reading.
	Connect func(ctx context.Context, browser net.Conn) (net.Conn, error)

	// Browser returns the connection of a request.
	Browser func(*http.Request) net.Conn

	// IsOwnHost reports whether a request names this machine. A login without a secret needs that, because of DNS rebinding.
	IsOwnHost   func(*http.Request) bool
	AnyPassword bool // the router accepts any password, so a password is no secret

	// MayChange reports whether the user of an open connection, identified by its container ID, may make management changes. It is
	// used only if Permissions is nil.
	MayChange func(container string) bool
	// Permissions returns the management rights of that user. For a tenant, Connect with nil must put the connection in
	// the address space that its open names as the host.
	Permissions func(container string) access.Permissions

	Anonymous, Passwords bool // the available login methods

	// CheckLogin, if not nil, returns why a browser's connection must not carry a password or token, or nil.
	CheckLogin func(browser net.Conn, isToken bool) error
	// Refused, which CheckLogin needs, records a login that it has refused.
	Refused func(browser net.Conn, reason error)

	Tokens bool // users can log in with a token, which needs Identity
	// Identity returns the user of an open connection, and when its token expires. The time is zero if it has no token.
	Identity func(container string) (user string, expires time.Time, ok bool)
}

// A Console serves the page and its API on one listener.
type Console struct {
	o         Options
	page      fs.FS // nil when the program was built without it
	sessions  sessionTable
	observers observerPool
	api       http.Handler
}

// New returns a console. Call Close to release its sessions.
func New(o Options) *Console {
	c := &Console{o: o, page: page()}
	c.observers.self, c.observers.byScope = o.Router, map[access.Permissions]*sharedObserver{}
	c.observers.connect = func(ctx context.Context) (net.Conn, error) { return o.Connect(ctx, nil) }
	api := http.NewServeMux()
	api.HandleFunc("GET /api/session", c.getSession)
	api.HandleFunc("POST /api/login", c.login)
	api.HandleFunc("POST /api/logout", c.logout)
	api.Handle("GET /api/network", c.requireSession(c.getNetwork))
	api.Handle("GET /api/links", c.requireSession(c.getLinks))
	api.Handle("GET /api/schema", c.requireSession(c.getSchema))
	api.Handle("POST /api/manage", c.requireSession(atMostOnce(c.manage)))
	api.Handle("POST /api/send", c.requireSession(atMostOnce(c.send)))
	api.Handle("POST /api/receive", c.requireSession(atMostOnce(c.receive)))
	api.Handle("POST /api/tap", c.requireSession(c.tap))
	api.Handle("POST /api/forget", c.requireSession(c.forget))
	api.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) {
		writeError(w, http.StatusNotFound, "unknown API endpoint: "+r.Method+" "+r.URL.Path)
	})
	c.api = http.NewCrossOriginProtection().Handler(api)
	return c
}

// Close ends all sessions and waits for them.
func (c *Console) Close() { c.sessions.close() }

// Built reports whether the page is embedded in the program. The API is always available.
func Built() bool { return page() != nil }

// contentSecurityPolicy forbids the page to load anything from other hosts.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// ServeHTTP serves the page, and the API below api/.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	if strings.HasPrefix(r.URL.Path, "/api/") {
		h.Set("Cache-Control", "no-store")
		c.api.ServeHTTP(w, r)
		return
	}
	h.Set("Content-Security-Policy", contentSecurityPolicy)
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

func writeJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(value); err != nil {
		panic(http.ErrAbortHandler) // the browser has disconnected
	}
}

// writeError writes a JSON error response.
func writeError(w http.ResponseWriter, status int, why string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]string{"error": why})
}

// writeRouterError translates the error of a request to the router into an HTTP response.
func writeRouterError(w http.ResponseWriter, err error) {
	var status *client.StatusError
	switch {
	case errors.As(err, &status) && status.Status >= 400 && status.Status < 600:
		writeError(w, status.Status, status.Description)
	case errors.Is(err, context.DeadlineExceeded):
		writeError(w, http.StatusGatewayTimeout, "timed out waiting for a response")
	default:
		writeError(w, http.StatusBadGateway, cmp.Or(conditionText(err), err.Error()))
	}
}

// maxBody limits the size of a request body, in bytes.
const maxBody = 1 << 20

// readJSON decodes a request's body. On failure it writes the error response and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, into any) bool {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	if err := in.Decode(into); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Sprintf("invalid JSON in the request body: %v", err))
		return false
	}
	return true
}

func (c *Console) getNetwork(w http.ResponseWriter, r *http.Request, one *session) {
	known, _ := strconv.ParseFloat(r.URL.Query().Get("after"), 64)
	seen, err := one.observer.latestView(r.Context(), known)
	if hasPassed(one.expires) { // during the wait
		writeError(w, http.StatusUnauthorized, tokenExpired)
		return
	}
	if one.isDisconnected() {
		writeError(w, http.StatusUnauthorized, "log in first")
		return
	}
	if err != nil {
		writeRouterError(w, err)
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
	w.Write(seen.gzipped())
}

// gzipWriters are pooled because each holds a megabyte of tables.
var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed)
	return z
}}

// gzipped returns the compressed view. It is compressed once for all viewers.
func (v *view) gzipped() []byte {
	v.once.Do(func() {
		var b bytes.Buffer
		z := gzipWriters.Get().(*gzip.Writer)
		defer gzipWriters.Put(z)
		z.Reset(&b)
		z.Write(v.plain)
		z.Close()
		v.gzip = b.Bytes()
	})
	return v.gzip
}

func (c *Console) getLinks(w http.ResponseWriter, r *http.Request, one *session) {
	q := r.URL.Query()
	writeJSON(w, one.observer.links(q.Get("router"), q.Get("connection"), q.Get("address")))
}
