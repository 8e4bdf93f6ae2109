package broker_test

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// swapAddresses restarts a member with the addresses of the other two swapped. Each certificate is valid for the host that is dialled,
// so only the members' ids show the mistake.
func (s *checkerSite) swapAddresses() (heal func()) {
	order := s.rand.Perm(3)
	m, a, b := s.all[order[0]], s.all[order[1]], s.all[order[2]]
	restartWith := func(sections string) {
		s.kill(m)
		m.sections = sections
		s.start(m)
	}
	correct := m.sections
	s.logf("machine %d: addresses of %d and %d swapped", m.n, a.n, b.n)
	restartWith(strings.NewReplacer("="+a.address(), "="+b.address(), "="+b.address(), "="+a.address()).Replace(correct))
	s.await("the wrong member to be reported", func() bool {
		return strings.Contains(s.qdcluster(m), fmt.Sprintf("is %s, not %s", b.id(), a.id()))
	})
	return func() { restartWith(correct) }
}

// copyStore replaces a member's data with a copy of another member's. The member must refuse to start, and gets an empty disk then.
func (s *checkerSite) copyStore() (heal func()) {
	order := s.rand.Perm(3)
	original, m := s.all[order[0]], s.all[order[1]]
	s.each("destroyed", []*machine{m}, s.wipe)
	s.awaitMessageFlow() // the original now has every entry that m has helped to commit
	s.each("killed and copied", []*machine{original}, s.kill)
	s.sh(fmt.Sprintf("cp -a %s/. %[2]s; rm -f %[2]s/*.directory", original.dir, m.dir))
	before, _ := os.ReadFile(m.log())
	s.start(m)
	select {
	case <-m.exited:
	case <-time.After(checkerTimeout):
	}
	if log, _ := os.ReadFile(m.log()); !strings.Contains(string(log[len(before):]), "is the dataDir of member "+original.id()) {
		s.t.Fatalf("machine %d has not refused the data of machine %d", m.n, original.n)
	}
	s.each("destroyed", []*machine{m}, s.wipe)
	s.start(m)
	return func() { s.start(original) }
}
