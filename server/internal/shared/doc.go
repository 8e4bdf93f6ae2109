// Package shared decides how the network's shared configuration file travels from its sources to
// their followers (CFG 2.8).
//
// A [Follower] asks each source for its [Version], and fetches a text only if that has a higher
// serial than its own, so a partition or a wiped hub cannot make an old text win. The hubs of a roster
// are sources and followers of each other. A [Source] announces a new text to the followers that have asked recently, so
// that they need to ask only rarely. All messages are presettled, and each end repeats its own until
// the other has reacted.
//
// message.go has the messages, offer.go the choice between the whole text and an excerpt, and
// copy.go the file in which a follower keeps its text.
package shared

// A Version identifies one text. The zero value stands for no text.
type Version struct {
	Serial int64
	Digest string
}
