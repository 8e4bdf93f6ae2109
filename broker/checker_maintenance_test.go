package broker_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/damagetest"
)

func (s *checkerSite) awaitState(m *machine, states ...string) {
	s.t.Helper()
	s.await(fmt.Sprint("machine ", m.n, " to be ", states), func() bool { return slices.Contains(states, s.state(m)) })
}

// logged counts the occurrences of text in the logs of the members.
func (s *checkerSite) logged(text string) (n int) {
	for _, m := range s.all[:3] {
		log, _ := os.ReadFile(m.log())
		n += strings.Count(string(log), text)
	}
	return n
}

// replaceDiskBesideRemoved replaces a member by machine 4 while it is down, and starts it again where it cannot learn that. Another
// member then gets an empty disk, and is cut off from the cluster while it joins. The two must not elect a leader.
func (s *checkerSite) replaceDiskBesideRemoved() (heal func()) {
	order, cutAfter := s.rand.Perm(3), time.Duration(s.rand.IntN(300))*time.Millisecond
	kept, emptied, removed, spare := s.all[order[0]], s.all[order[1]], s.all[order[2]], s.all[3]
	s.each("killed, to be removed", []*machine{removed}, s.kill)
	s.removeMember(kept, removed)
	plain, address := spare.sections, func(m *machine) string { return m.id() + "=" + m.address() + ":5770" }
	s.terminate(spare)
	spare.sections += strings.Replace(s.memberSections(spare), address(removed), address(spare), 1)
	s.start(spare)
	s.await("machine 4 to join", func() bool {
		state := s.state(spare)
		if state == cluster.Starting {
			s.qdcluster(kept, "--add", address(spare))
		}
		return state == cluster.Ready || state == cluster.Active
	})
	s.awaitMessageFlow()
	apart := func(m *machine) func(from, to int) bool {
		return func(from, to int) bool {
			ends := []*machine{s.all[from], s.all[to]}
			return slices.Contains(ends, m) && (slices.Contains(ends, kept) || slices.Contains(ends, spare))
		}
	}
	reconnectRemoved := s.cutLinks(apart(removed))
	s.start(removed)
	s.each("emptied", []*machine{emptied}, s.wipe)
	joins := s.logged("asking to join")
	s.start(emptied)
	s.await("the empty member to join", func() bool { return s.logged("asking to join") > joins })
	time.Sleep(cutAfter)
	reconnectEmptied := s.cutLinks(apart(emptied))
	return func() {
		if s.state(removed) == cluster.Active {
			s.t.Error("the removed member is the leader")
		}
		reconnectEmptied()
		reconnectRemoved()
		s.awaitState(removed, cluster.Removed)
		removed.mayResync = true
		s.awaitHealthy()
		s.removeMember(kept, spare)
		s.terminate(spare)
		s.sh("find " + spare.dir + " -mindepth 1 ! -name '*.directory' -delete")
		spare.sections = plain
		s.start(spare)
	}
}

func (s *checkerSite) removeMember(at, m *machine) {
	s.await("machine "+m.id()+" to be removed", func() bool {
		s.qdcluster(at, "--remove", m.id())
		list := s.qdcluster(at)
		return strings.Contains(list, "STATUS="+cluster.Active) && !strings.Contains(list, "ID="+m.id()+" ")
	})
}

// transferToAbsent asks several times for a transfer to a member that is down. The others must serve the clients meanwhile.
func (s *checkerSite) transferToAbsent() (heal func()) {
	order := s.rand.Perm(3)
	absent := s.all[order[0] : order[0]+1]
	s.each("killed", absent, s.kill)
	for i := range 4 {
		s.qdcluster(s.all[order[1+i%2]], "--transfer", absent[0].id())
	}
	s.awaitMessageFlow()
	return func() { s.each("started", absent, s.start) }
}

// takeDescriptors lowers the limit of open files of some routers below what they use, while their stores grow.
func (s *checkerSite) takeDescriptors() (heal func()) {
	some, limit := s.pickOneOrTwo(), s.rand.IntN(24)
	setLimit := func(n int) func(*machine) {
		return func(m *machine) { // another fault may have ended the process
			exec.Command("prlimit", fmt.Sprint("--pid=", m.process.Process.Pid), fmt.Sprintf("--nofile=%d:", n)).Run()
		}
	}
	s.each(fmt.Sprintf("limited to %d descriptors", limit), some, setLimit(limit))
	s.followUps = append(s.followUps, s.startSending(slices.Repeat([]int{500_000}, 40)), s.drain)
	return func() { s.each("descriptors restored", some, setLimit(1024)) }
}

// damageBit inverts a bit in any file of a member that is down, or truncates the file. The member is then made the leader.
func (s *checkerSite) damageBit() (heal func()) {
	m, stop := s.all[s.rand.IntN(3)], []func(*machine){s.terminate, s.kill}[s.rand.IntN(2)]
	s.startSending(slices.Repeat([]int{1000}, 200))()
	s.each("stopped", []*machine{m}, stop)
	damage, err := damagetest.Once(s.rand, m.dir)
	mustSucceed(s.t, err)
	s.logf("%s", damage)
	m.mayResync = true
	s.followUps = append(s.followUps, func() {
		s.awaitState(m, cluster.Ready, cluster.Active)
		s.qdcluster(m, "--transfer", m.id())
		s.drain()
	})
	return func() { s.start(m) }
}

// slowSnapshot gives a member an empty disk and a link of 8 MB/s, beside a backlog and steady traffic. It must catch up over that link.
func (s *checkerSite) slowSnapshot() (heal func()) {
	m := s.all[s.rand.IntN(3)]
	s.startSending(slices.Repeat([]int{1 << 20}, 50))()
	s.each("emptied, behind a slow link", []*machine{m}, s.wipe)
	s.sh(fmt.Sprintf("tc qdisc add dev port%d root tbf rate 64mbit burst 256k latency 50ms", m.n))
	stop := s.sendInBackground(1, func() int {
		time.Sleep(100 * time.Millisecond)
		return 200_000
	})
	s.start(m)
	return func() {
		s.awaitState(m, cluster.Ready, cluster.Active)
		stop()
		s.sh(fmt.Sprintf("tc qdisc del dev port%d root", m.n))
		s.drain()
	}
}

// compactStores builds a backlog during this round's other fault and consumes it, so that the members compact their stores into the next round.
func (s *checkerSite) compactStores() (heal func()) {
	backlog := slices.Repeat([]int{100_000}, 800)
	s.followUps = append(s.followUps, s.startSending(backlog), func() {
		s.startSending(backlog[min(s.bulk.missing(), len(backlog)):])() // replaces what the other fault's follow-up has consumed
		before := s.logged("compacted queues.db")
		s.drain()
		s.await("a compaction", func() bool { return s.logged("compacted queues.db") > before })
	})
	return func() {}
}
