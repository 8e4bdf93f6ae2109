// Package clientid decides which connection has a client id (QUEUE 10).
//
// One router with a broker, the registrar, decides for the network. A client's router first enters
// the [Claim] in its own table, and then takes it to the registrar as a chain of links. A claim
// therefore ends with its path, and nothing is stored. A client is admitted if the registrar cannot
// be reached, so two connections may have one id until [Recovery] after an outage.
//
// A newcomer may be the holder itself, whose former connection has failed unnoticed. So the holder
// is challenged before the newcomer is refused, and loses the id if it stays silent.
package clientid

import (
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

const (
	// grace is how long the last frames of a client, or its router's detach, may take after it has
	// connected again.
	grace = 250 * time.Millisecond
	// Recovery is how long two connections may have one id after an outage: both claim it again,
	// and each may be challenged.
	Recovery = timing.IDPatience + 2*timing.IDDefence

	// MaxLength is the longest id with its tenant, in bytes. A claim must fit into a frame.
	MaxLength = 4096

	// PollInterval is how often a connection is inspected for signs of life while another
	// connection wants its client id.
	PollInterval = 50 * time.Millisecond
	maxBackoff   = 30 * time.Second
	// claimsPerTurn is how many client ids are registered again, after the router that decides on
	// them has changed, before this router handles other events.
	claimsPerTurn = 200
)

// A Host is the router. It calls the package, and runs the package's functions, from one goroutine
// at a time. UnixMilli and NewName must be safe for any goroutine.
type Host interface {
	Forwarder
	// Now returns the time on a clock that does not jump.
	Now() time.Duration
	// UnixMilli returns the wall-clock time, by which routers compare competing requests for a
	// client id.
	UnixMilli() int64
	After(d time.Duration, f func()) (stop func())
	Post(f func())
	NewName() string
}

// A Forwarder passes requests for a unique client id one hop towards the router that decides on
// them.
type Forwarder interface {
	// Forward attaches the link that carries claim, a request for a unique client id, or returns
	// nil if there is no path. answer later gets nil if the claim is granted, and an error when the
	// link ends. The caller must call detach in any case, and gets no answer after that.
	Forward(to queuelink.Host, claim *queuelink.IDClaim, answer func(*amqp.Error)) (detach func())
}

// A Directory says which broker's router is the registrar. The methods are those of package directory.
type Directory interface {
	Registrar() queuelink.Host
	IsSite(queuelink.Host) bool
}

// A Registry is one router's state of unique client ids.
type Registry struct {
	host        Host
	names       Directory // the directory that names the registrar; nil until ChooseRegistrar
	router      string
	table       table
	provisional map[*Remote]struct{} // other routers' claims that are addressed to a site; they end when the registrar changes
	own         map[*Claim]struct{}  // the claims of this router's own clients
	registrar   queuelink.Host       // a broker whose router decides for the network; "" = none is online
}

// New returns the registry of the router with an id.
func New(router string, h Host) *Registry {
	return &Registry{provisional: map[*Remote]struct{}{}, host: h, router: router, table: table{}, own: map[*Claim]struct{}{}}
}

// ChooseRegistrar adopts the directory's choice of the router that decides on unique client ids for
// the network. If the choice has changed, this router's client ids are registered again.
func (r *Registry) ChooseRegistrar(names Directory) {
	r.names = names
	if chosen := names.Registrar(); chosen != r.registrar {
		r.registrar = chosen
		for x := range r.provisional { // their routers have not noticed the change, and now claim again
			x.end(queuelink.ErrLinkLost)
			r.table.release(&x.claim)
		}
		r.moveClaims(slices.Collect(maps.Keys(r.own)))
	}
}

func (r *Registry) isOwnHost(host queuelink.Host) bool {
	router, _ := host.Names()
	return router == r.router
}

// moveClaims registers client ids with the router that now arbitrates them, claimsPerTurn at a
// time.
func (r *Registry) moveClaims(all []*Claim) {
	n := min(len(all), claimsPerTurn)
	for _, x := range all[:n] {
		if x.detach == nil || x.linkedTo != r.registrar {
			x.unregister()
			x.backoff = 0
			x.register(false)
		}
	}
	if n < len(all) {
		r.host.Post(func() { r.moveClaims(all[n:]) })
	}
}

// Peers iterates over the router's clients that hold or have requested a unique client id.
func (r *Registry) Peers(yield func(Peer) bool) {
	for x := range r.own {
		if !yield(x.peer) {
			return
		}
	}
}

// Check passes each invariant of the router's own claims to require.
func (r *Registry) Check(require func(holds bool, rule string)) {
	for x := range r.own {
		e := r.table[x.claim.key()]
		listed := e != nil && (e.holder == &x.claim || slices.Contains(e.waiting, &x.claim))
		require(listed && !x.ended, "a client's claim must be in the table until it is released")
	}
}
