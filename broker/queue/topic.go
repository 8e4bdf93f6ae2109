package queue

// Topic is the part of a definition that makes it a topic. A topic holds no messages: it copies
// them to its subscriptions, which have the other settings of its definition.
type Topic struct {
	Enabled       bool
	Drop          bool  `json:",omitempty"`          // a full subscription loses messages instead of blocking publishers
	Retain        bool  `json:",omitzero" since:"6"` // new subscriptions start with the newest message of each value of LastValueKey
	ExpirySeconds int64 `json:",omitempty"`          // how long a durable subscription may be without a consumer; 0 = no limit
}

// Subscription is the part of a definition that makes the queue a subscription to a topic.
type Subscription struct {
	Topic   string // the topic's name
	Tenant  string `json:",omitempty"` // the subscriber's address space
	Client  string `json:",omitempty"` // the subscriber's container id; "" for a global subscription
	Name    string `json:",omitempty"` // "" unless it is durable or shared
	Durable bool   `json:",omitempty"` // it outlives its consumers
	Shared  bool   `json:",omitempty"` // it may have several consumers
	NoLocal bool   `json:",omitempty"` // it gets no messages that Client has published

	Retained bool `json:",omitzero" since:"6"` // the subscription holds its topic's retained values, and has no consumers

	Declared bool   `json:",omitzero" since:"4"` // an operator has created it, and clients use it as a queue
	Wildcard bool   `json:",omitzero" since:"4"` // it gets the messages of all topics that match Topic
	Within   uint16 `json:",omitzero" since:"4"` // the matching topics must also start with the first Within bytes of Topic

	Selector string `json:",omitempty"`
}

// A CatchUp is the position of a subscription that has yet to get some retained values. It has had
// those of the topics whose names sort before Topic, and those of Topic below the number Next.
type CatchUp struct {
	Topic string
	Next  Seq
}

// ForSubscription returns the definition of the queue that holds a subscription to the topic d.
func (d Definition) ForSubscription(name string, s Subscription) Definition {
	if d.Topic.Drop {
		d.FlowStopCount, d.FlowResumeCount, d.FlowStopSize, d.FlowResumeSize = 0, 0, 0, 0
	}
	d.Name, d.Topic, d.Subscription, d.Waypoint, d.Lifetime = name, Topic{}, s, s.Declared, Manual
	d.Role, d.Feed, d.Claims, d.Missing, d.Until, d.Came = Live, Feed{}, false, 0, 0, nil
	if s.Retained { // each subscription discards its own copy
		d.DeadLetterAddress, d.ExpiryAddress = NoDeadLetters, ""
	} else if !s.Durable {
		d.Durable, d.Events, d.Lifetime = false, NoEvents, WithoutLinks
	}
	return d
}
