package problem

import "time"

// A Finding is a problem of one queue or topic, as qdstat --why shows it. It may be Normal.
type Finding struct {
	Problem
	Code string // of the reason in qdstat --why; "" = it does not explain a general failure

	Client *Client // the one that the text names; nil = none
}

// A Client is connected anywhere in the network. A field is empty if it is not known.
type Client struct {
	Router     string
	Connection uint64
	User       string // as for quotas, with its tenant
}

// An Account says what has become of the messages that were offered to an address.
type Account struct {
	Since   time.Time // zero = unknown
	Offered int64     // counted on arrival, so that it can be compared with the sum
	Counts  [len(Fates)]int64
}

// Unexplained returns the number of messages that have no fate.
func (a *Account) Unexplained() int64 {
	rest := a.Offered
	for _, n := range a.Counts {
		rest -= n
	}
	return rest
}

// The indexes of Fates and Account.Counts.
const (
	FateRefused = iota
	FateResent
	FateArriving
	FateUncommitted
	FateRolledBack
	FateDuplicate
	FateUnmatched
	FateMatched
	FateReady
	FateScheduled
	FateUnsettled
	FateLeaving
	FateExpired
	FateDeadLettered
	FateDropped
	FateReplaced
	FatePurged
	FateMoved
	FateDelivered
	FateRejected
	FateReleased
	FateModified
	FatePresettled
)

// Fates has the key of each count in management and JSON, and its words in a sentence.
var Fates = [...]struct{ Key, Words string }{
	FateRefused:      {"refused", "refused"},
	FateResent:       {"resent", "left to their router to send again"},
	FateArriving:     {"arriving", "waiting to enter"},
	FateUncommitted:  {"uncommitted", "uncommitted"},
	FateRolledBack:   {"rolledBack", "rolled back"},
	FateDuplicate:    {"duplicates", "discarded as duplicates"},
	FateUnmatched:    {"unmatched", "matched by no subscription"},
	FateMatched:      {"matched", "passed to subscriptions"},
	FateReady:        {"ready", "ready"},
	FateScheduled:    {"scheduled", "scheduled"},
	FateUnsettled:    {"unsettled", "unsettled"},
	FateLeaving:      {"leaving", "waiting to leave"},
	FateExpired:      {"expired", "expired"},
	FateDeadLettered: {"deadLettered", "rejected or dead-lettered"},
	FateDropped:      {"dropped", "dropped"},
	FateReplaced:     {"replaced", "replaced"},
	FatePurged:       {"purged", "purged"},
	FateMoved:        {"moved", "moved"},
	FateDelivered:    {"delivered", "delivered"},
	FateRejected:     {"rejected", "rejected"},
	FateReleased:     {"released", "released"},
	FateModified:     {"modified", "modified"},
	FatePresettled:   {"presettled", "sent presettled"},
}
