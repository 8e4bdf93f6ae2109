package console

import (
	"cmp"
	"slices"
	"time"
)

// Statuses of cluster members, as management reports them.
const (
	statusLeader  = "ACTIVE"
	statusReady   = "READY"
	statusCatchUp = "CATCH-UP"
	statusSilent  = "SILENT"
)

func isInSync(status string) bool { return status == statusLeader || status == statusReady }

// A clusterReport is a cluster as one of its members sees it.
type clusterReport struct {
	router, member   string // the author of the report
	name, id, broker string // id is "" until the cluster has bootstrapped
	status, reason   string
	term             int64
	members          []memberRow
	at               time.Time
}

func clusterReports(router string, t storageTables, at time.Time) (reports []clusterReport) {
	t.forEach("brokerCluster", func(r record) {
		c := clusterReport{
			router: router, member: r.text("memberID"), name: r.text("name"), id: r.text("clusterID"), broker: r.text("broker"),
			status: r.text("status"), reason: r.text("reason"), term: r.number("term"), at: at,
		}
		t.forEach("brokerMember", func(m record) {
			if m.text("cluster") == c.name {
				c.members = append(c.members, memberRow{
					ID: m.text("name"), Router: m.text("router"), Address: m.text("address"), Status: m.text("status"), Reason: m.text("reason"), Behind: m.number("behind"),
				})
			}
		})
		reports = append(reports, c)
	})
	return reports
}

// sameCluster reports whether two members belong together. Names are not enough, because two sites may use the same ones.
func (c *clusterReport) sameCluster(other *clusterReport) bool {
	if c.id != "" && other.id != "" {
		return c.id == other.id
	}
	return c.name == other.name && slices.ContainsFunc(c.members, func(m memberRow) bool {
		return slices.ContainsFunc(other.members, func(o memberRow) bool { return m.ID == o.ID && m.Address == o.Address })
	})
}

// mergeClusters returns each cluster once. down has the routers whose reports are out of date.
func mergeClusters(routers map[string]*storage, down map[string]bool) []*clusterRow {
	var groups [][]*clusterReport
	for _, id := range sortedKeys(routers) {
		for _, report := range routers[id].clusters {
			i := slices.IndexFunc(groups, func(g []*clusterReport) bool { return slices.ContainsFunc(g, report.sameCluster) })
			if i < 0 {
				i, groups = len(groups), append(groups, nil)
			}
			groups[i] = append(groups[i], &report)
		}
	}
	clusters := make([]*clusterRow, len(groups))
	for i, reports := range groups {
		clusters[i] = mergeCluster(reports, down)
	}
	return clusters
}

// mergeCluster describes a cluster from its best informed member. Among the responding members of the newest term, that is the leader,
// one of its followers, or else any. A member is in sync only if its own later report does not deny it.
func mergeCluster(reports []*clusterReport, down map[string]bool) *clusterRow {
	rank := func(c *clusterReport) int {
		switch {
		case c.status == statusLeader:
			return 3
		case c.status == statusReady || c.status == statusCatchUp:
			return 2
		}
		return 1
	}
	responding := slices.DeleteFunc(slices.Clone(reports), func(c *clusterReport) bool { return down[c.router] })
	if len(responding) == 0 {
		responding = reports
	}
	best := slices.MaxFunc(responding, func(a, b *clusterReport) int {
		return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(rank(a), rank(b)))
	})
	c := &clusterRow{
		Key: cmp.Or(best.id, best.router+"/"+best.name), Name: best.name, Broker: best.broker, Term: best.term, Reason: best.reason, Members: []memberRow{},
		Lost: down[best.router],
	}
	for _, m := range best.members {
		if i := slices.IndexFunc(reports, func(r *clusterReport) bool { return r.member == m.ID }); i >= 0 {
			own := reports[i]
			m.Router = own.router // the others do not report the router of a silent member
			if isInSync(m.Status) && !isInSync(own.status) && own.at.After(best.at) {
				m.Status, m.Reason = own.status, own.reason
			}
		}
		if down[best.router] {
			m.Status, m.Reason = statusSilent, ""
		}
		if m.Status == statusLeader {
			c.Leader = m.ID
		}
		c.Members = append(c.Members, m)
	}
	return c
}
