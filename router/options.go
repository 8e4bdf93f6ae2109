package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// Mode is what a router is in its network (CFG 3.1).
type Mode string

// The modes of a router, spelt as in the configuration.
const (
	Standalone Mode = "standalone"
	Interior   Mode = "interior"
	Edge       Mode = "edge"
)

// Role is what a connection is used for (CFG 3.2).
type Role uint8

// The roles of listeners and connectors.
const (
	RoleNormal Role = iota
	RoleInterRouter
	RoleRouteContainer
	RoleEdge
)

var roleNames = [...]string{"normal", "inter-router", "route-container", "edge"}

func (r Role) String() string {
	if r == RoleBroker {
		return "broker"
	}
	return roleNames[r]
}

// OfRouters reports whether there is a router at the other end too.
func (r Role) OfRouters() bool { return r == RoleInterRouter || r == RoleEdge }

// ParseRole returns the role of that configuration spelling.
func ParseRole(s string) (Role, bool) {
	for i, n := range roleNames {
		if n == s {
			return Role(i), true
		}
	}
	return 0, false
}

// Distribution is how an address spreads deliveries over its consumers (RT F14).
type Distribution uint8

// The distributions. Flood and LinkBalanced are never configured on an address.
const (
	Balanced Distribution = iota
	Closest
	Multicast
	Unavailable
	Flood
	LinkBalanced
)

var distributionNames = [...]string{"balanced", "closest", "multicast", "unavailable", "flood", "linkBalanced"}

func (d Distribution) String() string { return distributionNames[d] }

// ParseDistribution returns the configurable distribution of that spelling.
func ParseDistribution(s string) (Distribution, bool) {
	for i, n := range distributionNames[:Flood] {
		if n == s {
			return Distribution(i), true
		}
	}
	return 0, false
}

// Level is the severity of a log event, in the order of CFG G2.
type Level = linkstate.Level

// The levels, least severe first.
const (
	Trace    = linkstate.Trace
	Debug    = linkstate.Debug
	Info     = linkstate.Info
	Notice   = linkstate.Notice
	Warning  = linkstate.Warning
	Error    = linkstate.Error
	Critical = linkstate.Critical
)

// Logger takes the router's log events. It must be safe for concurrent use and quick
// when an event is not enabled: it is asked on paths that matter.
type Logger interface {
	Enabled(module string, level Level) bool
	Log(module string, level Level, text string)
}

// Options are the fixed properties of one router.
type Options struct {
	ID                  string // container id and node name
	Area                string // "0"
	Mode                Mode
	Version             string // reported in open properties and to management
	Metadata            string
	WorkerThreads       int
	DefaultDistribution Distribution
	TestHooks           bool  // the -T switch: short sweep intervals (RT S4)
	MessageMemory       int64 // see SetMessageMemory
	Log                 Logger
	Net                 linkstate.Config // timers of the router protocol; interior routers only

	// Admit judges everybody who opens a connection; nil admits all, with all rights. It is called by the
	// connection's reader with the connection locked: it waits for nobody and calls nothing of the router.
	Admit func(*Opening) Admission

	// Outages says of addresses, by their keys, that brokers should have and do not why that is; nil says nothing. It is
	// called only when somebody asks why messages wait, with no connection locked, and not by the core.
	Outages func() map[string]*Blocked
}

// ConnOptions describe one connection to the router. They are fixed when the connection is made.
type ConnOptions struct {
	ID       uint64 // the n of [Cn], from NextConnectionID
	Incoming bool
	Role     Role
	Name     string // of the listener or connector; generated names are no labels (RT L1)
	Host     string // peer as shown to operators: ip:port, or the configured host:port when outgoing
	Listener string // configured host:port of the listener, for log lines
	Hostname string // sent in our open; connectors only (CFG L8)
	Broker   string // name of the embedded broker at the other end, if there is one

	MaxFrameSize     uint32 // octets, at least 512
	MaxSessions      uint32 // 1..32768
	MaxSessionFrames uint32 // incoming window of each session in frames; 0 = unlimited (RT E9)
	IdleTimeout      time.Duration
	LinkCapacity     uint32 // credit window of each in-link; 0 = 250, but more between routers
	StripIn          bool   // router annotations are dropped on the way in (RT F81)
	StripOut         bool   // and not added on the way out
	Cost             uint32
	MultiTenant      bool     // each vhost has its own addresses
	PolicyVhost      string   // in place of the host name that the peer's open gives (CFG P4)
	Grants           *Grants  // of the service that authenticated the peer
	OpenProperties   amqp.Map // appended to ours (RT E2)
	Failover         amqp.List
	MoreFailover     func() amqp.List // if not nil, asked for each connection
	MessageLog       string           // messageLoggingComponents

	Protocol string // "amqp"
	Security

	// Opened is called once, from the connection's reader, when the peer's open was accepted;
	// text describes the connection as its log line does.
	Opened func(o *amqp.Open, text func() string)
}

// Security is who the peer of a connection is, and what protects the connection.
type Security struct {
	SASL          string // mechanism used; "" without SASL
	User          string // "" when unknown
	Authenticated bool
	Encrypted     bool
	SSLProto      string
	SSLCipher     string
	SSLSsf        int
}

// Wire is the socket of a connection, made by package transport.
type Wire interface {
	// TryWrite writes what the socket takes at once and never blocks. n < len(p) with a
	// nil error means that the socket is full.
	TryWrite(p []byte) (n int, err error)
	// Write blocks until all is written.
	Write(p []byte) (n int, err error)
	// Unread reports whether the peer has sent something that was not read yet.
	Unread() bool
	// Untaken is how many octets that were written the peer's system has not taken yet, 0 where that is
	// not known.
	Untaken() int
	// Cut ends the transport without anything more on the wire; the reader then ends too.
	Cut()
}

// wireText is an error whose text operators see as it is.
type wireText string

func (t wireText) Error() string { return string(t) }

// Errors of the management calls below, with the texts of MG 8.2; package address has others.
var (
	ErrNotFound     = error(wireText("Not Found"))
	ErrForbidden    = error(wireText("Forbidden"))
	ErrBadRequest   = error(wireText("Bad Request"))
	ErrNameConflict = error(wireText("Name conflicts with an existing entity"))
	ErrDuplicate    = error(wireText("Already exists"))
)
