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

// detailedFamilies are the metric families that are served only on request, because they can be very large and change as clients
// connect and disconnect.
var detailedFamilies = map[string]func(visibleTables) []Sample{
	"address": func(v visibleTables) []Sample {
		return (&addressBook{all: true}).samples(v.addresses(), v.Links())
	},
	"connection": connectionSamples,
	"link":       linkSamples,
	"neighbour":  func(v visibleTables) []Sample { return neighbourSamples(v.connections(), maxDetailed) },
}

// visibleTables is the part of a router's tables that a client may see.
type visibleTables struct {
	router *router.Router
	may    access.Permissions
}

func (v visibleTables) connections() []router.ConnectionInfo {
	return slices.DeleteFunc(v.router.Connections(), func(c router.ConnectionInfo) bool {
		return v.may.Confined() && c.Tenant != string(v.may.Space)
	})
}

func (v visibleTables) Links() []router.LinkInfo {
	if !v.may.Confined() {
		return v.router.Links()
	}
	own := map[uint64]bool{}
	for _, c := range v.connections() {
		own[c.ID] = true
	}
	return slices.DeleteFunc(v.router.Links(), func(l router.LinkInfo) bool { return !own[l.ConnectionID] })
}

func (v visibleTables) addresses() []router.AddressInfo {
	return slices.DeleteFunc(v.router.AddressesWithUnused(), func(a router.AddressInfo) bool {
		name, _ := address.ProgramName(a.Key)
		return v.may.Confined() && !v.may.Owns(name)
	})
}

// maxDetailed limits the links or connections in one scrape. The oldest are kept.
const maxDetailed = 20_000

// authorizeDetails returns the rights of a request for more than /metrics shows. If it refuses the client, it has
// written the response.
func (s *Site) authorizeDetails(w http.ResponseWriter, r *http.Request) (may access.Permissions, ok bool) {
	if s.withholdsNames(r) {
		http.Error(w, "detailed metrics need metrics: yes in the listener's section. Without it, a listener for routers serves none, "+
			"and one on loopback serves them only by IP address or as localhost", http.StatusForbidden)
		return may, false
	}
	if s.o.Authorizer == nil {
		return access.All, true
	}
	return s.o.Authorizer.Authorize(w, r)
}

// serveDetailed serves /metrics/detailed?family=link&family=connection.
func (s *Site) serveDetailed(w http.ResponseWriter, r *http.Request) {
	may, ok := s.authorizeDetails(w, r)
	if !ok {
		return
	}
	m := s.o.Monitor
	v := visibleTables{m.router, may}
	asked := slices.Compact(slices.Sorted(slices.Values(r.URL.Query()["family"])))
	known := strings.Join(slices.Sorted(maps.Keys(detailedFamilies)), ", ")
	if len(asked) == 0 || slices.ContainsFunc(asked, func(name string) bool { return detailedFamilies[name] == nil }) {
		http.Error(w, "set ?family= to one of "+known+"; repeat it to select several: ?family=link&family=connection", http.StatusBadRequest)
		return
	}
	question := fmt.Sprintf("detailed %q %q %q", asked, v.may.Scope, v.may.Space) // concurrent requests share one result
	samples, err := queryCore(m, question, func() (all []Sample) {
		for _, name := range asked {
			all = append(all, detailedFamilies[name](v)...)
		}
		return all
	})
	gather := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return toFamilies(samples), err })
	promhttp.HandlerFor(gather, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// An itemMetric defines a metric that has one value for each link or connection.
type itemMetric[T any] struct {
	name, help string
	counter    bool
	value      func(*T) uint64
}

// itemSamples returns the samples of every metric for every item, grouped by metric.
func itemSamples[T any](list []T, labels func(*T) [][2]string, measures []itemMetric[T]) (samples []Sample) {
	list = list[:min(len(list), maxDetailed)]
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

func linkSamples(r visibleTables) []Sample {
	containers := map[uint64]string{}
	for _, c := range r.connections() {
		containers[c.ID] = c.Container
	}
	return itemSamples(r.Links(), func(l *router.LinkInfo) [][2]string {
		name, _ := address.ProgramName(l.OwningAddr)
		direction := "out"
		if l.Incoming {
			direction = "in"
		}
		return [][2]string{{"link", strconv.FormatUint(l.ID, 10)}, {"connection", strconv.FormatUint(l.ConnectionID, 10)},
			{"container", containers[l.ConnectionID]}, {"address", name}, {"direction", direction}}
	}, []itemMetric[router.LinkInfo]{
		{"qdr_link_deliveries_total", "messages transferred on the link", true, func(l *router.LinkInfo) uint64 { return l.Deliveries }},
		{"qdr_link_undelivered", "messages waiting to be sent on the link", false, func(l *router.LinkInfo) uint64 { return l.Undelivered }},
		{"qdr_link_unsettled", "messages transferred on the link and not yet settled", false, func(l *router.LinkInfo) uint64 { return l.Unsettled }},
		{"qdr_link_credit", "credit currently available on the link", false, func(l *router.LinkInfo) uint64 { return uint64(l.CreditAvailable) }},
		{"qdr_link_blocked_seconds", "seconds for which the link has had no credit", false, func(l *router.LinkInfo) uint64 { return uint64(l.ZeroCreditSeconds) }},
	})
}

func connectionSamples(r visibleTables) []Sample {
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
	return itemSamples(r.connections(), func(c *router.ConnectionInfo) [][2]string {
		return [][2]string{{"connection", strconv.FormatUint(c.ID, 10)}, {"container", c.Container}, {"host", c.Host}, {"user", cmp.Or(c.User, "anonymous")}, {"role", c.Role.String()}}
	}, []itemMetric[router.ConnectionInfo]{
		{"qdr_connection_received_total", "messages received on the connection", true, func(c *router.ConnectionInfo) uint64 { return of[c.ID].in }},
		{"qdr_connection_sent_total", "messages sent on the connection", true, func(c *router.ConnectionInfo) uint64 { return of[c.ID].out }},
		{"qdr_connection_unsettled", "messages sent on the connection that the client has not yet settled", false, func(c *router.ConnectionInfo) uint64 { return of[c.ID].unsettled }},
		{"qdr_connection_links", "open links on the connection", false, func(c *router.ConnectionInfo) uint64 { return of[c.ID].links }},
		{"qdr_connection_slowed", "1 if the connection has waited for a rate limit in the last 2 seconds", false, func(c *router.ConnectionInfo) uint64 {
			if c.SlowedBy != "" {
				return 1
			}
			return 0
		}},
		{"qdr_connection_uptime_seconds", "seconds since the connection was opened", false, func(c *router.ConnectionInfo) uint64 { return uint64(c.UptimeSeconds) }},
	})
}
