package problem

import "time"

// A Finding is a problem of one queue or topic, as qdstat --why shows it. Unlike a listed problem,
// it may have the severity Normal.
type Finding struct {
	Problem
	Code string // the reason code in qdstat --why; "" = only a note, which explains no general failure

	Client *Client // the client that Text names; nil = none
}

// A Client identifies a client's connection at any router of the network. Unknown fields are empty.
type Client struct {
	Router     string
	Connection uint64
	User       string // the user name under which quotas are charged, including the tenant
}

// An Account says what has become of the messages that were offered to an address.
type Account struct {
	Since   time.Time // when the counting started; zero = unknown
	Offered int64     // messages counted on arrival, for comparison with the sum of Counts
	Counts  [len(Fates)]int64
	Drops   Drops // the messages among Counts that were dropped
}

// Unexplained returns the number of offered messages that none of the Counts includes.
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

// Fates lists what can become of a message. Key names the count in management and JSON, and Words
// describes it in a sentence.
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
