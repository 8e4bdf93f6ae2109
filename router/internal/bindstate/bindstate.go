// Package bindstate decides how a link is bound to an embedded queue or topic (QUEUE 3). It has no
// clock and no locks: the router describes what it knows about the link's name in [Facts], calls
// [Machine.Decide], and carries out the [Action].
package bindstate

// A Kind is the role of a link that is bound to a queue or topic, such as sender or receiver. It
// never changes.
type Kind uint8

// The kinds.
const (
	Sender    Kind = iota // a client's sender with a target address
	Receiver              // a client's receiver; at a topic, a subscriber
	Resumer               // a receiver without a source, which resumes a durable subscription
	Anonymous             // one address of a client's anonymous sender
	Creator               // the sender that keeps a temporary node in existence
	Relay                 // another router's link towards a broker, which this router extends by one hop
)

// A State says where a link's messages go.
//
//	New      -> Held                 the router does not know yet whether the name is a topic, or a temporary node has no host yet
//	New      -> Direct, Waypoint
//	Direct  <-> Waypoint             the name becomes shared or is deleted, and the reverse
//	Direct   -> Leaving              the link has ended, and a broker has yet to hear of that or of its last outcomes
//	any      -> Closed
type State uint8

// The states.
const (
	New      State = iota // no decision has been made
	Held                  // the attach waits, and is later handled from the start by another binding or none
	Direct                // the link has its own links to the brokers, or waits for one to come online
	Waypoint              // the link's messages are routed one by one, through the address table
	Leaving               // the link has ended, and its last messages or outcomes go to the brokers
	Closed
)

// A Search is how far a subscriber has got in asking the brokers about its durable subscription. It
// is independent of the [State], because broker links may be attached between two requests.
//
//	NotSearched -> Searching <-> Searched -> SearchBlocked -> NotSearched
type Search uint8

// The steps of a search.
const (
	NotSearched   Search = iota
	Searching            // a request is in flight, to find a subscription or to end one
	SearchBlocked        // the subscription is new, and waits until all brokers of its topic can answer
	Searched
)

// A Node describes the queue, topic or template that most recently served a binding's name.
type Node struct {
	Topic    bool // a topic, and not a queue
	Template bool // a template, and not a declared queue or topic
	External bool // a queue of external brokers
	Served   bool // the node still serves the name, so the kind of the name is known
}

// A Machine is the state of a link that is bound to a queue or topic, from which [Machine.Decide]
// chooses the router's next action.
type Machine struct {
	Kind   Kind
	State  State
	Search Search
	Node
}

// A Listing says whether the network's brokers list a name as a queue, a topic, both or neither.
type Listing uint8

// The listings.
const (
	Unlisted Listing = iota
	Awaited          // no broker lists the name, and the configuration says to wait for a broker
	Queue
	Topic
	TwoKinds // a queue at one broker and a topic at another
)

// Facts describe the directory and a client's link to a queue. [Machine.Decide] chooses the link's
// next action from them.
type Facts struct {
	Listing Listing
	// Shared is set if the name's messages must be routed one by one through links that all clients
	// share, as when an external broker also serves the name (QUEUE 4.2).
	Shared      bool
	Unbalanced  bool // the name is an ordinary address again, whose distribution is not balanced
	Vanished    bool // the name is that of a temporary node that was not recreated in time
	Unreachable bool // there is no route to the broker of a relayed link
	HasLinks    bool // the router has links to brokers for this client
	NeedsTopic  bool // the link's source asks for a subscription, which a queue cannot provide
	Fed         bool // the name was that of a declared subscription, which no ordinary address can replace
	Selective   bool // the link browses or has a selector, so it needs its own link to the broker
}

// An Action is what the router must do next with a client's link to a queue or topic.
type Action uint8

// The actions. Those whose names start with Fail refuse or detach the link.
const (
	Keep            Action = iota // nothing changes
	KeepLinks                     // keep the links to brokers and attach no others, as with a removed link route (RT L4)
	UseHosts                      // attach one broker link to each online broker that hosts the name
	UseCreatingHost               // attach one broker link to the temporary node's broker, or to its replacement
	AwaitBroker                   // no broker link until a broker lists the name
	AwaitOneKind                  // no broker link until the name is only a queue or only a topic
	UseWaypoint                   // route the link's messages through the address table
	Leave                         // continue to pass a departed client's last messages or outcomes to the brokers
	Close                         // the binding ends, and the link's next message is routed like any other

	FailLinkLost
	FailNoRoute
	FailTwoKinds
	FailNoLongerTopic
	FailNotATopic
	FailShared
	FailQueueDeleted
	FailTopicDeleted
	FailVanished
)

// Decide returns what the router must do next with a link to a queue or topic, given the facts f:
// for example attach links to brokers, wait, return to ordinary routing, or fail the link.
func (m Machine) Decide(f Facts) Action {
	switch {
	case m.State == Leaving:
		return Leave
	case m.State == Closed, m.State == Held, m.Search == Searching:
		return Keep
	case m.Kind == Creator:
		return UseCreatingHost
	case m.Kind == Relay && f.Unreachable:
		return FailLinkLost
	case m.Kind == Relay:
		return Keep
	case f.Vanished:
		return FailVanished
	case f.Listing == Unlisted, f.Listing == Awaited:
		return m.decideUnlisted(f)
	case f.Listing != TwoKinds:
		return m.decideListed(f.Listing == Topic, f)
	case m.KeepsKind():
		return m.decideListed(m.Topic, f)
	case m.Kind == Anonymous:
		return AwaitOneKind
	}
	return FailTwoKinds
}

// KeepsKind reports whether the binding stays with its queue or topic while the name is a queue at
// one broker and a topic at another ([TwoKinds]).
func (m Machine) KeepsKind() bool { return m.Served || m.Kind == Resumer }

func (m Machine) decideListed(topic bool, f Facts) Action {
	boundToTopic := m.Topic && !m.Template && m.Kind != Anonymous
	switch {
	case !topic && boundToTopic:
		return FailNoLongerTopic
	case !topic && f.NeedsTopic:
		return FailNotATopic
	case f.Shared:
		return m.withoutBrokerLinks(f, FailShared)
	}
	return UseHosts
}

func (m Machine) decideUnlisted(f Facts) Action {
	switch named := m.Kind != Anonymous; {
	case named && m.Template && f.HasLinks:
		return KeepLinks
	case named && m.Template:
		return FailNoRoute
	case named && m.Topic:
		return FailTopicDeleted
	case f.Listing == Awaited:
		return AwaitBroker
	}
	return m.withoutBrokerLinks(f, FailQueueDeleted)
}

// withoutBrokerLinks returns the action that moves a queue's client to ordinary routing through the
// address table. It returns failure instead if the link browses, has a selector or used a declared
// subscription. It also does so if the address that replaces the queue is not balanced, because the
// queue's entry in the table would keep it balanced.
func (m Machine) withoutBrokerLinks(f Facts, failure Action) Action {
	switch {
	case m.Kind == Anonymous:
		return Close
	case f.Selective, f.Unbalanced, f.Fed:
		return failure
	}
	return UseWaypoint
}
