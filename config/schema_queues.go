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
		Operations:  []string{"CREATE", "UPDATE", "DELETE", "PURGE", "MOVE", "REPLAY", "BROWSE", "RESUME-FLOW", "PROMOTE", "GET-ROUTERS"},
		Description: "a message queue. Messages sent to the address with the queue's name are stored until a consumer receives them. CREATE refuses a name that is a topic at another broker, that would be durable at one and in memory at the other, or that another broker's topicTemplate with subscriptions covers, unless it has the argument force=true. UPDATE refuses settings that would drop messages, unless it has the argument ifEmpty=no",
		Attributes: slices.Concat([]Attribute{
			{Name: "broker", Type: String, Wire: "string", Create: true, Head: "broker",
				Description: "name of the broker that hosts the queue. Required if the router has several brokers"},
			{Name: "waypoint", Type: Boolean, Wire: "boolean", Default: true, Create: true, Update: true,
				Description: "whether clients of every router can reach the queue by name. If false, it is reachable only through an autoLink, a linkRoute or a listener with role broker"},
		}, queueSettings, forwardAttributes, []Attribute{
			{Name: "lifetimePolicy", Type: Enum, Enum: lifetimePolicies, Wire: "string", Default: "manual",
				Description: "when the queue is deleted automatically. manual: never. Only template queues and dynamic queues have other policies"},
			{Name: "topic", Type: String, Wire: "string", Nullable: true,
				Description: "name of the topic if the queue is a subscription, and otherwise null"},
			{Name: "site", Type: String, Wire: "string", Head: "site",
				Description: "role in replication between sites. live: serves clients; copy: a replica of another site's queue, until PROMOTE; incomplete: a replica that has not yet received all messages; former: demoted after another site's replica was promoted, and refuses clients; log: the event log of a replicationSource"},
			{Name: "replicaState", Type: String, Wire: "string", Nullable: true,
				Description: "state of a replica. following: in sync; syncing: its contents are still arriving; promoting: waiting for the other site's handover; interrupted: its bridge is not running; stale: the source queue is no longer replicated to it; orphaned: the source queue was deleted"},
			{Name: "replicationBridge", Type: String, Wire: "string", Nullable: true,
				Description: "name of the bridge that feeds this replica, or fed it before it was promoted"},
			{Name: "msgDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "msgs", Format: Grouped,
				Description: "queue depth: the number of messages in the queue, including those in flight to consumers"},
			{Name: "byteDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "bytes", Format: Octets,
				Description: "total size of the messages in the queue, in bytes"},
			{Name: "unsettled", Type: Integer, Wire: "ulong", Graph: true, Head: "unsett", Format: Grouped,
				Description: "number of messages delivered to consumers and not yet settled"},
			{Name: "scheduledCount", Type: Integer, Wire: "ulong", Graph: true,
				Description: "number of messages that wait for their delivery time or their redelivery delay. msgDepth includes them"},
			{Name: "groupCount", Type: Integer, Wire: "ulong", Graph: true,
				Description: "number of message groups that are assigned to a consumer"},
			{Name: "activeConsumer", Type: Map, Wire: "map", Nullable: true,
				Description: "consumer that receives the messages, with singleActiveConsumer. The keys are router, connectionId, container, link and user, as far as they are known, or waypoint. Null if there is none. A tenant gets an empty map for a consumer outside its address space"},
			{Name: "selectiveConsumers", Type: List, Wire: "list<map>", Nullable: true,
				Description: "up to 1,000 consumers that have a selector or hold message groups, or null. Each is a map as for activeConsumer, with groupCount and the first 256 bytes of its selector"},
			{Name: "consumerCount", Type: Integer, Wire: "uint", Graph: true, Head: "cons", Format: Grouped,
				Description: "number of client links that receive from the queue. Clients that use its waypoint are not counted"},
			{Name: "producerCount", Type: Integer, Wire: "uint", Graph: true, Head: "prod", Format: Grouped,
				Description: "number of client links that send to the queue. Clients that use its waypoint are not counted"},
			{Name: "oldestAgeSeconds", Type: Integer, Wire: "ulong", Graph: true, Head: "oldest", Format: Duration,
				Description: "age of the oldest message, in seconds. 0 if the queue is empty"},
			{Name: "flowStopped", Type: Boolean, Wire: "boolean", Head: "stopped",
				Description: "whether flow control has paused the queue's senders"},
			{Name: "flowStoppedCount", Type: Integer, Wire: "ulong", Graph: true, Head: "stops", Format: Grouped, Counter: true,
				Description: "number of times that flow control has paused senders"},
			{Name: "flowStoppedSeconds", Type: Integer, Wire: "ulong", Graph: true,
				Description: "duration of the current pause of senders, in seconds. 0 if they are not paused"},
			{Name: "msgTotalEnqueues", Type: Integer, Wire: "ulong", Graph: true, Head: "in", Format: Grouped, Counter: true,
				Description: "total number of messages enqueued"},
			{Name: "msgTotalDequeues", Type: Integer, Wire: "ulong", Graph: true, Head: "out", Format: Grouped, Counter: true,
				Description: "total number of messages dequeued, for any reason"},
			{Name: "byteTotalEnqueues", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "total size of the messages enqueued, in bytes"},
			{Name: "byteTotalDequeues", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "total size of the messages dequeued, in bytes"},
			{Name: "acquires", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of deliveries to consumers, including redeliveries"},
			{Name: "releases", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of deliveries that consumers returned to the queue"},
			{Name: "discardsTtl", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages whose time to live (TTL) expired"},
			{Name: "discardsRing", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages dropped to make space for newer ones, with limitPolicy ring"},
			{Name: "discardsReplaced", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages replaced by a newer one with the same value, with lastValueKey"},
			{Name: "discardsOverflow", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages refused because the queue was full. Presettled messages are dropped"},
			{Name: "discardsPurge", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages purged"},
			{Name: "deadLettered", Type: Integer, Wire: "ulong", Graph: true, Head: "dead", Format: Grouped, Counter: true,
				Description: "number of messages that were rejected or reached maxDeliveryAttempts. They were moved to the dead-letter queue, or dropped if there is none"},
			{Name: "undeliverable", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of messages lost because their deadLetterAddress or expiryAddress could not take them, and they could not wait. The log gives details"},
			{Name: "deadLettersWaiting", Type: Integer, Wire: "ulong", Graph: true,
				Description: "number of messages that stay in the queue until their deadLetterAddress or expiryAddress can take them. Further expired messages may wait behind them"},
			{Name: "deadLetterWait", Type: String, Wire: "string", Nullable: true,
				Description: "why those messages wait"},
			{Name: "annotationsDropped", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of times that a message was returned or dead-lettered without the annotations of a consumer's modified outcome, or without those of a dead letter, because of a limit. The log gives details"},
			{Name: "chargedTo", Type: String, Wire: "string", Nullable: true,
				Description: "user whose quotas the queue counts against. Not set for a queue that the operator has declared or updated"},
			{Name: "duplicates", Type: Integer, Wire: "ulong", Graph: true, Counter: true,
				Description: "number of duplicate messages detected within duplicateWindow"},
		}, diagnosisAttributes),
		Arguments: map[string][]Attribute{
			"DELETE": {
				consentArgument("delete the queue with its messages"),
				{Name: "ifUnused", Type: Boolean, Description: "delete the queue only if it has no consumers"},
				{Name: "drain", Type: Boolean, Description: "delete the queue once it is empty. Until then consumers continue to receive, and new messages for its address are routed elsewhere or wait. Waypoint queues only"},
			},
			"PURGE": append([]Attribute{
				{Name: "count", Type: Integer, Description: "number of messages to purge, oldest first. Defaults to all"},
			}, selectionArguments...),
			"MOVE": append([]Attribute{
				{Name: "to", Type: String, Required: true, Description: "name of the destination queue, on the same broker"},
				{Name: "count", Type: Integer, Description: "number of messages to move, oldest first. Defaults to all"},
				consentArgument("let a ring or last-value queue drop messages to take the moved ones"),
			}, selectionArguments...),
			"REPLAY": append([]Attribute{
				{Name: "origin", Type: String, Description: "replay only the dead letters from the queue with this name. Defaults to all queues"},
				{Name: "count", Type: Integer, Description: "number of dead letters to replay, oldest first. Defaults to all"},
				consentArgument("let a ring or last-value queue drop messages to take the dead letters"),
			}, selectionArguments...),
			"BROWSE": append([]Attribute{
				{Name: "count", Type: Integer, Description: "number of messages to return, 1 to 1000. Defaults to 10"},
			}, selectionArguments...),
			"RESUME-FLOW": nil,
			"PROMOTE":     promoteArguments,
			"GET-ROUTERS": nil,
		},
	},
}

// consentArgument returns the argument by which a request consents to a loss of messages.
func consentArgument(effect string) Attribute {
	return Attribute{Name: "ifEmpty", Type: Boolean, Description: "with no, " + effect + ". By default, a request that would drop messages is refused"}
}

// diagnosisAttributes are those of a queue, topic or subscription that qdstat --why shows.
var diagnosisAttributes = []Attribute{
	{Name: "problems", Type: List, Wire: "list<map>", Nullable: true,
		Description: "why messages wait or are lost, or null. Each item is a map with kind, severity (which may be normal), code (as in qdstat --why), text and remedy. One that names a client adds router, connectionId and user. A tenant does not see clients outside its address space"},
	{Name: "account", Type: Map, Wire: "map", Nullable: true,
		Description: "what has become of the messages: since (the start of the broker), offered, and the counts that add up to it, as in qdstat --why. The map drops counts the dropped messages among them, by reason. Counts of 0 are omitted. Null if nothing was offered"},
}

// forwardAttributes are those of a queue or declared subscription that forwards.
var forwardAttributes = []Attribute{
	{Name: "forwardTo", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "address of a queue or topic, anywhere in the network, to which the messages are moved. They wait here while it is full, missing or unreachable. Consumers are refused while it is set"},
	{Name: "forwardWait", Type: String, Wire: "string", Nullable: true,
		Description: "why messages wait for the address in forwardTo. Null if none do"},
	{Name: "forwardRouters", Type: List, Wire: "list<string>", Nullable: true,
		Description: "ids of the routers that have the address in forwardTo, as far as this router knows. It omits a restricted edge router that may not host the name"},
	{Name: "forwardRejected", Type: Integer, Wire: "ulong", Graph: true,
		Description: "number of messages that stay because the address in forwardTo has rejected them, and no deadLetterAddress takes them"},
	{Name: "forwardRejection", Type: String, Wire: "string", Nullable: true,
		Description: "why the latest of those messages was rejected"},
}

// selectionArguments narrow an operation to some of a queue's messages.
var selectionArguments = []Attribute{
	{Name: "selector", Type: String, Description: "JMS selector that the messages must match, such as JMSCorrelationID = 'o-17'"},
	{Name: "from", Type: Integer, Description: "position at which to start. Defaults to the oldest message"},
	{Name: "position", Type: Integer, Description: "position of one message, as BROWSE shows it. Except in BROWSE, it needs fingerprint"},
	{Name: "fingerprint", Type: String, Description: "fingerprint of the message at position, as BROWSE shows it. The operation fails if another message has that position now"},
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
		Description: "settings for queues that are created on demand, when a client first attaches to a matching name. CREATE refuses a prefix that is a topicTemplate at another broker, that would be durable at one and in memory at the other, or that another broker's topicTemplate with subscriptions covers, unless it has the argument force=true",
		Attributes: slices.Concat([]Attribute{
			{Name: "prefix", Type: String, Required: true, Create: true,
				Description: "prefix of the queue names that the template applies to"},
			{Name: "broker", Type: String, Create: true,
				Description: "name of the broker that hosts the queues. Required if the router has several brokers"},
			{Name: "linkRoute", Type: Boolean, Default: true, Create: true,
				Description: "whether to create a link route for the prefix automatically, so that clients of every router can reach the queues by name. If false, they are reachable only through a linkRoute or a listener with role broker"},
			{Name: "lifetimePolicy", Type: Enum, Enum: lifetimePolicies, Default: "manual", Create: true,
				Description: "when the queues are deleted automatically. manual: never"},
			{Name: "maxQueues", Type: Integer, Default: int64(50_000), Create: true,
				Description: "maximum number of queues created from this template. 0 means no limit"},
		}, withoutColumns(queueSettings)),
	},
}

// limitPolicies lists the values of limitPolicy. The first three are in the order of queue.Refusal.
var limitPolicies = []string{"reject", "release", "modify", "ring"}

// releaseRules lists the values of countReleases, in the order of queue.ReleaseRule.
var releaseRules = []string{"auto", "never", "always"}

// lifetimePolicies lists manual and then the lifetime policies of AMQP 1.0 part 3 §3.5.10 to §3.5.13.
var lifetimePolicies = []string{"manual", "delete-on-close", "delete-on-no-links", "delete-on-no-messages", "delete-on-no-links-or-messages"}

// queueSettings are the attributes that queue and queueTemplate share. An unset limit or threshold takes a default, so unset
// differs from 0.
var queueSettings = []Attribute{
	{Name: "durable", Type: Boolean, Wire: "boolean", Create: true,
		Description: "whether the queue is stored on disk. Each message is then stored before it is accepted, and survives a restart or a crash. A queue is durable unless this is false"},
	{Name: "maxCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "maximum number of messages in the queue. If 0 or not set, there is no limit"},
	{Name: "maxSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "maximum total size of the messages in the queue, in bytes or with a suffix (512M, 4G). 0 means no limit. Defaults to the broker's defaultQueueLimit"},
	{Name: "limitPolicy", Type: Enum, Enum: limitPolicies, Wire: "string", Default: "reject", Create: true, Update: true,
		Description: "overflow behaviour. reject: reject new messages with the reason; release, modify: return that outcome, which makes many clients retry; ring: drop the oldest message. At maxCount, a message sent within the link's credit is not refused: it waits for space, unless its sender is anonymous and flowStopCount is 0"},
	{Name: "flowMode", Type: Enum, Enum: []string{"credit", "completion"}, Wire: "string", Default: "credit", Create: true, Update: true,
		Description: "how flow control pauses senders. credit: revoke link credit, and delay outcomes only for anonymous senders; completion: delay outcomes for all senders, which suits clients that cannot handle revoked credit"},
	{Name: "flowStopCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "queue depth above which senders are paused, in messages. 0 means never. Defaults to the broker's defaultFlowStopThreshold percent of maxCount"},
	{Name: "flowResumeCount", Type: Integer, Wire: "long", Create: true, Update: true,
		Description: "queue depth below which senders resume, in messages. 0 means the same as flowStopCount. Defaults to the broker's defaultFlowResumeThreshold percent of maxCount"},
	{Name: "flowStopSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "queue size above which senders are paused, in bytes. 0 means never. Defaults to the broker's defaultFlowStopThreshold percent of maxSize"},
	{Name: "flowResumeSize", Type: Integer, Wire: "long", Create: true, Update: true, Amount: true,
		Description: "queue size below which senders resume, in bytes. 0 means the same as flowStopSize. Defaults to the broker's defaultFlowResumeThreshold percent of maxSize"},
	{Name: "priorities", Type: Integer, Wire: "int", Default: int64(1), Create: true,
		Description: "number of priority levels, 1 to 10. With 1, the queue is first in, first out"},
	{Name: "maxDeliveryAttempts", Type: Integer, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "number of failed deliveries after which a message is moved to the dead-letter queue. 0 means no limit. A delivery fails when it is modified with delivery-failed, rolled back, or unsettled when its link is lost or closed with an error; an orderly close does not count. For releases, see countReleases"},
	{Name: "countReleases", Type: Enum, Enum: releaseRules, Wire: "string", Default: "auto", Create: true, Update: true,
		Description: "effect of a consumer's repeated release of a message. auto: the message gets the redeliveryDelay, and the release counts as a failed delivery only if the message has a dead-letter queue to go to; never: no delay and no failed delivery; always: both, even if the message is then dropped"},
	{Name: "ackTimeout", Type: Integer, Unit: milliseconds, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "time within which a consumer must settle or commit its oldest message, in milliseconds. Waiting in the prefetch does not count. A consumer that exceeds it is detached, and its messages return to the queue. 0 means no limit"},
	{Name: "redeliveryDelay", Type: Integer, Unit: milliseconds, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "time that a message waits after its first failed delivery, in milliseconds. 0 means that it is delivered again at once"},
	{Name: "redeliveryDelayMultiplier", Type: Integer, Fractional: true, Wire: "long", Default: int64(1), Create: true, Update: true,
		Description: "factor by which each further failed delivery increases the redelivery delay. 1 keeps it constant, and 2 doubles it. A value with a fraction, such as 1.5, is rounded to six decimal places and reported as a double"},
	{Name: "maxRedeliveryDelay", Type: Integer, Unit: milliseconds, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "maximum redelivery delay, in milliseconds. 0 means the longest possible, which is 49 days"},
	{Name: "defaultTtl", Type: Integer, Unit: milliseconds, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "time to live (TTL) of new messages whose senders set none, in milliseconds. 0 means that they do not expire"},
	{Name: "maxTtl", Type: Integer, Unit: milliseconds, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "maximum time to live of new messages, including those without one, in milliseconds. 0 means no limit"},
	{Name: "persistAll", Type: Boolean, Wire: "boolean", Default: false, Create: true, Update: true,
		Description: "has no effect: a durable queue stores every message"},
	{Name: "singleActiveConsumer", Type: Boolean, Wire: "boolean", Default: false, Create: true, Update: true,
		Description: "whether only one consumer at a time receives messages. The others are on standby, and one of them takes over when it leaves"},
	{Name: "lastValueKey", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "name of an application property. A message replaces the older one that has the same value for it. Setting it also removes such messages that are already in the queue. Senders are not paused: at a limit, limitPolicy applies to messages that do not fit"},
	{Name: "deadLetterAddress", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "dead-letter queue or topic for rejected and failed messages, on the same broker, or none to drop them. Messages moved there lose their TTL. If not set, they go to the queue NAME.dead, which the first of them creates"},
	{Name: "expiryAddress", Type: String, Wire: "string", Nullable: true, Create: true, Update: true,
		Description: "queue or topic for expired messages, on the same broker. Messages moved there lose their TTL. If not set, expired messages are dropped"},
	{Name: "generateQueueEvents", Type: Integer, Wire: "int", Default: int64(0), Create: true, Update: true,
		Description: "events to replicate to other sites. 0: none; 1: enqueues only, so replicas keep every message; 2: enqueues and dequeues, so replicas mirror the queue"},
	{Name: "duplicateWindow", Type: Integer, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "number of recent message ids to remember for duplicate detection. A duplicate is accepted and discarded. 0 disables detection. The application property x-opt-qd-duplicate-id, if present, is used instead of message-id"},
}

// withoutColumns returns a copy of attributes without wire types, for an entity type that the router core does not report.
func withoutColumns(attributes []Attribute) []Attribute {
	attributes = slices.Clone(attributes)
	for i := range attributes {
		attributes[i].Wire, attributes[i].Nullable = "", false
	}
	return attributes
}
