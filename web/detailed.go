package web

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/router"
)

// Metrics of each link and connection come and go with clients, and there may be very many: only who asks for a family of them
// gets it.
var detailedFamilies = map[string]func(visible) []Sample{
	"address": func(v visible) []Sample {
		return (&addressBook{all: true}).samples(v.Addresses(), v.Links())
	},
	"connection": connectionSamples,
	"link":       linkSamples,
}

// visible is the part of a router's tables that a client may see.
type visible struct {
	router *router.Router
	may    access.Permissions
}

func (v visible) Connections() []router.ConnectionInfo {
	return slices.DeleteFunc(v.router.Connections(), func(c router.ConnectionInfo) bool {
		return v.may.Confined() && c.Tenant != string(v.may.Space)
	})
}

func (v visible) Links() []router.LinkInfo {
	if !v.may.Confined() {
		return v.router.Links()
	}
	own := map[uint64]bool{}
	for _, c := range v.Connections() {
		own[c.ID] = true
	}
	return slices.DeleteFunc(v.router.Links(), func(l router.LinkInfo) bool { return !own[l.ConnectionID] })
}

func (v visible) Addresses() []router.AddressInfo {
	return slices.DeleteFunc(v.router.Addresses(), func(a router.AddressInfo) bool {
		name, _ := address.ProgramName(a.Key)
		return v.may.Confined() && !v.may.Owns(name)
	})
}

// mostDetailed is how many links or connections a scrape has, the oldest.
const mostDetailed = 20_000

// detailed answers /metrics/detailed?family=link&family=connection.
func (s *Site) detailed(w http.ResponseWriter, r *http.Request) {
	m := s.o.Monitor
	v := visible{m.router, access.All}
	if s.o.Authorizer != nil {
		var ok bool
		if v.may, ok = s.o.Authorizer.Authorize(w, r); !ok {
			return
		}
	}
	asked := slices.Compact(slices.Sorted(slices.Values(r.URL.Query()["family"])))
	known := strings.Join(slices.Sorted(maps.Keys(detailedFamilies)), ", ")
	if len(asked) == 0 || slices.ContainsFunc(asked, func(name string) bool { return detailedFamilies[name] == nil }) {
		http.Error(w, "set ?family= to one of "+known+"; repeat it to select several: ?family=link&family=connection", http.StatusBadRequest)
		return
	}
	question := fmt.Sprintf("detailed %q %q %q", asked, v.may.Scope, v.may.Space) // concurrent askers share the answer
	samples, err := ask(m, question, func() (all []Sample) {
		for _, name := range asked {
			all = append(all, detailedFamilies[name](v)...)
		}
		return all
	})
	gather := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families(samples), err })
	promhttp.HandlerFor(gather, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// A measure is one metric of things that are listed.
type measure[T any] struct {
	name, help string
	counter    bool
	value      func(*T) uint64
}

// measured gives the metrics of a list, each of all things.
func measured[T any](list []T, labels func(*T) [][2]string, measures []measure[T]) (samples []Sample) {
	list = list[:min(len(list), mostDetailed)]
	all := make([][][2]string, len(list))
	for i := range list {
		all[i] = labels(&list[i])
	}
	for _, m := range measures {
		for i := range list {
			samples = append(samples, Sample{Name: m.name, Help: m.help, Counter: m.counter, Labels: all[i], Value: float64(m.value(&list[i]))})
		}
	}
	return samples
}

func linkSamples(r visible) []Sample {
	containers := map[uint64]string{}
	for _, c := range r.Connections() {
		containers[c.ID] = c.Container
	}
	return measured(r.Links(), func(l *router.LinkInfo) [][2]string {
		name, _ := address.ProgramName(l.OwningAddr)
		direction := "out"
		if l.Incoming {
			direction = "in"
		}
		return [][2]string{{"link", strconv.FormatUint(l.ID, 10)}, {"connection", strconv.FormatUint(l.ConnectionID, 10)},
			{"container", containers[l.ConnectionID]}, {"address", name}, {"direction", direction}}
	}, []measure[router.LinkInfo]{
		{"qdr_link_deliveries_total", "messages transferred on the link", true, func(l *router.LinkInfo) uint64 { return l.Deliveries }},
		{"qdr_link_undelivered", "messages waiting to be sent on the link", false, func(l *router.LinkInfo) uint64 { return l.Undelivered }},
		{"qdr_link_unsettled", "messages transferred on the link and not yet settled", false, func(l *router.LinkInfo) uint64 { return l.Unsettled }},
		{"qdr_link_credit", "credit currently available on the link", false, func(l *router.LinkInfo) uint64 { return uint64(l.CreditAvailable) }},
		{"qdr_link_blocked_seconds", "seconds for which the link has had no credit", false, func(l *router.LinkInfo) uint64 { return uint64(l.ZeroCreditSeconds) }},
	})
}

func connectionSamples(r visible) []Sample {
	type sums struct{ in, out, unsettled, links uint64 }
	of := map[uint64]sums{}
	for _, l := range r.Links() {
		s := of[l.ConnectionID]
		s.links++
		if l.Incoming {
			s.in += l.Deliveries
		} else {
			s.out += l.Deliveries
			s.unsettled += l.Unsettled
		}
		of[l.ConnectionID] = s
	}
	return measured(r.Connections(), func(c *router.ConnectionInfo) [][2]string {
		return [][2]string{{"connection", strconv.FormatUint(c.ID, 10)}, {"container", c.Container}, {"host", c.Host}, {"user", cmp.Or(c.User, "anonymous")}, {"role", c.Role.String()}}
	}, []measure[router.ConnectionInfo]{
		{"qdr_connection_received_total", "messages received on the connection", true, func(c *router.ConnectionInfo) uint64 { return of[c.ID].in }},
		{"qdr_connection_sent_total", "messages sent on the connection", true, func(c *router.ConnectionInfo) uint64 { return of[c.ID].out }},
		{"qdr_connection_unsettled", "messages sent on the connection that the client has not yet settled", false, func(c *router.ConnectionInfo) uint64 { return of[c.ID].unsettled }},
		{"qdr_connection_links", "open links on the connection", false, func(c *router.ConnectionInfo) uint64 { return of[c.ID].links }},
		{"qdr_connection_uptime_seconds", "seconds since the connection was opened", false, func(c *router.ConnectionInfo) uint64 { return uint64(c.UptimeSeconds) }},
	})
}
