package linkstate

import (
	"slices"
	"time"
)

// An RA is flooded, so its copies arrive over several paths, with any delay, and among the copies
// of earlier and later RAs. It has no serial number: a router that has nothing new repeats the same
// values. Every copy that is mistaken for a new RA is flooded again, which adds to the delay that
// caused the mistake. The rules here tell the two apart (IR 2.8).

const (
	// A router does not repeat an RA sooner than this.
	raRepeat = 1 * time.Second
	// maxProcesses is how many processes of one router are remembered. A router that restarts every
	// second has fewer within the default RemoteLSMaxAge.
	maxProcesses = 64
)

// An acceptedRA is the last RA that was accepted from one process of a router. The RA's Instance
// and Process identify the process. They are not ordered, because a clock can be set back.
type acceptedRA struct {
	RA
	at       time.Time
	via      LinkID // the link on which the accepted copy arrived
	trace    int    // the number of routers in the trace of the accepted copy
	shortest int    // the length of the shortest trace among the relayed copies
}

// isCloneOf reports whether m comes from another process with the same instance (IR 1.11).
func (a *acceptedRA) isCloneOf(m *RA) bool {
	return a.Instance == m.Instance && a.Process != m.Process && a.Process != 0
}

// lastRA returns the last RA accepted from the process that sent m, or nil.
func (n *node) lastRA(m *RA) *acceptedRA {
	for _, a := range n.ras {
		if a.Instance == m.Instance && a.Process == m.Process {
			return a
		}
	}
	return nil
}

// currentRA returns the last RA of the process whose state is stored, or nil.
func (n *node) currentRA() *acceptedRA {
	for _, a := range n.ras {
		if a.Instance == n.instance {
			return a
		}
	}
	return nil
}

// canRememberProcess reports whether n has space for another process. A process is forgotten only
// after RemoteLSMaxAge of silence, because copies of its RAs that are still in flight would be
// flooded again.
func (e *Engine) canRememberProcess(n *node) bool {
	return len(n.ras) < maxProcesses || e.now.Sub(n.ras[maxProcesses-1].at) > e.cfg.RemoteLSMaxAge
}

// acceptRA records a as the most recent RA of n, in place of last, which may be nil.
func (n *node) acceptRA(a acceptedRA, last *acceptedRA) {
	n.ras = slices.DeleteFunc(n.ras, func(o *acceptedRA) bool { return o == last })
	n.ras = slices.Insert(n.ras, 0, &a)
	n.ras = n.ras[:min(len(n.ras), maxProcesses)]
}

// isLateCopy reports whether the RA that has arrived is a copy of last, or of an earlier RA of the
// same process of n.
func (e *Engine) isLateCopy(n *node, arrived, last *acceptedRA) bool {
	lower := arrived.LSSeq < last.LSSeq || arrived.MobileSeq < last.MobileSeq
	higher := arrived.LSSeq > last.LSSeq || arrived.MobileSeq > last.MobileSeq
	replaced := last != n.currentRA()
	age := e.now.Sub(last.at)
	switch {
	case higher && !lower:
		return false
	case lower && arrived.Process != 0: // the numbers of one process never decrease
		return true
	case age < raRepeat:
		return true
	case replaced && e.now.Sub(n.restartedAt) < e.cfg.HelloMaxAge: // a router on its path may have been paused that long
		return true
	case age >= e.cfg.RemoteLSMaxAge/4: // whatever its path, a repeat must get through before the link state expires
		return false
	case lower || replaced:
		// Either the RA is late, or a router without Process has restarted with the same instance,
		// or two routers have one id. A link keeps the order of its messages, so a late copy
		// arrives on a link other than last.via, or after a detour.
		otherLink := arrived.via != last.via && e.links[last.via] != nil
		return otherLink || arrived.trace > last.trace
	default: // a repeat takes the same path as last, or the current route
		return arrived.trace > max(last.shortest, n.hops)
	}
}
