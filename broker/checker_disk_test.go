package broker_test

import (
	"math/rand/v2"
	"slices"
	"time"

	"qdrouter/broker/testdata/simdisk"
)

func (m *machine) disk() simdisk.Disk { return simdisk.Disk(m.dir) }

// A syncRange is the least and the greatest sync time of a kind of disk, in milliseconds.
type syncRange [2]int

var (
	fastSyncs    = syncRange{0, 10}
	mediumSyncs  = syncRange{10, 60}
	slowSyncs    = syncRange{100, 300}
	stalledSyncs = syncRange{1000, 1000}
)

// setSyncTimes gives each member a random sync time from its range.
func (s *checkerSite) setSyncTimes(members [3]*machine, ranges [3]syncRange) (reset func()) {
	for i, m := range members {
		least, most := ranges[i][0], ranges[i][1]
		syncTime := time.Duration(least+s.rand.IntN(most-least+1)) * time.Millisecond
		s.logf("machine %d: a sync takes %v", m.n, syncTime)
		mustSucceed(s.t, m.disk().SetSyncTime(syncTime))
	}
	return func() {
		for _, m := range members {
			mustSucceed(s.t, m.disk().SetSyncTime(0))
		}
	}
}

// slowDownDisks gives each member its own sync time.
func (s *checkerSite) slowDownDisks() (heal func()) {
	var ranges [3]syncRange
	for i := range ranges {
		ranges[i] = []syncRange{fastSyncs, mediumSyncs, slowSyncs}[s.rand.IntN(3)]
	}
	if s.rand.IntN(3) == 0 {
		ranges[s.rand.IntN(3)] = stalledSyncs
	}
	return s.setSyncTimes([3]*machine(s.all[:3]), ranges)
}

// An outage is a power failure at several members. Member 0 is the leader when the disks slow down.
type outage struct {
	name   string
	syncs  [3]syncRange
	cutOff bool  // member 2 is cut off until the power fails
	failed []int // the first has the most on its disk, and stays down until the other two members serve the clients
}

var outages = []outage{
	{"a slow leader and its only follower", [3]syncRange{slowSyncs, fastSyncs, fastSyncs}, true, []int{1, 0}},
	{"the leader and its only, slow follower", [3]syncRange{fastSyncs, slowSyncs, fastSyncs}, true, []int{0, 1}},
	{"the leader and the faster follower", [3]syncRange{mediumSyncs, fastSyncs, stalledSyncs}, false, []int{1, 0}},
	{"all, with one fast follower", [3]syncRange{slowSyncs, fastSyncs, slowSyncs}, false, []int{1, 0, 2}},
	{"all, with a fast leader", [3]syncRange{fastSyncs, slowSyncs, slowSyncs}, false, []int{0, 1, 2}},
	{"all, with similar disks", [3]syncRange{mediumSyncs, mediumSyncs, mediumSyncs}, false, []int{0, 1, 2}},
}

// failPower goes through the outages in random order.
func (s *checkerSite) failPower() (heal func()) {
	for _, i := range s.rand.Perm(len(outages)) {
		s.runOutage(outages[i])
		s.awaitHealthy()
	}
	return s.drain
}

// runOutage cuts the power while bulkQueue accepts messages. It has no consumer, so only the disks have them afterwards.
func (s *checkerSite) runOutage(o outage) {
	members := s.leaderAndFollowers()
	s.logf("the power will fail at %s; machine %d leads", o.name, members[0].n)
	var failed []*machine
	for _, i := range o.failed {
		failed = append(failed, members[i])
		mustSucceed(s.t, members[i].disk().StartRecording())
	}
	largest := []int{200, 10_000, 60_000}[s.rand.IntN(3)]
	stopSending := s.sendInBackground(16, func() int {
		time.Sleep(rand.N(50 * time.Millisecond)) // so that messages arrive during syncs
		return 16 + rand.IntN(largest)
	})
	reconnect := func() {}
	if o.cutOff {
		reconnect = s.isolate(members[2])
	}
	resetDisks := s.setSyncTimes(members, o.syncs)
	s.afterRandomDelay(3 * time.Second)
	accepted := s.bulk.missing()
	s.await("messages to be accepted with slow syncs", func() bool { return s.bulk.missing() > accepted+20 })
	s.cutPower(failed)
	resetDisks()
	reconnect()
	stopSending()
	s.each("started", failed[1:], s.start)
	s.startSending(slices.Repeat([]int{100}, 10))()
	s.each("started", failed[:1], s.start)
}

// cutPower kills the routers at the same moment. Each disk loses all of its unsynced writes, or a random part.
func (s *checkerSite) cutPower(failed []*machine) {
	for _, m := range failed {
		m.process.Process.Kill()
	}
	for _, m := range failed {
		s.kill(m)
		share, partly := "some", rand.New(rand.NewPCG(s.rand.Uint64(), 0))
		if s.rand.IntN(2) == 0 {
			share, partly = "all", nil
		}
		counts, err := m.disk().LosePower(partly)
		mustSucceed(s.t, err)
		s.logf("machine %d: lost its power, and %s of these unsynced writes: %v", m.n, share, counts)
	}
}
