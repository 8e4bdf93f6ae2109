package budget

// A level is a share of the limit, in sixteenths, at which the router reacts to the memory in use. The
// levels rise, so that a milder reaction always comes first: withholding credit, then pausing a client,
// then refusing its message.
type level int64

const (
	// levelTight withholds credit from the senders to large backlogs, and lets clients' session windows close.
	levelTight level = 4
	// levelHalf ends the holding of whole streams, and the copies that only serve a resend.
	levelHalf level = 8
	// levelNearPause makes clients' readers read little at a time.
	levelNearPause level = 10
	// levelFull pauses the heavy senders to queues and to other routers, and reclaims backlogs that have stopped.
	levelFull level = 11
	// levelReserve pauses the heavy senders to a large backlog, and the light senders to queues and to other routers.
	// Messages for a large backlog that does not drain are refused. The rest is reserved for small backlogs.
	levelReserve level = 12
	// levelPauseLight pauses the light senders to a large backlog.
	levelPauseLight level = 13
	// levelRefuse refuses a heavy tenant's messages, and presettled messages that a queue cannot take yet. One share
	// below it, messages for a large backlog are refused even if it drains.
	levelRefuse level = 14
	// levelRefuseLight refuses a light tenant's presettled messages that a queue cannot take yet.
	levelRefuseLight level = 15
)

// at returns a level in bytes.
func (b *Budget) at(l level) int64 { return b.Limit.Load() / 16 * int64(l) }
