package config

import "slices"

// topicSettings are the attributes that topic and topicTemplate have besides queueSettings, which apply to each subscription.
var topicSettings = []Attribute{
	{Name: "slowSubscriberPolicy", Type: Enum, Enum: []string{"block", "drop"}, Wire: "string", Default: "block", Create: true, Update: true,
		Description: "behaviour when a subscription is full. block: pause publishers, and apply limitPolicy to a message that does not fit every subscription; drop: the full subscription loses the message, and counts it in discardsOverflow"},
	{Name: "subscriptionExpirySeconds", Type: Integer, Wire: "long", Default: int64(0), Create: true, Update: true,
		Description: "time without a consumer after which a durable subscription is deleted with its messages. It starts again when the broker starts or fails over. 0 means never"},
}

// topicTypes describes topics, their templates and their subscriptions.
var topicTypes = []EntityType{
	{
		Name:        "topic",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByCore,
		New:         true,
		Section:     true,
		Operations:  []string{"CREATE", "UPDATE", "DELETE", "PROMOTE"},
		Description: "a publish-subscribe address. Each subscription is a queue that gets a copy of every matching message, and has the topic's queue settings. CREATE refuses a name that is a queue at another broker, that would be durable at one and in memory at the other, or that another broker's topicTemplate with subscriptions covers, unless it has the argument force=true",
		Attributes: slices.Concat([]Attribute{
			{Name: "broker", Type: String, Wire: "string", Create: true, Head: "broker",
				Description: "name of the broker that hosts the topic. Required if the router has several brokers"},
			{Name: "waypoint", Type: Boolean, Wire: "boolean", Default: true, Create: true, Update: true,
				Description: "whether clients of every router can reach the topic by name. If false, it is reachable only through an autoLink, a linkRoute or a listener with role broker"},
		}, topicSettings, queueSettings, []Attribute{
			{Name: "site", Type: String, Wire: "string", Head: "site",
				Description: "role in replication between sites, as for a queue"},
			{Name: "replicaState", Type: String, Wire: "string", Nullable: true,
				Description: "state of a replica, as for a queue"},
			{Name: "subscriptionCount", Type: Integer, Wire: "uint", Graph: true, Head: "subs", Format: Grouped,
				Description: "number of subscriptions"},
			{Name: "producerCount", Type: Integer, Wire: "uint", Graph: true, Head: "prod", Format: Grouped,
				Description: "number of client links that publish to the topic"},
			{Name: "msgDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "msgs", Format: Grouped,
				Description: "total number of messages in the topic's subscriptions"},
			{Name: "msgTotalPublished", Type: Integer, Wire: "ulong", Graph: true, Head: "in", Format: Grouped, Counter: true,
				Description: "total number of messages published, including those that matched no subscription"},
			{Name: "flowStopped", Type: Boolean, Wire: "boolean", Head: "stopped",
				Description: "whether flow control has paused the topic's publishers"},
		}),
		Arguments: map[string][]Attribute{
			"DELETE": {
				{Name: "ifEmpty", Type: Boolean, Description: "delete the topic only if its subscriptions have no messages"},
				{Name: "ifUnused", Type: Boolean, Description: "delete the topic only if it has no subscriptions"},
			},
			"PROMOTE": promoteArguments,
		},
	},
	{
		Name:        "topicTemplate",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByConfig,
		New:         true,
		Section:     true,
		Operations:  []string{"CREATE", "DELETE"},
		Description: "settings for topics that are created on demand. Such a topic exists as long as it has a publisher or a subscription. CREATE refuses a prefix that is a queueTemplate at another broker, that would be durable at one and in memory at the other, or that another broker's topicTemplate with subscriptions covers, unless it has the argument force=true",
		Attributes: slices.Concat([]Attribute{
			{Name: "prefix", Type: String, Required: true, Create: true,
				Description: "prefix of the topic names that the template applies to"},
			{Name: "broker", Type: String, Create: true,
				Description: "name of the broker that hosts the topics. Required if the router has several brokers"},
			{Name: "linkRoute", Type: Boolean, Default: true, Create: true,
				Description: "whether clients of every router can reach the topics by name. If false, they are reachable only through a linkRoute or a listener with role broker"},
			{Name: "maxTopics", Type: Integer, Default: int64(50_000), Create: true,
				Description: "maximum number of topics created from this template. 0 means no limit"},
		}, withoutColumns(topicSettings), withoutColumns(queueSettings)),
	},
	{
		Name:        "subscription",
		Extends:     "operationalEntity",
		Kind:        KindOperational,
		HeldBy:      HeldByCore,
		New:         true,
		Operations:  []string{"DELETE"},
		Description: "a subscription to a topic. Its messages are in the queue of the same name. DELETE discards them and detaches its consumers",
		Arguments: map[string][]Attribute{
			"DELETE": {
				{Name: "ifEmpty", Type: Boolean, Description: "delete the subscription only if it has no messages"},
				{Name: "ifUnused", Type: Boolean, Description: "delete the subscription only if it has no consumers"},
			},
		},
		Attributes: []Attribute{
			{Name: "broker", Type: String, Wire: "string", Head: "broker",
				Description: "name of the broker that keeps the subscription"},
			{Name: "topic", Type: String, Wire: "string", Head: "topic",
				Description: "name of the topic"},
			{Name: "queue", Type: String, Wire: "string",
				Description: "name of the queue that holds the subscription's messages"},
			{Name: "clientId", Type: String, Wire: "string", Nullable: true, Head: "client",
				Description: "container id of the subscriber, which is the JMS client id. Null for a global shared subscription"},
			{Name: "subscriptionName", Type: String, Wire: "string", Nullable: true, Head: "subscription",
				Description: "name that the subscriber gave it. Null unless it is durable or shared"},
			{Name: "durable", Type: Boolean, Wire: "boolean", Head: "durable",
				Description: "whether it keeps messages while it has no consumer"},
			{Name: "shared", Type: Boolean, Wire: "boolean", Head: "shared",
				Description: "whether several consumers may share its messages"},
			{Name: "selector", Type: String, Wire: "string", Nullable: true,
				Description: "selector that messages must match"},
			{Name: "noLocal", Type: Boolean, Wire: "boolean",
				Description: "whether it skips the messages that its own client publishes"},
			{Name: "consumerCount", Type: Integer, Wire: "uint", Graph: true, Head: "cons", Format: Grouped,
				Description: "number of links that receive from it"},
			{Name: "msgDepth", Type: Integer, Wire: "ulong", Graph: true, Head: "msgs", Format: Grouped,
				Description: "number of messages in it, including those in flight to consumers"},
			{Name: "idleSeconds", Type: Integer, Wire: "ulong", Graph: true, Head: "idle", Format: Duration,
				Description: "time since it last had a consumer, or since the broker started. 0 while it has one"},
		},
	},
}
