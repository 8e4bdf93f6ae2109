package problem

import (
	"fmt"
	"strings"
)

// Drops counts, by reason, the messages that a queue or topic has dropped without notifying
// their sender (MG 18.15).
type Drops [len(DropReasons)]int64

// The indexes of DropReasons and Drops.
const (
	DropExpired = iota
	DropRejected
	DropDeliveryLimit
	DropUndeliverable
	DropRing
	DropMissed
	DropPresettled
	DropDamaged
)

// DropReasons lists why a message can be dropped. Key names the count in management and JSON, and
// Words describes it in a sentence.
var DropReasons = [...]struct{ Key, Words string }{
	DropExpired:       {"expired", "expired without an expiryAddress"},
	DropRejected:      {"rejected", "rejected without a dead-letter queue"},
	DropDeliveryLimit: {"deliveryLimit", "reached maxDeliveryAttempts without a dead-letter queue"},
	DropUndeliverable: {"undeliverable", "not taken by the dead-letter or expiry queue"},
	DropRing:          {"ring", "displaced by newer ones (limitPolicy ring)"},
	DropMissed:        {"missed", "not enqueued, for example because the subscription was full"},
	DropPresettled:    {"presettled", "sent presettled and refused"},
	DropDamaged:       {"damaged", "damaged or missing in the store"},
}

// String lists the counts that are not 0, with their reasons.
func (d Drops) String() string {
	var parts []string
	for reason, n := range d {
		if n != 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, DropReasons[reason].Words))
		}
	}
	return strings.Join(parts, ", ")
}
