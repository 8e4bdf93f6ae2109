package report

import (
	"cmp"
	"fmt"
	"strings"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// A reason explains why messages for an address are blocked or lost. It is a router's blockedReason, or is inferred from the
// routers' configuration and counters.
type reason struct {
	code                     reasonCode
	text, router, connection string

	hint      string // a sentence with a likely explanation, such as a similar address
	cause     string // a sentence that precedes text: the fault in the network that probably hides the missing end
	severity  severity
	kind      problem.Kind // of a broker's finding
	reporter  *routerState // of a blockedReason
	option    routerOption // selects the router
	awaited   string       // the knownBroker that the address waits for; text then ends with the command that forgets it
	next      step         // replaces the suggestion for the code
	relay     bool         // the connection leads to another router, which knows the real cause
	keepOpen  bool         // closing the connection would affect other clients, or would not help
	isSlow    bool         // the link has not waited without progress for long enough to count as stuck
	mayBeOver bool         // the reason is a listed problem that may have ended; see useAsRecent
}

// A severity says how --doctor reports a reason. --why reports all of them.
type severity int

const (
	severityFault   severity = iota // a failed check
	severityWarning                 // possibly intended, so it does not change the exit status
	severityNormal                  // an ordinary state, such as a queue without a consumer
)

// rank returns the reason's sort key; the lowest is the root cause.
func (r reason) rank() int {
	if r.mayBeOver {
		return len(reasonCodes) + 2
	}
	if (r.code == codeUnsettled && r.connection == "") || r.relay {
		return len(reasonCodes) + 1 // the messages were forwarded, and another router names the consumer
	}
	return r.code.rank()
}

// awaitsConsumer reports whether a missing consumer is no fault, because the messages wait in a broker.
func (r reason) awaitsConsumer() bool {
	return r.code == codeNoConsumer && r.severity == severityNormal
}

// isClientRefusal distinguishes a router's refusal of a client's link from a broker's refusal of an autolink.
func (r reason) isClientRefusal() bool { return r.code == codeRefused && r.connection != "" }

// sentence returns the reason with its cause, the place where it was found, and its hint.
func (r reason) sentence() string {
	text := r.text
	if r.awaited != "" {
		return strings.TrimSpace(r.cause + " " + text) // a full stop would become part of the command
	}
	if r.connection != "" {
		text += fmt.Sprintf(" (router %s, connection %s)", r.router, r.connection)
	} else if r.router != "" && !strings.Contains(r.text, "router "+r.router) {
		text += fmt.Sprintf(" (router %s)", r.router)
	}
	return strings.TrimSpace(r.cause + " " + text + ". " + r.hint)
}

// explanation returns the reason's cause and hint together, or "".
func (r reason) explanation() string { return strings.TrimSpace(r.cause + " " + r.hint) }

// nextStep returns the step to suggest, if any. The only commands that change anything close the connection of a stuck client, or
// forget a broker.
func (r reason) nextStep() step {
	if r.relay || r.option == (routerOption{}) || r.next != (step{}) {
		return r.next
	}
	switch r.code {
	case codeUnsettled, codeNoCredit, codeNotReading, codeDraining:
		if r.connection == "" || r.keepOpen {
			return r.option.qdstat("--clients")
		}
		return step{r.option.command("qdmanage", "update", "--type", "connection").Option("--id", r.connection).Words("adminStatus=deleted"),
			"if the client is stuck: closes all its links, returns its unsettled messages to their queue or sender, " +
				"and deletes its temporary queues and non-durable subscriptions"}
	case codeMergeFailed:
		return r.option.qdmanage("query", "--type", "subscription")
	case codeMismatch:
		return r.option.qdmanage("query", "--type", "address").advising(compare.AddressDiffers.Remedy())
	}
	if shown, ok := reportOfCode[r.code]; ok {
		return r.option.qdstat(shown.option).advising(shown.advice)
	}
	return step{}
}

// reportOfCode has the report of qdstat that shows more about a reason, and the advice that goes with it.
var reportOfCode = map[reasonCode]struct{ option, advice string }{
	codeBrokerDown:     {"--failures", ""},
	codeRefused:        {"--failures", ""},
	codeRateLimit:      {"--vhostgroups", problem.RateLimit.Describe().Remedy},
	codeSaturated:      {"--neighbours", problem.Saturated.Describe().Remedy},
	codeMerging:        {"--log", ""},
	codeOtherSite:      {"--replication", ""},
	codeCopy:           {"--replication", ""},
	codeNoLeader:       {"--cluster", ""},
	codeNotStored:      {"--cluster", ""},
	codeDiskFull:       {"--queues", "consume messages or free disk space; never delete files in dataDir"},
	codeDiskFailed:     {"--log", "fix the disk, then restart the router"},
	codeQueueFull:      {"--queues", "add consumers, or raise the limit"},
	codeForwardSource:  {"--queues", "create the target, make space in it, or restore the path to it"},
	codeForwardShards:  {"--queues", compare.SharedName.Remedy()},
	codeUndeliverable:  {"--log", "create that queue or a subscription on the same broker, or make space in it"},
	codeExpired:        {"--queues", "consume sooner, or raise the time to live"},
	codeDropped:        {"--queues", ""},
	codeDuplicates:     {"--queues", ""},
	codeUnmatched:      {"--queues", ""},
	codeNotRouted:      {"--queues", ""},
	codeRedelivered:    {"--clients", "fix the consumer; maxDeliveryAttempts limits only deliveries that it reports as failed"},
	codeRejected:       {"--clients", "the consumer's log should have the cause"},
	codeDispatchRouter: {"--clients", "connect the subscribers to a qdrouter, or upgrade the Dispatch router"},
	codeWildcard:       {"--topics", "unsubscribe, and subscribe again with * or # under a topicTemplate"},
	codeNotConnected:   {"--cluster", problem.LeaderUnreachable.Describe().Remedy},
	codeNoSubscription: {"--topics", ""},
}

// blockedReason parses the blockedReason attribute of an entity, which is null unless messages are blocked.
func (s *routerState) blockedReason(r row) (reason, bool) {
	m, _ := r.get("blockedReason").(client.Map)
	return s.parseReason(m)
}

func (s *routerState) parseReason(m client.Map) (reason, bool) {
	if m == nil {
		return reason{}, false
	}
	why := reason{reporter: s, code: reasonCode(m.Text("code")), text: m.Text("text"), router: cmp.Or(m.Text("router"), s.router), connection: m.Text("connection")}
	why.option = cmp.Or(s.surveyed[why.router], &routerView{router: why.router}).targetOption()
	if why.router == s.router {
		who := s.peers[why.connection]
		why.option, why.relay, why.keepOpen = s.targetOption(), who.router, who.broker
	}
	if _, why.isSlow = m.Get("slow"); why.isSlow {
		why.severity, why.hint = severityWarning, "It may only be slow, and counts as stuck after 30 s without progress."
	}
	if why.code == codeRateLimit || why.code == codeSaturated { // --doctor reports the user or the connection instead of each address
		why.severity, why.relay = severityNormal, false
	}
	if why.code == codeRateLimit {
		why.hint = "The limit only delays messages, and all of the user's connections to that router share it."
	}
	if why.code == codePathLost { // why.router is the one that cannot be reached
		why.next = s.targetOption().qdstat("-n")
	}
	if why.awaited = s.awaitedBroker(why); why.awaited != "" {
		why.next = s.forgetStep(why.awaited)
	}
	return why, true
}

// reason returns a reason for which the link's peer is responsible.
func (e clientLink) reason(code reasonCode, text string) reason {
	return reason{code: code, text: text, router: e.router, connection: e.connection, option: e.option, relay: e.peer.router, keepOpen: e.peer.broker}
}
