package queuelink

import (
	"net/url"
	"strings"
)

// A Host identifies one embedded broker in the network, or a queue of an external one. It is a
// single address token without wildcards, so routers that do not know this protocol can match it as
// a link route prefix.
type Host string

// NewHost returns the Host that identifies a router's embedded broker.
func NewHost(router, broker string) Host { return Host(escape(router) + ":" + escape(broker)) }

func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), ".", "%2E") }

// Names returns the router id and the broker name.
func (h Host) Names() (router, broker string) {
	router, broker, _ = strings.Cut(string(h), ":")
	broker, _, _ = strings.Cut(broker, ":") // drop the further parts of a result of ExternalHost
	router, _ = url.QueryUnescape(router)
	broker, _ = url.QueryUnescape(broker)
	return router, broker
}

// String names the host in error messages.
func (h Host) String() string {
	router, broker := h.Names()
	return "the broker '" + broker + "' at router " + router
}

const addressPrefix = "$broker/"

// Prefix returns the link route prefix that covers every link to the host.
func (h Host) Prefix() string { return addressPrefix + string(h) }

// An Address is the terminus address of a link that a router attaches to a broker on behalf of a
// client. Exactly one of Queue, Client and Claimant is set.
type Address struct {
	Host     Host
	Queue    string // the link sends to this queue or receives from it
	Client   string // the link is the control link for this client's transactions
	Claimant string // the link reports which messages the resuming consumer with this binding id already has
}

// String returns the address as it appears in a terminus.
func (a Address) String() string {
	if a.Client != "" {
		return a.Host.Prefix() + "/txn/" + a.Client
	}
	if a.Claimant != "" {
		return a.Host.Prefix() + "/claims/" + a.Claimant
	}
	return a.Host.Prefix() + "/queue/" + a.Queue
}

// Reserved reports whether an address starts with "$broker/", the prefix of the links that routers
// attach to brokers, well formed or not.
func Reserved(address string) bool { return strings.HasPrefix(address, addressPrefix) }

// ParseAddress parses the terminus address of a broker link.
func ParseAddress(s string) (a Address, ok bool) {
	rest, ok := strings.CutPrefix(s, addressPrefix)
	if !ok {
		return a, false
	}
	host, rest, _ := strings.Cut(rest, "/")
	kind, name, _ := strings.Cut(rest, "/")
	a.Host = Host(host)
	switch kind {
	case "queue":
		a.Queue = name
	case "txn":
		a.Client = name
	case "claims":
		a.Claimant = name
	default:
		return a, false
	}
	return a, host != "" && name != ""
}
