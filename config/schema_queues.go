package config

import "slices"

// queueTypes describes queues.
var queueTypes = []EntityType{
	{
		Name:        "queue",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByCore,
		New:         true,
		Section:     true,
		Operations:  []string{"CREATE", "UPDATE", "DELETE", "PURGE", "MOVE", "BROWSE", "RESUME-FLOW", "PROMOTE"},
		Description: "messages that wait: what is sent to the address of its name stays there until somebody receives it",
		Attributes: slices.Concat([]Attribute{
			{Name: "broker", Type: String, Wire: "string", Create: true, Head: "broker",
				Description: "broker that it belongs to; needed only where there are several"},
			{Name: "waypoint", Type: Boolean, Wire: "boolean", Default: true, Create: true, Update: true,
				Description: "clients of every router reach the queue by its name, without further sections. no: it is reached only through an autoLink, a linkRoute or a listener of role broker"},
		}, queueSettings, []Attribute{
			{Name: "lifetimePolicy", Type: Enum, Enum: lifetimes, Wire: "string", Default: "manual",
				Description: "when it deletes itself; manual: never. Queues of a queueTemplate, and those that clients make as dynamic nodes, have others"},
			{Name: "site", Type: String, Wire: "string", Head: "site",
				Description: "live: clients use it; copy: it follows the one at another site until PROMOTE; incomplete: the same, and not all is here yet; former: another site's copy was promoted, and clients are refused here; log: it is a replicationSource"},
			{Name: "replicaState", Type: String, Wire: "string", Nullable: true,
				Description: "of a replica: following; syncing: its contents are still arriving; promoting: it waits for the other site's handover; interrupted: its bridge is not running; stale: its queue is no longer replicated to it; orphaned: its queue was deleted"},
			{Name: "replicationBridge", Type: String, Wire: "string", Nullable: true,
				Description: "bridge that feeds this replica, or fed it before it was promoted"},
			{Name: "msgDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "msgs", Format: Grouped,
				Description: "messages in it, those under way to consumers included"},
			{Name: "byteDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "bytes", Format: Octets,
				Description: "octets of them"},
			{Name: "unsettled", Type: Integer, Wire: "ulong", Graph: true, Head: "unsett", Format: Grouped,
				Description: "messages under way to consumers, who have not settled them yet"},
			{Name: "consumerCount", Type: Integer, Wire: "uint", Graph: true, Head: "cons", Format: Grouped,
				Description: "client links that receive from it; clients that use its waypoint are not counted"},
			{Name: "producerCount", Type: Integer, Wire: "uint", Graph: true, Head: "prod", Format: Grouped,
				Description: "client links that send to it; clients that use its waypoint are not counted"},
			{Name: "oldestAgeSeconds", Type: Integer, Wire: "ulong", Graph: true, Head: "oldest", Format: Duration,
				Description: "seconds that its oldest message has waited; 0 when it is empty"},
			{Name: "flowStopped", Type: Boolean, Wire: "boolean", Head: "stopped",
				Description: "its senders are stopped until there is room"},
			{Name: "flowStoppedCount", Type: Integer, Wire: "ulong", Graph: true, Head: "stops", Format: Grouped, Counter: true,
				Description: "times that its senders were stopped"},
			{Name: "flowStoppedSeconds", Type: Integer, Wire: "ulong", Graph: true,
				Description: "seconds since its senders are stopped; 0 when they are not"},
			{Name: "msgTotalEnqueues", Type: Integer, Wire: "ulong", Graph: true, Head: "in", Format: Grouped, Counter: true,
				Description: "messages that came"},
			{Name: "msgTotalDequeues", Type: Integer, Wire: "ulong", Graph: true, Head: "out", Format: Grouped, Counter: true,
				Description: "messages that left, for whatever reason"},
			{Name: "byteTotalEnqueues", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "octets of the messages that came"},
			{Name: "byteTotalDequeues", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "octets of the messages that left"},
			{Name: "acquires", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "times that a message went to a consumer"},
			{Name: "releases", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "times that a message came back from one"},
			{Name: "discardsTtl", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages whose time to live was over"},
			{Name: "discardsRing", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages that went for newer ones; limitPolicy ring"},
			{Name: "discardsOverflow", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages that found the queue full: rejected or, when they came settled, dropped"},
			{Name: "discardsPurge", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages that were purged"},
			{Name: "deadLettered", Type: Integer, Wire: "ulong", Graph: true, Head: "dead", Format: Grouped, Counter: true,
				Description: "messages that were rejected, or delivered too often; they went to the deadLetterAddress if there is one"},
			{Name: "undeliverable", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages that were lost, since the deadLetterAddress or expiryAddress they were to go to was full or no queue; the log says which"},
			{Name: "duplicates", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "messages that came again within the duplicateWindow"},
		}),
		Arguments: map[string][]Attribute{
			"DELETE": {
				{Name: "ifEmpty", Type: Boolean, Description: "only if there is no message in it"},
				{Name: "ifUnused", Type: Boolean, Description: "only if nobody receives from it"},
				{Name: "drain", Type: Boolean, Description: "when it is empty: until then its messages go to receivers, and what is sent to its address goes elsewhere or waits; for waypoints"},
			},
			"PURGE": {
				{Name: "count", Type: Integer, Description: "messages to purge, the oldest first; all when absent"},
			},
			"MOVE": {
				{Name: "to", Type: String, Required: true, Description: "name of the queue that they go to, of the same broker"},
				{Name: "count", Type: Integer, Description: "messages to move, the oldest first; all when absent"},
			},
			"BROWSE": {
				{Name: "from", Type: Integer, Description: "position to begin at; the oldest message when absent"},
				{Name: "count", Type: Integer, Description: "messages to show, 1 to 1000; 10 when absent"},
			},
			"RESUME-FLOW": nil,
			"PROMOTE":     promoteArguments,
		},
	},
}

// templateTypes describes queue templates.
var templateTypes = []EntityType{
	{
		Name:        "queueTemplate",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByConfig,
		New:         true,
		Section:     true,
		Operations:  []string{"CREATE", "DELETE"},
		Description: "what queues are like that are made when somebody first asks for them",
		Attributes: slices.Concat([]Attribute{
			{Name: "prefix", Type: String, Required: true, Create: true,
				Description: "the names that begin so"},
			{Name: "broker", Type: String, Create: true,
				Description: "broker that they belong to; needed only where there are several"},
			{Name: "linkRoute", Type: Boolean, Default: true, Create: true,
				Description: "clients of every router reach these queues by their names, without further sections. no: they are reached only through a linkRoute or a listener of role broker"},
			{Name: "lifetimePolicy", Type: Enum, Enum: lifetimes, Default: "manual", Create: true,
				Description: "when such a queue deletes itself; manual: never"},
			{Name: "maxQueues", Type: Integer, Default: int64(50_000), Create: true,
				Description: "maximum number of queues that this template has created; 0: no limit"},
		}, withoutColumns(queueSettings)),
	},
}

// limitPolicies begins with the outcomes of queue.Refusal.
var limitPolicies = []string{"reject", "release", "modify", "ring"}

// lifetimes are the lifetime policies of AMQP 1.0 part 3 §3.5.10 to §3.5.13, and none.
var lifetimes = []string{"manual", "delete-on-close", "delete-on-no-links", "delete-on-no-messages", "delete-on-no-links-or-messages"}

// queueSettings are what a queue and a template say of queues. Of a limit or threshold that is not given there is a
// default, which 0 is not.
var queueSettings = []Attribute{
	{Name: "durable", Type: Boolean, Wire: "boolean", Create: true,
		Description: "durable messages in it outlive the router's process; when absent it is yes if the broker has a dataDir"},
	{Name: "maxCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "messages it takes; 0 or absent: any number"},
	{Name: "maxSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "octets of messages it takes, also as 512M or 4G; 0: any number; the broker's defaultQueueLimit when absent"},
	{Name: "limitPolicy", Type: Enum, Enum: limitPolicies, Wire: "string", Default: "reject", Create: true, Update: true,
		Description: "overflow behaviour. reject: reject new messages with the reason; release, modify: return that outcome, which makes many clients retry; ring: drop the oldest message. At maxCount, a message sent within the link's credit is not refused: it waits for space"},
	{Name: "flowMode", Type: Enum, Enum: []string{"credit", "completion"}, Wire: "string", Default: "credit", Create: true, Update: true,
		Description: "how senders are stopped; credit: it is taken back, and only those whose link is for any address wait for their outcomes; completion: all wait for their outcomes, for clients that do not bear to lose credit"},
	{Name: "flowStopCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "messages above which senders are stopped; 0: never; when absent the broker's defaultFlowStopThreshold of maxCount"},
	{Name: "flowResumeCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "messages below which they go on; 0: as flowStopCount; when absent the broker's defaultFlowResumeThreshold of maxCount"},
	{Name: "flowStopSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "octets above which senders are stopped; 0: never; when absent the broker's defaultFlowStopThreshold of maxSize"},
	{Name: "flowResumeSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "octets below which they go on; 0: as flowStopSize; when absent the broker's defaultFlowResumeThreshold of maxSize"},
	{Name: "priorities", Type: Integer, Wire: "int", Default: int64(1), Create: true,
		Description: "levels of priority, 1 to 10; 1: messages leave in the order in which they came"},
	{Name: "maxDeliveryAttempts", Type: Integer, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "failed deliveries after which a message goes to the deadLetterAddress; 0: any number. A delivery fails when it is modified with delivery-failed, rolled back, or unsettled when its link is lost or closed with an error; an orderly close does not count"},
	{Name: "deadLetterAddress", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "queue of the same broker that rejected messages go to, where they no longer expire; without it they are dropped"},
	{Name: "expiryAddress", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "queue of the same broker that expired messages go to, where they no longer expire; without it they are dropped"},
	{Name: "generateQueueEvents", Type: Integer, Wire: "int", Default: int64(0), Create: true, Update: true,
		Description: "what copies at other sites are told; 0: nothing; 1: messages that come, and they keep them; 2: what becomes of them too, so that the copy is what the queue is"},
	{Name: "duplicateWindow", Type: Integer, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "number of message ids it remembers: one that comes again is accepted and dropped; 0: none. The application property x-opt-qd-duplicate-id stands for message-id"},
}

// withoutColumns returns the attributes for a type that has no rows of the router's core.
func withoutColumns(attributes []Attribute) []Attribute {
	attributes = slices.Clone(attributes)
	for i := range attributes {
		attributes[i].Wire, attributes[i].Nullable = "", false
	}
	return attributes
}
