package console

import (
	"fmt"
	"slices"
)

// A doubtRow is an object, because programs that read the view expect that of every list's items.
type doubtRow struct {
	Text string `json:"text"`
}

// maxDoubtedAddresses is how many addresses are named in the doubts of one view.
const maxDoubtedAddresses = 3

// addDoubts adds a sentence for each state in which qdstat --doctor may fail although the console
// has no problem to show. The page then does not say that all is well.
func (n *network) addDoubts(routers map[string]*polledRouter) {
	var multicast, other string // a router with each kind of default distribution
	blocked := map[string]bool{}
	for _, id := range sortedKeys(routers) {
		r := routers[id]
		if r.isForbidden {
			n.Doubts = append(n.Doubts, doubtRow{"Router " + id + " does not allow this user or edge router to query it"})
		}
		for name, at := range r.addresses {
			if at.why != nil || at.hasBlockedLink {
				blocked[name] = true
			}
		}
		switch s := r.settings.sections; {
		case s == nil || s.DefaultDistribution() == "":
		case s.DefaultDistribution() == "multicast":
			multicast = id
		default:
			other = id
		}
	}
	// A router lists a blocked address only after a while, and not if another router is the cause.
	n.doubtAddresses(sortedKeys(blocked), "Messages for %s are blocked at the moment")

	// The comparison of the routers can miss this, because a poll omits the addresses that a router does not use.
	if multicast != "" && other != "" {
		n.Doubts = append(n.Doubts, doubtRow{fmt.Sprintf("The defaultDistribution is multicast at router %s, but not at router %s", multicast, other)})
	}
}

// doubtDeparted adds a doubt about the first router that is unreachable but not shown as lost,
// because the observer has never seen it or a user has chosen to forget it.
func (n *network) doubtDeparted(ids []string) {
	for _, id := range ids {
		if !slices.ContainsFunc(n.Lost, func(r lostRow) bool { return r.ID == id }) {
			n.Doubts = append(n.Doubts, doubtRow{"Router " + id + " is unreachable"})
			return
		}
	}
}

// doubtAddresses adds a doubt about each of the first addresses, and one about the rest.
func (n *network) doubtAddresses(names []string, format string) {
	if rest := len(names) - maxDoubtedAddresses; rest > 1 {
		names = append(slices.Clip(names[:maxDoubtedAddresses]), fmt.Sprint(rest, " more addresses"))
	}
	for _, name := range names {
		n.Doubts = append(n.Doubts, doubtRow{fmt.Sprintf(format, name)})
	}
}
