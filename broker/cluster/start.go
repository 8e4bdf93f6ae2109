package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// A decision is what a member does that has no log yet.
type decision int

const (
	wait   decision = iota // for others, or for what they do
	found                  // begin the cluster, with what is in its store
	follow                 // one that has just begun, with this member in it
	join                   // ask to be taken in
	refuse                 // it cannot be part of this cluster
)

// decide says what a member without a log does, that knows of all members what they say of themselves; those that do not
// answer are left out. size is how many have to be there before a cluster begins.
//
//   - One that has data of another cluster is refused.
//   - Where there is a cluster, it joins that: it knows nothing of what it may have promised in an earlier life, so it must
//     not vote before it has all that the others have. Only where nobody was elected yet, or this life of it is older than
//     the cluster, it can have promised nothing.
//   - One that was part of a cluster begins no other: members that it does not know of may go on.
//   - Else, when enough are there, the one with queues of its own begins, and the others get them; without any, the one whose
//     id is the lowest. Two with queues are refused, since those of one would be lost.
func decide(self *Status, others []*Status, size int) (d decision, why string) {
	all := append([]*Status{self}, others...)
	slices.SortFunc(all, func(a, b *Status) int { return strings.Compare(a.Member, b.Member) })
	var owners []string
	cluster, has := self.Cluster, self
	for _, s := range all {
		if s.Stored && !s.Logged {
			owners = append(owners, s.Member)
		}
		if !s.Logged || s.Cluster == "" {
			continue
		}
		if cluster != "" && s.Cluster != cluster {
			return refuse, fmt.Sprintf("%s has data of the cluster with the id %s, and %s of that with the id %s: move the data away that is not wanted",
				has.Member, cluster, s.Member, s.Cluster)
		}
		cluster, has = s.Cluster, s
	}
	there := false
	for _, s := range others {
		if !s.Logged {
			continue
		}
		if self.Stored && self.Cluster == "" {
			return refuse, fmt.Sprintf("it has queues of its own, and %s is part of a cluster already; to set them aside and join that: qdcluster --add %s, at the router of %[1]s", s.Member, self.Member)
		}
		if s.Founding || s.Founders[self.Member] == self.Life {
			return follow, "the cluster begins"
		}
		there = true
	}
	if there {
		return join, "it asks to join the cluster"
	}
	if self.Cluster != "" && self.Applied != 1 { // at 1 it was about to begin that
		return wait, "it was part of a cluster, and has no log; " + waysOn(self.Member)
	}
	if len(owners) > 1 {
		return refuse, fmt.Sprintf("%s have queues of their own: move the data of all but one away, whose queues the cluster is to have", strings.Join(owners, " and "))
	}
	if len(all) < size {
		return wait, fmt.Sprintf("%d of %d members are there", len(all), size)
	}
	founder := all[0].Member
	if len(owners) == 1 {
		founder = owners[0]
	}
	if founder == self.Member {
		return found, "it begins the cluster"
	}
	return wait, founder + " begins the cluster"
}

// waysOn says what can become of a member that cannot go on with what it has.
func waysOn(id string) string {
	return "it gets a copy when it finds others that go on, or by qdcluster --add " + id + " at their router; if there are none: qdcluster store --mark-clean"
}
