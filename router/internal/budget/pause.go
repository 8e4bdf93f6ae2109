package budget

// While memory is short, a client with a backlog is slowed by a pause of its reader, by its session window, or by both
// (RT F63, F94a). A pause hides the client's credit and outcomes. A closed window hides nothing, but a closing client
// discards the messages that wait for it, and never learns of that loss if they are presettled. This file has the rule:
//
//  1. A client is paused for a full path, if the path is moving and cannot be waiting for that client.
//  2. The window stays open for presettled messages on such a path. They are "covered" by the pause.
//  3. For covered messages, the pause begins as soon as the backlog is large, as the window would have closed then.
//  4. Any other message lets the window close.

// A Fill says how much already waits on a path.
type Fill int

const (
	Small Fill = iota // the path has space, and the client has little waiting there
	Large             // the path has space, but its backlog takes memory that other clients need
	Full              // the path has no space for the client's next bytes
)

// A Path describes the next bytes from one of a client's senders, and the link or queue that is to take them.
type Path struct {
	Client     Consumption
	Shortage   Shortage // what the bytes would wait for
	HasStopped bool     // the link or queue has taken nothing for so long that its senders no longer wait for it

	HasPresettled bool // some of the bytes belong to a presettled message
	HasUnsettled  bool // the client will learn of the loss of some of the bytes, from an outcome or a commit

	IsCovered      bool // KeepsWindowOpen is true for all of the session's messages in this read
	IsWindowClosed bool // the session's window is closed for the messages that wait for its queues
	HasReceiver    bool // the client has a link on which it can receive; needed only if IsWindowClosed and HasStopped
}

// KeepsWindowOpen reports whether the bytes are left to a pause, and so do not let their session's window close.
func (p Path) KeepsWindowOpen() bool { return !p.HasUnsettled && !p.HasStopped && p.mayPause() }

// Pauses reports whether the client must not be read while the path has the given fill.
func (p Path) Pauses(f Fill) bool {
	return p.mayPause() && (f == Full || (f == Large && p.pausesEarly()))
}

// mayPause reports whether a full path pauses the client.
func (p Path) mayPause() bool {
	// The presettled messages that were in flight when the window closed would be dropped, so they wait even for a queue
	// that has stopped. No timeout ends that pause, so the queue must be unable to wait for this client.
	outwaitsStop := p.Shortage == NoOutcomes && p.HasPresettled && p.IsWindowClosed && !p.HasReceiver
	return (!p.HasStopped || outwaitsStop) && p.Client.AllowsPause(p.Shortage)
}

// pausesEarly reports whether a large backlog suffices for a pause, because the pause replaces the window.
func (p Path) pausesEarly() bool {
	switch p.Shortage {
	case NoOutcomes:
		return p.IsCovered
	case StreamBacklog: // the senders of the client's own messages may be waiting for credit that the pause would hide
		return p.IsCovered && !p.Client.HasQueuedDeliveries
	}
	return false // no window closes for messages that are not streamed
}
