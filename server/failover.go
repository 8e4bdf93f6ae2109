package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/timing"
)

// Keys of the failover list in the properties of an open frame (CFG L8, L15).
const (
	keyFailoverList = "failover-server-list"
	keyNetworkHost  = "network-host"
	keyPort         = "port"
	keyScheme       = "scheme"
	keyHostname     = "hostname"
)

// Defaults for an entry of a failover list.
const (
	defaultScheme = "amqp"
	defaultPort   = "5672"
)

// A target is an address that a connector may connect to.
type target struct {
	scheme string // for display only: the connector's sslProfile decides whether TLS is used (CFG L15)
	host   string
	port   string
	vhost  string // the hostname for our open, if a failover list gives one
}

func (t target) hostPort() string { return t.host + ":" + t.port }

func (t target) url() string { return t.scheme + "://" + t.hostPort() }

// configuredTargets returns a connector's host and port, followed by its alternateUrls (CFG L15a).
func configuredTargets(e *config.Entity) []target {
	scheme := defaultScheme
	if e.Str("websocketPath") != "" {
		scheme = "ws"
	}
	if e.Str("sslProfile") != "" {
		scheme += "s"
	}
	list := []target{{scheme: scheme, host: e.Str("host"), port: e.Str("port")}}
	if urls := e.Str("alternateUrls"); urls != "" {
		others, _ := config.ParseFailoverURLs(urls) // validated with the configuration
		for _, u := range others {
			list = append(list, target{scheme: scheme, host: u.Host, port: u.Port})
		}
	}
	return list
}

// Delays before the next attempt of a connector (CFG L14).
const (
	delayNotOpened = timing.ConnectorDelay // the last attempt received no open from the peer
	delayOpened    = 2 * time.Second       // the last attempt received an open
	delayFailover  = time.Second           // there is more than one target
)

// briefConnection is the lifetime below which a connection does not reset the backoff or the failure streak.
const briefConnection = 5 * time.Second

// triesPerTarget is the number of consecutive failures after which the next target is tried (CFG L15).
const triesPerTarget = 2

// failover decides where and when a connector connects next (CFG L14, L15). It has no clock and no lock. The configured targets
// come first in targets and are never removed.
type failover struct {
	targets    []target
	configured int   // the number of configured targets
	next       int   // index of the target of the current or next attempt
	failed     []int // consecutive failures of each target
	opened     bool  // the peer's open arrived in this attempt
	brief      bool  // the connection ended within briefConnection, as it does when policy refuses it

	// jitter returns a random number in [0, 1). It is set only for edge connectors, which use edgeBackoff.
	jitter       func() float64
	unsuccessful int // attempts since the last connection that outlasted briefConnection
}

func newFailover(configured ...target) *failover {
	return &failover{targets: configured, configured: len(configured), failed: make([]int, len(configured))}
}

// useEdgeBackoff selects the randomized delays of an edge router.
func (f *failover) useEdgeBackoff() { f.jitter = rand.Float64 }

// target returns the target of the current attempt.
func (f *failover) target() target { return f.targets[f.next] }

// startAttempt resets the state of the last attempt and returns the target for the next.
func (f *failover) startAttempt() target {
	f.opened, f.brief = false, false
	return f.target()
}

// alternates returns the targets other than the current one, in the order in which they follow it.
func (f *failover) alternates() []target {
	return slices.Concat(f.targets[f.next+1:], f.targets[:f.next])
}

// moveTo makes t, which is one of the targets, that of the current attempt.
func (f *failover) moveTo(t target) {
	if t != f.target() { // a target may be configured twice
		f.next = slices.Index(f.targets, t)
	}
}

// handleOpen records the peer's open, and resets the current target's failure count. sent reports that the peer sent a failover
// list. That list, even an empty one, replaces all targets except the configured ones and the current one, and resets all failure
// counts.
func (f *failover) handleOpen(list []target, sent bool) {
	f.opened = true
	f.failed[f.next] = 0
	if !sent {
		return
	}
	keep := slices.Clone(f.targets[:f.configured])
	if f.next >= f.configured {
		keep = append(keep, f.target())
		f.next = f.configured
	}
	for _, t := range list {
		same := func(have target) bool { return have.hostPort() == t.hostPort() }
		if !slices.ContainsFunc(keep, same) {
			keep = append(keep, t)
		}
	}
	f.targets, f.failed = keep, make([]int, len(keep))
}

// endAttempt records the end of an attempt and returns the delay before the next. After triesPerTarget failures it moves to the
// next target. An orderly close by the peer does not count as failed.
func (f *failover) endAttempt(failed bool) time.Duration {
	if failed {
		f.failed[f.next]++
		if f.failed[f.next] == triesPerTarget {
			f.failed[f.next] = 0
			f.next = (f.next + 1) % len(f.targets)
		}
	}
	if f.opened && !f.brief {
		f.unsuccessful = 0
	} else {
		f.unsuccessful++
	}
	switch {
	case f.jitter != nil:
		return edgeBackoff(f.unsuccessful, f.jitter())
	case len(f.targets) > 1:
		return delayFailover
	case f.opened:
		return delayOpened
	default:
		return delayNotOpened
	}
}

// Reconnection delays of edge routers, thousands of which may share one interior router (CFG L14a).
const (
	edgeMinDelay  = 100 * time.Millisecond // minimum delay after a lost connection
	edgeBaseDelay = 2 * time.Second        // maximum delay after a lost connection or the first failed attempt
)

// edgeBackoff returns an edge router's delay after the given number of unsuccessful attempts. The delay grows exponentially and is
// randomized by jitter, in [0, 1), so that edges that lost the same interior router do not reconnect in step.
func edgeBackoff(attempts int, jitter float64) time.Duration {
	least, most := edgeMinDelay, edgeBaseDelay
	if attempts > 0 {
		most = timing.Backoff{First: edgeBaseDelay, Max: timing.EdgeConnectorDelay}.After(attempts)
		least = most / 2
	}
	return least + time.Duration(jitter*float64(most-least))
}

// urls formats the targets for management, starting with the next one to try (CFG 3.3).
func (f *failover) urls() string {
	urls := make([]string, len(f.targets))
	for i := range urls {
		urls[i] = f.targets[(f.next+i)%len(f.targets)].url()
	}
	return strings.Join(urls, ", ")
}

// readFailoverList extracts the failover list from the properties of a peer's open. It skips entries without a host. sent is false
// if the property is absent or is not a list.
func readFailoverList(properties amqp.Raw) (list []target, sent bool) {
	v, err := properties.Value()
	if err != nil {
		return nil, false
	}
	props, _ := v.(amqp.Map)
	v, _ = props.Get(keyFailoverList)
	items, ok := v.(amqp.List)
	if !ok {
		return nil, false
	}
	for _, item := range items {
		m, _ := item.(amqp.Map)
		t := target{scheme: mapText(m, keyScheme), host: mapText(m, keyNetworkHost), port: mapText(m, keyPort), vhost: mapText(m, keyHostname)}
		if t.host == "" {
			continue
		}
		if t.scheme == "" {
			t.scheme = defaultScheme
		}
		if t.port == "" {
			t.port = defaultPort
		}
		list = append(list, t)
	}
	return list, true
}

// mapText returns the string, symbol or integer under key as text, or "" for any other value.
func mapText(m amqp.Map, key string) string {
	v, _ := m.Get(key)
	switch v := v.(type) {
	case string:
		return v
	case amqp.Symbol:
		return string(v)
	case uint8, uint16, uint32, uint64, int8, int16, int32, int64:
		return fmt.Sprint(v)
	}
	return ""
}

// failoverList converts a listener's failoverUrls to the list that is sent to clients (CFG L16). It returns nil for a blank string.
func failoverList(urls string) (amqp.List, error) {
	if strings.TrimSpace(urls) == "" {
		return nil, nil
	}
	parsed, err := config.ParseFailoverURLs(urls)
	if err != nil {
		return nil, fmt.Errorf("Unable to create listener, bad failover list: %w", err) //lint:ignore ST1005 text of 1.19
	}
	var list amqp.List
	for _, u := range parsed {
		m := amqp.Map{
			{Key: amqp.Symbol(keyNetworkHost), Value: u.Host},
			{Key: amqp.Symbol(keyPort), Value: u.Port},
		}
		if u.Scheme != "" {
			m = append(m, amqp.MapEntry{Key: amqp.Symbol(keyScheme), Value: u.Scheme})
		}
		list = append(list, m)
	}
	return list, nil
}
