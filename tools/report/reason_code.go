package report

import (
	"slices"

	"qdrouter/internal/problem"
)

// A reasonCode classifies a reason. Routers send codes in blockedReason and in a queue's problems,
// and --why --json prints them, so the values must not change. Each constant needs a row in
// reasonCodes.
type reasonCode string

const (
	codeBrokerDown      reasonCode = "broker-down"
	codeCopy            reasonCode = "copy"
	codeDeadLettersWait reasonCode = "dead-letters-wait"
	codeDiskFailed      reasonCode = "disk-failed"
	codeDiskFull        reasonCode = "disk-full"
	codeDraining        reasonCode = "draining"
	codeDropped         reasonCode = "dropped"
	codeDuplicates      reasonCode = "duplicates"
	codeExpired         reasonCode = "expired"
	codeForwardRejected reasonCode = "forward-rejected"
	codeForwardShards   reasonCode = "forward-shards"
	codeForwardSource   reasonCode = "forward-source"
	codeForwardWait     reasonCode = "forward-wait"
	codeMemory          reasonCode = "memory"
	codeMergeFailed     reasonCode = "merge-failed"
	codeMerging         reasonCode = "merging"
	codeMessagesRefused reasonCode = "messages-refused"
	codeMismatch        reasonCode = "mismatch"
	codeNoConsumer      reasonCode = "no-consumer"
	codeNoCredit        reasonCode = "no-credit"
	codeNoLeader        reasonCode = "no-leader"
	codeNoSender        reasonCode = "no-sender"
	codeNoSubscription  reasonCode = "no-subscription"
	codeNotConnected    reasonCode = "not-connected"
	codeNotReading      reasonCode = "not-reading"
	codeNotRouted       reasonCode = "not-routed"
	codeNotStored       reasonCode = "not-stored"
	codeDispatchRouter  reasonCode = "older-router" // scripts match the code, so it keeps this text
	codeOtherSite       reasonCode = "other-site"
	codePathLost        reasonCode = "path-lost"
	codeQueueFull       reasonCode = "queue-full"
	codeRateLimit       reasonCode = "rate-limit"
	codeRedelivered     reasonCode = "redelivered"
	codeRefused         reasonCode = "refused"
	codeRejected        reasonCode = "rejected"
	codeSaturated       reasonCode = "saturated"
	codeSecondaryDown   reasonCode = "secondary-down"
	codeSenderStuck     reasonCode = "sender-stuck"
	codeUncommitted     reasonCode = "uncommitted"
	codeUndeliverable   reasonCode = "undeliverable"
	codeUnmatched       reasonCode = "unmatched"
	codeUnsettled       reasonCode = "unsettled"
	codeVolatile        reasonCode = "volatile"
	codeWildcard        reasonCode = "wildcard"

	// These codes occur only for listed problems, and equal the problem's kind.
	codeAckTimeout      = reasonCode(problem.AckTimeout)
	codeAutoLinkShared  = reasonCode(problem.AutoLinkShared)
	codeConsumerSlow    = reasonCode(problem.ConsumerSlow)
	codeIrregular       = reasonCode(problem.Irregular)
	codeMessagesDropped = reasonCode(problem.MessagesDropped)
	codeMessagesLost    = reasonCode(problem.MessagesLost)
	codeUnroutable      = reasonCode(problem.Unroutable)
	codeUplinkRefused   = reasonCode(problem.UplinkRefused)
)

// A listedUse says how --why shows a problem that a router lists for the address.
type listedUse int

const (
	// useNone omits the problem, typically because a link, address or queue already shows it.
	useNone listedUse = iota
	// useAsCause shows the problem as a reason with the rank of its code.
	useAsCause
	// useAsRecent is for a problem that may be over. It comes first only if nothing is blocked now,
	// and becomes a note a minute after its last occurrence.
	useAsRecent
	// useAsNote always shows the problem as a note.
	useAsNote
)

// A codeRule says how --why and --doctor treat one reason code.
type codeRule struct {
	code   reasonCode
	blocks bool         // messages wait, as opposed to being lost or misdirected
	listed problem.Kind // the kind of listed problem that --why shows under this code, if any
	use    listedUse    // how --why shows a problem of the listed kind
}

// reasonCodes has a row for every known code. A row's index is the code's rank, from root cause to
// symptom: the first code present explains the others.
var reasonCodes = []codeRule{
	{code: codeNoLeader, blocks: true},
	{code: codeNotConnected, blocks: true},
	{code: codeNotStored, blocks: true},
	{code: codeDiskFailed, blocks: true},
	{code: codeDiskFull, blocks: true},
	{code: codeCopy, blocks: true},
	{code: codeBrokerDown, blocks: true},
	{code: codeMergeFailed, blocks: true},
	{code: codeMerging, blocks: true},
	{code: codeOtherSite, blocks: true},
	{code: codeDispatchRouter},
	{code: codeMismatch},
	{code: codeForwardShards},
	{code: codeNotRouted, blocks: true},
	{code: codeDeadLettersWait, blocks: true},
	{code: codeSaturated, blocks: true},
	{code: codeForwardWait, blocks: true},
	{code: codeForwardRejected},
	{code: codeQueueFull, blocks: true},
	{code: codeMessagesRefused, blocks: true},
	{code: codeSenderStuck, blocks: true, listed: problem.SenderStuck, use: useAsCause},
	{code: codeUnsettled, blocks: true},
	{code: codeNoCredit, blocks: true},
	{code: codeNotReading, blocks: true},
	{code: codeDraining, blocks: true},
	{code: codeRefused, blocks: true},
	{code: codePathLost, blocks: true},
	{code: codeMemory, blocks: true},
	{code: codeForwardSource, blocks: true},
	{code: codeSecondaryDown, blocks: true},
	{code: codeUndeliverable},
	{code: codeRejected},
	{code: codeExpired},
	{code: codeDropped},
	{code: codeDuplicates},
	{code: codeRedelivered},
	{code: codeUncommitted, blocks: true},
	{code: codeUnmatched, blocks: true, listed: problem.ExchangeUnmatched, use: useAsCause},
	{code: codeWildcard},
	{code: codeVolatile},
	{code: codeNoSubscription, blocks: true},
	{code: codeNoConsumer, blocks: true, listed: problem.StaleReplyAddress, use: useAsCause},
	{code: codeRateLimit, blocks: true},
	{code: codeNoSender, blocks: true},

	// The order and blocks have no effect in the remaining rows: reason.rank gives one rank to all
	// problems that may be over, and --doctor takes them from the routers' lists instead.
	{code: codeUnroutable, listed: problem.Unroutable, use: useAsRecent},
	{code: codeConsumerSlow, listed: problem.ConsumerSlow, use: useAsRecent},
	{code: codeMessagesDropped, listed: problem.MessagesDropped, use: useAsRecent},
	{code: codeMessagesLost, listed: problem.MessagesLost, use: useAsRecent},
	{code: codeIrregular, listed: problem.Irregular, use: useAsRecent},
	{code: codeAckTimeout, listed: problem.AckTimeout, use: useAsRecent},
	{code: codeUplinkRefused, listed: problem.UplinkRefused, use: useAsRecent},
	{code: codeAutoLinkShared, listed: problem.AutoLinkShared, use: useAsNote},
}

// rank returns the code's index in reasonCodes. An unknown code, which a later release's router may
// send, ranks after all known codes.
func (c reasonCode) rank() int {
	if i := slices.IndexFunc(reasonCodes, func(rule codeRule) bool { return rule.code == c }); i >= 0 {
		return i
	}
	return len(reasonCodes)
}

// blocks reports whether messages wait, as opposed to being lost or misdirected. An unknown code
// counts as blocking.
func (c reasonCode) blocks() bool {
	return !slices.ContainsFunc(reasonCodes, func(rule codeRule) bool { return rule.code == c && !rule.blocks })
}

// codeOfListed returns the code under which --why shows a listed problem, and how it is shown. An
// unknown kind, from a later release, is shown under its own name.
func codeOfListed(kind problem.Kind) (reasonCode, listedUse) {
	if kind.Rank() == 0 {
		return reasonCode(kind), useAsRecent
	}
	for _, rule := range reasonCodes {
		if rule.listed == kind {
			return rule.code, rule.use
		}
	}
	return "", useNone
}
