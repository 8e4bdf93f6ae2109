package web

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/model"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"qdrouter/internal/access"
)

// This file lets Prometheus find and scrape all routers of a fleet through one hub (WEB 2.9).

// A Fleet has the routers that a hub's roster lists.
type Fleet interface {
	// Members returns the hubs and sites. It is empty at a router that is not a hub.
	Members() []Member
	// Member returns the hub or site with this id.
	Member(id string) (_ Member, ok bool)
	// Metrics returns the result of [Monitor.PackedMetrics] at a member.
	Metrics(context.Context, Member) ([]byte, error)
}

// A Member is a hub or site. Group is a site's group, or the word for the hubs.
type Member struct {
	ID, Group string
	IsSite    bool
}

// maxHubMetricsBytes limits the metrics of another hub, after decompression.
const maxHubMetricsBytes = 256 << 20

// PackedMetrics returns the metrics with names, for another router to serve.
func (m *Monitor) PackedMetrics() ([]byte, error) {
	families, err := m.named.Gather()
	if err != nil {
		return nil, err
	}
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // fails only for an invalid level
	for _, family := range families {
		if _, err := protodelim.MarshalTo(w, family); err != nil {
			return nil, err
		}
	}
	err = w.Close()
	return packed.Bytes(), err
}

// unpackMetrics is the inverse of [Monitor.PackedMetrics]. Of a site, it keeps only the series that cannot be taken
// for another router's.
func unpackMetrics(packed []byte, from Member) (families []*dto.MetricFamily, err error) {
	limit := int64(maxHubMetricsBytes)
	if from.IsSite {
		limit = maxSiteMetricsBytes
	}
	unpacked, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(unpacked, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("they have more than %d bytes", limit)
	}
	var used siteUsage
	for len(data) > 0 {
		message, size := protowire.ConsumeBytes(data)
		if size < 0 {
			return nil, protowire.ParseError(size)
		}
		data = data[size:]
		family := &dto.MetricFamily{}
		if from.IsSite {
			err = decodeSiteFamily(message, family, from.ID, &used)
		} else {
			err = proto.Unmarshal(message, family)
		}
		if err != nil {
			return nil, err
		}
		if len(family.Metric) > 0 {
			families = append(families, family)
		}
	}
	return families, nil
}

// decodeSiteFamily decodes a family within the site's limits, and keeps only the site's own series.
func decodeSiteFamily(message []byte, family *dto.MetricFamily, site string, used *siteUsage) error {
	if err := used.addObjects(message, family.ProtoReflect().Descriptor()); err != nil {
		return err
	}
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(message, family); err != nil {
		return err
	}
	isOurs := isRouterFamily(family.GetName())
	family.Metric = slices.DeleteFunc(family.Metric, func(m *dto.Metric) bool { return !isOurs || !isOwnSeries(site, m) })
	if len(family.Metric) == 0 {
		return nil
	}
	return used.addText(family)
}

// isRouterFamily reports whether a router can have a family of this name.
func isRouterFamily(name string) bool {
	return isPlainName(name) && (strings.HasPrefix(name, "qdr_") || strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_"))
}

// isPlainName reports whether a name has only ASCII letters, digits and underscores. The encoder would escape another
// name after the hub has checked it, so that site.group would become site_group.
func isPlainName(name string) bool { return model.LegacyValidation.IsValidLabelName(name) }

// isOwnSeries reports whether a site's series says nothing about another router. The alerts and the dashboard combine
// the series of all routers by the labels that it refuses.
func isOwnSeries(site string, m *dto.Metric) bool {
	return m.TimestampMs == nil && !slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool {
		switch l.GetName() {
		case "job", "instance", "namespace", "pod", "router", "cluster", "site_group":
			return true
		case "queue", "topic":
			return l.GetValue() != "" && !strings.HasPrefix(l.GetValue(), site+".")
		}
		return !isPlainName(l.GetName()) || strings.HasPrefix(l.GetName(), "__")
	})
}

// mayAskFleet reports whether a request's client may see the other routers. If not, it has written the response.
func (s *Site) mayAskFleet(w http.ResponseWriter, r *http.Request) bool {
	may, ok := s.authorizeDetails(w, r)
	if ok && may.Scope != access.Network {
		http.Error(w, "the other routers' metrics need managementScope network", http.StatusForbidden)
		return false
	}
	return ok
}

// serveTargets serves /targets, in the format of Prometheus's HTTP service discovery. Each target is this listener,
// under the name by which the client has reached it.
func (s *Site) serveTargets(w http.ResponseWriter, r *http.Request) {
	if !s.mayAskFleet(w, r) {
		return
	}
	members := s.o.Monitor.Fleet.Members()
	if len(members) == 0 { // Prometheus keeps its last list after an error, but would drop every target for an empty one
		http.Error(w, "this router is not a hub, or has no shared file that lists it", http.StatusServiceUnavailable)
		return
	}
	type target struct {
		Targets []string          `json:"targets"`
		Labels  map[string]string `json:"labels"`
	}
	targets := make([]target, len(members))
	for i, m := range members {
		targets[i] = target{[]string{r.Host}, map[string]string{"__param_router": m.ID, "instance": m.ID, "site_group": m.Group}}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(targets) // the client has gone
}

// serveForwarded serves /metrics?router=ID.
func (s *Site) serveForwarded(w http.ResponseWriter, r *http.Request) {
	if !s.mayAskFleet(w, r) {
		return
	}
	fleet := s.o.Monitor.Fleet
	member, isListed := fleet.Member(r.URL.Query().Get("router"))
	if !isListed {
		http.Error(w, "this router's roster lists no such hub or site", http.StatusNotFound)
		return
	}
	packed, err := fleet.Metrics(r.Context(), member)
	if err != nil {
		http.Error(w, fmt.Sprintf("router %s: %v", member.ID, err), http.StatusServiceUnavailable)
		return
	}
	families, err := unpackMetrics(packed, member)
	if err == nil { // Gatherers refuses invalid names and repeated series
		families, err = prometheus.Gatherers{prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil })}.Gather()
	}
	if err != nil {
		http.Error(w, fmt.Sprintf("the metrics of router %s are refused: %.300v", member.ID, err), http.StatusBadGateway)
		return
	}
	promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil }), promhttp.HandlerOpts{}).ServeHTTP(w, r)
}
