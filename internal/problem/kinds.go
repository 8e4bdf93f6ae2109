package problem

// A Kind names a class of problems. Alert rules and scripts match these names, so a released name
// must not change.
type Kind string

// A Description is what all problems of a kind have in common.
type Description struct {
	Kind    Kind
	Meaning string // describes the kind in the reference manual
	Report  string // the option of qdstat that shows more; "" = none
	Remedy  string
	Common  bool // several routers may list the same subject, and tools show it once
	Doctor  Rating

	Threshold uint64 // an incident is listed once it has occurred this often
}

// A Rating says by how many levels qdstat --doctor raises a problem's severity. Scripts rely on the
// exit status of --doctor, so it is stricter than an alert.
type Rating uint8

// The ratings.
const (
	AsListed Rating = iota
	Strict
	AlwaysFails
)

// Apply returns a listed severity as qdstat --doctor rates it.
func (r Rating) Apply(s Severity) Severity { return min(s+Severity(r), Critical) }

// The router and its configuration.
const (
	DuplicateRouter   Kind = "duplicate-router"
	Stalled           Kind = "stalled"
	ReloadFailed      Kind = "reload-failed"
	RestartNeeded     Kind = "restart-needed"
	Configuration     Kind = "configuration"
	ConnectionLimit   Kind = "connection-limit"
	HandshakeLimit    Kind = "handshake-limit"
	CredentialsFile   Kind = "credentials-file"
	CertificateExpiry Kind = "certificate-expiry"
	TokenKeys         Kind = "token-keys"
	ListenerDown      Kind = "listener-down"
	StateFile         Kind = "state-file"
	LogOutput         Kind = "log-output"
	SpanExport        Kind = "span-export"

	SharedConfiguration Kind = "shared-configuration"
)

// Clusters and the network.
const (
	NoLeader          Kind = "no-leader"
	RouterLost        Kind = "router-lost"
	RouterFlaps       Kind = "router-flaps"
	WrongListener     Kind = "wrong-listener"
	ConnectorDown     Kind = "connector-down"
	NoUplink          Kind = "no-uplink"
	UplinkRefused     Kind = "uplink-refused"
	LeaderUnreachable Kind = "leader-unreachable"
	MemberDown        Kind = "member-down"
	SlowDisk          Kind = "slow-disk"
	ClockSkew         Kind = "clock-skew"
	Elections         Kind = "elections"
	Saturated         Kind = "saturated"
)

// Embedded brokers.
const (
	StoreFailed    Kind = "store-failed"
	StoreDeleted   Kind = "store-deleted"
	DiskFull       Kind = "disk-full"
	StoreDamaged   Kind = "store-damaged"
	BrokerMemory   Kind = "broker-memory"
	Quota          Kind = "quota"
	BridgeDown     Kind = "bridge-down"
	ReplicaStale   Kind = "replica-stale"
	PromotionWaits Kind = "promotion-waits"
	NotReplicated  Kind = "not-replicated"
	NewStore       Kind = "new-store"
)

// The queue directory and external brokers.
const (
	BrokerOffline   Kind = "broker-offline"
	NameConflict    Kind = "name-conflict"
	AutoLinkDown    Kind = "autolink-down"
	AutoLinkRefused Kind = "autolink-refused"
	AutoLinkShared  Kind = "autolink-shared"
)

// Queues and topics.
const (
	DeadLettersWait   Kind = "dead-letters-wait"
	ForwardWaits      Kind = "forward-wait"
	ForwardRejected   Kind = "forward-rejected"
	QueueFull         Kind = "queue-full"
	MessagesRefused   Kind = "messages-refused"
	MessagesLost      Kind = "messages-lost"
	MessagesRejected  Kind = "messages-rejected"
	MessagesExpired   Kind = "messages-expired"
	MessagesDisplaced Kind = "messages-displaced"
	Duplicates        Kind = "duplicates"
	ReleaseLoop       Kind = "release-loop"
	MessageFails      Kind = "message-fails"
	OpenTransaction   Kind = "open-transaction"
	ConsumerIdle      Kind = "consumer-idle"
	ConsumerBlocks    Kind = "consumer-blocks"
	AckTimeout        Kind = "ack-timeout"
	Unmatched         Kind = "unmatched"
	NotAWildcard      Kind = "not-a-wildcard"
	Bypassed          Kind = "subscription-bypassed"
	MissingTarget     Kind = "missing-target"
	NoConsumer        Kind = "no-consumer"
	Delayed           Kind = "messages-delayed"
	Overtaken         Kind = "messages-overtaken"
)

// Clients and their addresses.
const (
	MessageMemory     Kind = "message-memory"
	MessagesDropped   Kind = "messages-dropped"
	Irregular         Kind = "irregular-delivery"
	MulticastGap      Kind = "multicast-gap"
	RateLimit         Kind = "rate-limit"
	SessionLimit      Kind = "session-limit"
	ConnectionRefused Kind = "connection-refused"
	LinkRefused       Kind = "link-refused"
	SenderStuck       Kind = "sender-stuck"
	ConsumerStuck     Kind = "consumer-stuck"
	ConsumerSlow      Kind = "consumer-slow"
	ConsumerRejects   Kind = "consumer-rejects"
	ShardsOmitted     Kind = "shards-omitted"
	Unavailable       Kind = "address-unavailable"
	NoReceiver        Kind = "no-receiver"
	Unroutable        Kind = "unroutable"
	ExchangeUnmatched Kind = "exchange-unmatched"
	StaleReplyAddress Kind = "stale-reply-address"
	ConnectionFailed  Kind = "connection-failed"
	HandshakeFailed   Kind = "handshake-failed"
)

// Kinds describes every kind, from cause to symptom.
var Kinds = []Description{
	{Kind: DuplicateRouter, Meaning: "Two routers have one id", Report: "--failures", Common: true,
		Remedy: "give each router its own id"},
	{Kind: Stalled, Meaning: "The management agent or a broker makes no progress", Report: "--log",
		Remedy: "check the disk, and restart the router if this lasts"},
	{Kind: ReloadFailed, Meaning: "The configuration file was refused, or a section is not applied", Report: "--log", Doctor: Strict,
		Remedy: "correct the file, and reload it"},
	{Kind: SharedConfiguration, Meaning: "A router has refused the shared file or has none, or a source is silent or outdated", Report: "--rollout", Common: true, Doctor: Strict,
		Remedy: "start a source of the shared file, or repair the network to it"},
	{Kind: RestartNeeded, Meaning: "A changed setting takes effect at the next start",
		Remedy: "restart the router"},
	{Kind: Configuration, Meaning: "A setting is probably a mistake, or has no effect",
		Remedy: "correct the setting, and reload the configuration"},
	{Kind: ConnectionLimit, Meaning: "Connections are refused at `maxConnections`, or for lack of file descriptors", Report: "-c",
		Remedy: "find the client that leaks connections, or raise the limit"},
	{Kind: HandshakeLimit, Meaning: "New connections wait, because the router has its maximum of handshakes in progress", Report: "--failures",
		Remedy: "this ends by itself after many clients have reconnected; if it lasts, block the hosts that connect and do not log in"},
	{Kind: CredentialsFile, Meaning: "A users file, certificate, key or revocation list is unusable, or the list is outdated",
		Remedy: "correct the file; new connections use it immediately"},
	{Kind: CertificateExpiry, Meaning: "A certificate or CA is not valid, or expires within 30 days", Doctor: Strict,
		Remedy: "replace the file; new connections use it immediately"},
	{Kind: TokenKeys, Meaning: "A `tokenIssuer` cannot load its keys",
		Remedy: "check the provider, and the settings of the tokenIssuer"},
	{Kind: ListenerDown, Meaning: "A listener cannot listen, or refuses everybody", Report: "--failures",
		Remedy: "free the port, or correct the listener"},
	{Kind: StateFile, Meaning: "The state file cannot be written",
		Remedy: "set stateDir in its router section to a writable directory"},
	{Kind: LogOutput, Meaning: "A log file cannot be written",
		Remedy: "repair the file or its disk, and reload the configuration"},
	{Kind: SpanExport, Meaning: "Spans do not reach the collector",
		Remedy: "check the collector, and the endpoint of the tracing section"},

	{Kind: NoLeader, Meaning: "A cluster has no leader", Report: "--cluster", Common: true,
		Remedy: "start or reconnect a majority of the members, or all members of a new cluster"},
	{Kind: RouterLost, Meaning: "An interior or edge router has disappeared", Report: "--events", Common: true, Doctor: Strict,
		Remedy: "start that router, or repair the network to it"},
	{Kind: RouterFlaps, Meaning: "A connection between two routers has been cut five times", Report: "--failures", Common: true, Threshold: 5,
		Remedy: "check whether a router keeps crashing, or a firewall, proxy or load balancer cuts the connection"},
	{Kind: WrongListener, Meaning: "A router's connector leads to a listener of another role", Report: "--failures", Doctor: Strict,
		Remedy: "point the connector at a listener of the same role"},
	{Kind: ConnectorDown, Meaning: "A connector has no connection", Report: "--failures", Doctor: Strict,
		Remedy: "start the peer, or correct the connector's host, port, sslProfile or login"},
	{Kind: NoUplink, Meaning: "An edge router has no connector of role `edge`",
		Remedy: "unless it is meant to run alone, give it a connector of role edge, to an interior router's listener of role edge"},
	{Kind: UplinkRefused, Meaning: "An interior router refuses an edge router's links or requests", Report: "--failures",
		Remedy: "correct the interior router's policy for this edge router"},
	{Kind: LeaderUnreachable, Meaning: "A member's router has no route to that of its leader", Report: "--cluster",
		Remedy: "connect the members' routers with inter-router listeners and connectors, or set routerPort in their brokerCluster sections"},
	{Kind: MemberDown, Meaning: "A cluster member is out of service or impaired", Report: "--cluster", Common: true, Doctor: Strict,
		Remedy: "start or repair that member"},
	{Kind: SlowDisk, Meaning: "A member's disk is much slower than the others'", Report: "--cluster",
		Remedy: "check the disk, which sets the pace while another member is down"},
	{Kind: ClockSkew, Meaning: "A member's clock differs from the others'", Report: "--cluster",
		Remedy: "synchronize the clocks"},
	{Kind: Elections, Meaning: "A running leader keeps losing the leadership", Report: "--cluster",
		Remedy: "check the members' load and network"},
	{Kind: Saturated, Meaning: "A connection between routers is the limit", Report: "--neighbours",
		Remedy: "add bandwidth, or give bulk traffic a lower priority or a rate limit"},

	{Kind: StoreFailed, Meaning: "A broker's store has failed or is damaged", Report: "--log",
		Remedy: "fix the disk, then restart the router"},
	{Kind: StoreDeleted, Meaning: "The files of a running broker have been deleted or moved", Report: "--log",
		Remedy: "put them back, or take a backup with qdcluster --backup now: a restart loses the stored messages"},
	{Kind: DiskFull, Meaning: "A broker's disk is full", Report: "--queues",
		Remedy: "consume messages or free disk space; never delete files in dataDir"},
	{Kind: StoreDamaged, Meaning: "A store has damaged records or journals, or cannot be compacted", Report: "--log",
		Remedy: "check the disk, and take a backup"},
	{Kind: BrokerMemory, Meaning: "A broker uses 90% of `maxMemory`", Report: "--queues", Doctor: Strict,
		Remedy: "consume messages, or raise maxMemory"},
	{Kind: Quota, Meaning: "A user or tenant has used 75% of a quota, or a request was refused at a limit", Report: "--queues",
		Remedy: "consume messages, delete queues or raise the quota"},
	{Kind: BridgeDown, Meaning: "A replication bridge is not running", Report: "--replication", Doctor: Strict,
		Remedy: "restore the other site or the path to it, or remove the cause that the bridge names"},
	{Kind: ReplicaStale, Meaning: "A replica no longer follows its queue", Report: "--replication", Doctor: Strict,
		Remedy: "set generateQueueEvents to 2 at the other site and check the bridge, or delete the replica"},
	{Kind: PromotionWaits, Meaning: "A promotion waits for the other site", Report: "--replication", Doctor: Strict,
		Remedy: "restore the other site, or force the promotion"},
	{Kind: NotReplicated, Meaning: "No other site fetches the events of a `replicationSource`", Report: "--replication", Doctor: Strict,
		Remedy: "start the other site and its bridge, or delete the replicationSource"},
	{Kind: NewStore, Meaning: "A `dataDir` had no store at the start",
		Remedy: "if it should hold queues, check dataDir and that its volume is mounted"},

	{Kind: BrokerOffline, Meaning: "Clients wait for an embedded broker that cannot be reached", Report: "-n", Common: true,
		Remedy: "start its router, or repair the network to it"},
	{Kind: NameConflict, Meaning: "A name has different meanings at two brokers", Common: true,
		Remedy: "delete or rename one of the two, also in its configuration file"},
	{Kind: AutoLinkDown, Meaning: "The broker of an autolink is not connected", Report: "--autolinks", Doctor: AlwaysFails,
		Remedy: "start the broker, or correct the autolink's connection or containerId"},
	{Kind: AutoLinkRefused, Meaning: "An external broker refuses an autolink", Report: "--autolinks",
		Remedy: "create the queue at the broker, or correct the autolink"},
	{Kind: AutoLinkShared, Meaning: "The clients of an autolink share one link, and can lose messages", Report: "--autolinks",
		Remedy: "remove that cause, or use a link route"},

	{Kind: DeadLettersWait, Meaning: "Dead letters wait, because their destination cannot take them", Report: "--why", Doctor: Strict,
		Remedy: "create their destination on the same broker, give it space or a subscription, or change deadLetterAddress or expiryAddress"},
	{Kind: ForwardWaits, Meaning: "Messages wait for the target of a `forwardTo`", Report: "--why", Doctor: Strict,
		Remedy: "create the target, make space in it, or restore the path to it"},
	{Kind: ForwardRejected, Meaning: "The target of a `forwardTo` rejects messages", Report: "--why", Doctor: Strict,
		Remedy: "set a deadLetterAddress, purge those messages, or correct the cause and wait for the next attempt"},
	{Kind: QueueFull, Meaning: "A queue or subscription pauses its senders, or is at its limit", Report: "--why", Doctor: Strict,
		Remedy: "add consumers, or raise the limit"},
	{Kind: MessagesRefused, Meaning: "A queue or topic refuses messages", Report: "--why",
		Remedy: "correct the sender, or raise the limit"},
	{Kind: MessagesLost, Meaning: "A broker has lost or deleted messages that nobody has consumed", Report: "--why",
		Remedy: "remove the cause, and check whether the application was affected"},
	{Kind: MessagesRejected, Meaning: "Nearly all messages of a queue are rejected, or fail too often", Report: "--why", Doctor: Strict,
		Remedy: "the consumer's log should have the cause"},
	{Kind: MessagesExpired, Meaning: "Nearly all messages of a queue expire", Report: "--why", Doctor: Strict,
		Remedy: "unless that is intended, consume sooner, or raise the time to live"},
	{Kind: MessagesDisplaced, Meaning: "A ring queue drops nearly all its messages", Report: "--why", Doctor: Strict,
		Remedy: "add consumers, or raise the limit"},
	{Kind: Duplicates, Meaning: "Nearly all messages of a queue are discarded as duplicates", Report: "--why", Doctor: Strict,
		Remedy: "give each message its own message-id"},
	{Kind: ReleaseLoop, Meaning: "Consumers release messages in a loop, and accept none", Report: "--why", Doctor: Strict,
		Remedy: "fix the consumer, or set maxDeliveryAttempts"},
	{Kind: MessageFails, Meaning: "One message returns from its consumers again and again", Report: "--why",
		Remedy: "inspect it with qdmanage browse; fix the consumer, or set maxDeliveryAttempts"},
	{Kind: OpenTransaction, Meaning: "A sender does not commit its transaction", Report: "--why",
		Remedy: "make that client commit, or close its connection to roll the transaction back"},
	{Kind: ConsumerBlocks, Meaning: "The active consumer, or the owner of a message group, makes no progress", Report: "--why",
		Remedy: "repair or restart that client, or set an ackTimeout"},
	{Kind: ConsumerIdle, Meaning: "A consumer of a queue or subscription does not take or settle its messages", Report: "--why",
		Remedy: "unless it is only slow, repair or restart that client"},
	{Kind: AckTimeout, Meaning: "A consumer was detached at its queue's `ackTimeout`", Report: "--why",
		Remedy: "repair that client, or raise the ackTimeout"},
	{Kind: Unmatched, Meaning: "No selector or subscription matches the messages", Report: "--why",
		Remedy: "check the subscriptions and selectors; a string needs single quotes"},
	{Kind: NotAWildcard, Meaning: "A subscriber's address looks like a wildcard, and is none", Report: "--why",
		Remedy: "unsubscribe, and subscribe again with * or # under a topicTemplate"},
	{Kind: Bypassed, Meaning: "A topic's messages go to a broker that lacks one of its subscriptions", Report: "--why",
		Remedy: "declare it at that broker too, or delete it here"},
	{Kind: MissingTarget, Meaning: "A `deadLetterAddress`, `expiryAddress` or `forwardTo` does not exist", Report: "--why",
		Remedy: "create that queue, or correct the setting"},
	{Kind: NoConsumer, Meaning: "A queue without a consumer has an old backlog that grows", Report: "--why",
		Remedy: "start its consumer, or delete the queue"},
	{Kind: Overtaken, Meaning: "Messages have waited for a minute behind those of a higher priority", Report: "--why",
		Remedy: "unless that is intended, add consumers, or give each priority its own queue"},
	{Kind: Delayed, Meaning: "All messages of a queue are delayed by over a day", Report: "--why",
		Remedy: "unless that is intended, correct the sender's delivery time or delay, which are in milliseconds"},

	{Kind: MessageMemory, Meaning: "Buffered messages use up `messageMemory`", Report: "--clients", Doctor: Strict,
		Remedy: "find the slow consumer, or raise messageMemory"},
	{Kind: MessagesDropped, Meaning: "The router has dropped messages whose sender it could not tell", Report: "--failures",
		Remedy: "remove the cause, and send unsettled messages where none may be lost"},
	{Kind: Irregular, Meaning: "Messages may have been repeated, reordered or missed by a subscriber", Report: "--log", Doctor: Strict,
		Remedy: "check whether the application was affected"},
	{Kind: MulticastGap, Meaning: "An edge router with consumers of a multicast address has lost its uplink", Report: "--events", Doctor: Strict,
		Remedy: "if every consumer must get every message, use a topic"},
	{Kind: RateLimit, Meaning: "A user is slowed by a rate limit", Report: "--vhostgroups",
		Remedy: "raise the limit of the user's group if it is too low"},
	{Kind: SessionLimit, Meaning: "A client has all the sessions that `maxSessions` allows", Report: "-c",
		Remedy: "if it needs another, make it end those that it no longer uses, or raise the limit"},
	{Kind: ConnectionRefused, Meaning: "The router has refused a connection, usually by policy", Report: "--failures", Doctor: Strict,
		Remedy: "correct the client or the policy"},
	{Kind: LinkRefused, Meaning: "A sender or receiver was refused", Report: "--failures", Doctor: Strict,
		Remedy: "correct the client's address, or the policy"},
	{Kind: SenderStuck, Meaning: "A sender has stopped in the middle of a message, and its consumer or other messages wait for the rest", Report: "--why",
		Remedy: "repair that sender, or the network to it"},
	{Kind: ConsumerStuck, Meaning: "An external broker, or a consumer outside the embedded brokers, does not take or settle its messages", Report: "--why", Doctor: Strict,
		Remedy: "unless it is only slow, repair or restart that client"},
	{Kind: ConsumerSlow, Meaning: "The router drops or settles messages for a consumer that does not keep up", Report: "--clients",
		Remedy: "make the consumer faster, or use a queue or topic"},
	{Kind: ConsumerRejects, Meaning: "A consumer of an ordinary address rejects nearly all messages", Report: "--why", Doctor: Strict,
		Remedy: "the consumer's log should have the cause"},
	{Kind: ShardsOmitted, Meaning: "A transacted consumer cannot reach all shards of an external queue", Report: "--why", Doctor: Strict,
		Remedy: "give each shard a consumer at a router whose $coordinator route leads to that broker, or consume without transactions"},
	{Kind: Unavailable, Meaning: "Clients wait for the broker or router of their address", Report: "--why", Common: true,
		Remedy: "repair that broker or router, or the path to it"},
	{Kind: NoReceiver, Meaning: "Messages are sent to an address without a queue or receiver", Report: "--why", Common: true, Doctor: Strict,
		Remedy: "start the receiver, create a queue, or correct the address"},
	{Kind: Unroutable, Meaning: "The router rejects a sender's messages, or those of an anonymous sender have no destination", Report: "--why", Doctor: Strict,
		Remedy: "correct the address or the policy, start the receiver, or create a queue"},
	{Kind: ExchangeUnmatched, Meaning: "An exchange drops messages, and none of its bindings has ever matched", Report: "--why",
		Remedy: "compare the subjects with each bindingKey: matchMethod amqp has keys like a.*.c, and mqtt like a/+/c"},
	{Kind: StaleReplyAddress, Meaning: "Replies keep going to one temporary address that has no receiver", Report: "--why", Threshold: 10,
		Remedy: "unless the requester has just left, make it put its new address in reply-to after each reconnect"},
	{Kind: ConnectionFailed, Meaning: "A connection has ended with an error, or its token has expired", Report: "--failures", Doctor: Strict,
		Remedy: "if it recurs, see the client's log"},
	{Kind: HandshakeFailed, Meaning: "A peer has used a wrong protocol, certificate or password", Report: "--failures", Doctor: Strict,
		Remedy: "if the client is yours, correct its settings"},
}

var ranks = func() map[Kind]int {
	all := map[Kind]int{}
	for i, d := range Kinds {
		all[d.Kind] = i + 1
	}
	return all
}()

// Rank returns the kind's position in Kinds, from 1, or 0 for the kind of a later release.
func (k Kind) Rank() int { return ranks[k] }

// Describe returns the kind's entry in Kinds, which is empty for the kind of a later release.
func (k Kind) Describe() Description {
	if k.Rank() == 0 {
		return Description{Kind: k}
	}
	return Kinds[k.Rank()-1]
}
