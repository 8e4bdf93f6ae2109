package router

// Limits on stream backlogs, session windows and buffered messages. Sizes are in bytes.
const (
	heldHigh      = 1 << 20   // lower bound of backlogLimit
	heldMax       = 32 << 20  // upper bound, reached when one message is this long
	heldShared    = 64 << 20  // for a router that sends many streams in one session
	windowOctets  = 4 << 20   // target size of the incoming window
	windowMin     = 256       // frames
	windowMax     = 2048      // frames
	windowFirst   = 24 << 20  // size of a session's first window
	longAt        = 2 << 20   // a longer message gives its session an unlimited window
	streamAt      = 131072    // a message of this size is streamed (RT F59)
	annotationMax = 1 << 20   // the sections before the body must end within this size
	wholeMax      = 32 << 20  // for a message that must be complete before it is forwarded
	requestMax    = 8 << 20   // for a message to this process, such as a management request
	controlMax    = 1 << 30   // for a routing protocol message, which may list every address of the network
	outputRoom    = 256 << 10 // encoding of transfers pauses when this much output is unwritten
)
