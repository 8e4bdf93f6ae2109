package report

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"qdrouter/management/client"
)

// checkDisks reports embedded brokers whose disk is full, has failed, or has returned corrupt messages.
func (x *healthCheck) checkDisks(s *routerState) error {
	for b := range s.brokers.all() {
		x.applies = x.applies || b.text("dataDir") != ""
		broker, at := fmt.Sprintf("Broker %s of router %s", b.text("name"), s.router), s.targetOption()
		switch b.text("state") {
		case "full":
			x.fail(s.router, broker+" is full: its disk has too little free space, so it refuses durable messages",
				at.qdstat("--queues").advising("consume messages or free disk space; never delete files in dataDir"))
		case "failed":
			x.fail(s.router, broker+" has failed: "+b.text("lastError"), s.repairStep(b))
		}
		if n := b.number("corruptMessages"); n > 0 {
			x.warn(s.router, fmt.Sprintf("%s has quarantined %s that it found corrupt on disk", broker, messages(n)), at.qdstat("--log"))
		}
	}
	return nil
}

// checkStoreIDs reports two brokers with one store id, unless they are members of one cluster.
func (x *healthCheck) checkStoreIDs(s *routerState) error {
	describe := func(at *routerState, b row) (name, cluster string) {
		return fmt.Sprintf("%s of router %s", b.text("name"), at.router), at.clusters.find("broker", b.text("name")).text("clusterID")
	}
	for b := range s.brokers.all() {
		if b.text("storeId") == "" {
			continue
		}
		name, cluster := describe(s, b)
		for _, at := range x.net.routers {
			for other := range at.brokers.all() {
				otherName, otherCluster := describe(at, other)
				if otherName <= name || other.text("storeId") == "" || (cluster != "" && cluster == otherCluster) {
					continue
				}
				x.applies = true
				if other.text("storeId") == b.text("storeId") {
					x.fail(s.router, fmt.Sprintf("Brokers %s and %s have the same store id: one dataDir is a copy of the other", name, otherName),
						step{advice: "stop the copy's clients, back it up with qdcluster --backup, and restore it with qdcluster store --restore"})
				}
			}
		}
	}
	return nil
}

// checkBrokerMemory reports embedded brokers that are about to refuse messages, links and queues for lack of memory.
func (x *healthCheck) checkBrokerMemory(s *routerState) error {
	for b := range s.brokers.all() {
		used, limit := b.number("memoryUsed"), b.number("memoryLimit")
		x.applies = x.applies || limit > 0
		if limit > 0 && used >= limit/10*9 {
			x.fail(s.router, fmt.Sprintf("Broker %s of router %s uses %s of its %s of memory (maxMemory)", b.text("name"), s.router, binarySize(used), binarySize(limit)),
				s.targetOption().qdstat("--queues"))
		}
	}
	return nil
}

// checkQuotas reports the users and tenants that are refused at a quota of an embedded broker, or are about to be.
func (x *healthCheck) checkQuotas(s *routerState) error {
	for b := range s.brokers.all() {
		all, _ := b.get("quotaUsage").(client.Map)
		x.applies = x.applies || len(all) > 0
		for _, holder := range all {
			usage, _ := holder.Value.(client.Map)
			for _, q := range quotasOf(b, holder.Key, all) {
				v, _ := usage.Get(q.measure)
				if used, _ := number(v); q.limit > 0 && used >= q.limit-q.limit/4 { // a topic pauses at 80%
					x.warn(s.router, fmt.Sprintf("At broker %s of router %s, %s has used %s of %s (%s)", b.text("name"), s.router, holder.Key,
						q.format(used), q.format(q.limit), q.setting), s.targetOption().qdstat("--queues").advising("consume messages, delete queues or raise the quota"))
				}
			}
		}
	}
	return nil
}

// A quota is a limit on one measure of a broker's quotaUsage.
type quota struct {
	measure, setting string
	limit            int64 // 0 = none
}

func (q quota) format(n int64) string {
	if q.measure == "queues" {
		return strconv.FormatInt(n, 10)
	}
	return binarySize(n)
}

// quotasOf returns the quotas of a user or tenant, which is one of all that the broker lists.
func quotasOf(broker row, holder string, all client.Map) []quota {
	isTenant := func(name string) bool { return strings.HasPrefix(name, `tenant "`) }
	tenants := 0
	for _, e := range all {
		if isTenant(e.Key) {
			tenants++
		}
	}
	kind, memory, queues := "User", broker.number("memoryLimit")/2, int64(0) // the defaults
	if isTenant(holder) {
		kind, memory, queues = "Tenant", max(memory, broker.number("maxMemoryPerUser")), broker.number("maxQueues")/2
		if tenants < 2 {
			memory, queues = 0, 0
		}
	}
	setting := func(measure, prefix string, byDefault int64) quota {
		return quota{measure, prefix + kind, cmp.Or(broker.number(prefix+kind), byDefault)}
	}
	return []quota{setting("memory", "maxMemoryPer", memory), setting("disk", "maxDiskPer", 0), setting("queues", "maxQueuesPer", queues)}
}
