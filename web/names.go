package web

import (
	"crypto/tls"
	"net/http"

	"qdrouter/internal/access"
)

// This file decides who gets the metrics that name queues, addresses, clients and routers (WEB 2.8).

// A NameRule says which clients of a listener get metrics with names.
type NameRule uint8

const (
	// NamesForAll gives them to any client.
	NamesForAll NameRule = iota
	// NamesForOwnHost withholds them from a request under a foreign host name; see [PageRule.IsOwnHost].
	NamesForOwnHost
	// NamesForUsers gives them to a client that logs in, and may see the whole router.
	NamesForUsers
	// NamesForNone withholds them from all clients.
	NamesForNone
)

// An Authorizer returns the management rights of a request's client.
type Authorizer interface {
	// Authorize writes the response if it refuses the client.
	Authorize(http.ResponseWriter, *http.Request) (may access.Permissions, ok bool)
	// Permits reports whether the client may see the whole router.
	Permits(*http.Request) bool
}

// withholdsNames reports whether the listener refuses names to a request, whoever makes it.
func (s *Site) withholdsNames(r *http.Request) bool {
	return s.o.Names == NamesForNone || (s.o.Names == NamesForOwnHost && !s.o.Pages.IsOwnHost(r))
}

// serveMetrics serves /metrics. A client that may see no names gets the totals.
func (s *Site) serveMetrics(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("router") {
		s.serveForwarded(w, r)
		return
	}
	named := !s.withholdsNames(r)
	if s.o.Names == NamesForUsers {
		named = hasCredentials(r) && s.o.Authorizer.Permits(r)
	}
	if named {
		s.o.Monitor.metrics.ServeHTTP(w, r)
	} else {
		s.o.Monitor.totals.ServeHTTP(w, r)
	}
}

// hasCredentials reports whether a request has an Authorization header or a client certificate.
func hasCredentials(r *http.Request) bool {
	tc, encrypted := Browser(r).(*tls.Conn)
	return r.Header.Get("Authorization") != "" || (encrypted && len(tc.ConnectionState().PeerCertificates) > 0)
}

// withheldSample tells a scraper whether it lacks the series on which most alerts depend.
func withheldSample(named bool) Sample {
	s := Sample{Name: "qdr_metrics_names_withheld",
		Help: "1 if this response omits the metrics of queues, addresses, brokers and routers: log in, or set metrics: yes on a listener without multiTenant"}
	if !named {
		s.Value = 1
	}
	return s
}
