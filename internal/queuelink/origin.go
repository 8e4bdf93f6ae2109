package queuelink

import (
	"fmt"
	"regexp"

	"qdrouter/amqp"
)

// BridgeLinkName returns the name of both links of a replication bridge. started and n make it
// unique.
func BridgeLinkName(bridge string, started int64, n uint64) string {
	return fmt.Sprintf("%s-%011x-%d", bridge, started, n)
}

// Routers append "@" or "|" and a container id to the name of a routed link.
var bridgeLinkName = regexp.MustCompile(`^(.*?)-([0-9a-f]{11}-[0-9]+)(?:[@|]|$)`)

// ParseBridgeLinkName returns the bridge in a link name, and the id that its two links share. Both
// are empty for other names. Any client can choose such a name, so it grants nothing.
func ParseBridgeLinkName(name string) (bridge, id string) {
	if m := bridgeLinkName.FindStringSubmatch(name); m != nil {
		return m[1], m[2]
	}
	return "", ""
}

// An Origin says who attached a link. Routers write it, and a replicationSource decides by it. The
// zero value is an unknown peer.
type Origin struct {
	Router     string // where the peer is connected; with Relayed, the router that passed the link on
	Relayed    bool   // Router did not identify the peer
	Connection uint64
	Broker     string // the peer is this embedded broker of Router
	User, Host string // the user and network address of a peer that is not an embedded broker
	Manages    bool   // the peer may change the whole network, and use every address
}

// String names the peer in logs and errors.
func (o Origin) String() string {
	switch {
	case o == Origin{}:
		return "an unidentified peer"
	case o.Relayed:
		return fmt.Sprintf("an unidentified peer behind router %q", o.Router)
	case o.Broker != "":
		return fmt.Sprintf("broker %q of router %q", o.Broker, o.Router)
	}
	return fmt.Sprintf("user %q at %s (connection %d of router %q)", o.User, o.Host, o.Connection, o.Router)
}

const propertyOrigin amqp.Symbol = "qd.origin"

// CutOrigin returns the origin in a link's properties, and the properties without it.
func CutOrigin(properties amqp.Raw) (o Origin, rest amqp.Raw) {
	fields, rest := cutProperty(properties, propertyOrigin)
	if len(fields) >= 6 {
		o.Router = field[string](fields, 0)
		o.Relayed = field[bool](fields, 1)
		o.Connection = field[uint64](fields, 2)
		o.Broker = field[string](fields, 3)
		o.User = field[string](fields, 4)
		o.Host = field[string](fields, 5)
		o.Manages = field[bool](fields, 6)
	}
	return o, rest
}

// AddTo returns link properties with the origin. Properties that cannot be decoded are dropped.
func (o Origin) AddTo(properties amqp.Raw) amqp.Raw {
	fields := amqp.List{o.Router, o.Relayed, o.Connection, o.Broker, o.User, o.Host, o.Manages}
	return amqp.AppendValue(nil, append(propertyMap(properties), amqp.MapEntry{Key: propertyOrigin, Value: fields}))
}

func propertyMap(properties amqp.Raw) amqp.Map {
	v, _ := properties.Value()
	m, _ := v.(amqp.Map)
	return m
}
