package budget

// Admits reports whether a message of n bytes, which has arrived within its sender's credit and
// cannot be sent at once, may wait in the account's backlog (RT F94a). drains reports whether the
// message has a single consumer, and that consumer or the path to it is taking messages.
//
// The senders to a backlog that drains are paused once [Account.Fits] is false, and no earlier: a
// pause delays everything on their connections, and some client libraries give up after a long one.
// For the messages that arrive nevertheless, such a backlog may grow until one share short of the
// seven eighths at which [Account.MayOwnMore] fails. Beyond that, it may have twice its share.
func (a *Account) Admits(n int, drains bool) bool {
	b := a.Budget
	switch {
	case !drains:
		return a.Fits(n)
	case b.Used.Load()+int64(n) <= b.at(levelRefuse)-b.Share():
		return true
	}
	return a.FitsPart(a.Used.Load()-b.Share(), n)
}

// Pauses reports whether a client whose messages wait in the account's backlog must not be read,
// if n more bytes are added first (RT F94a). isHeavy reports whether its sender has more in flight
// than one read can add.
//
// Each level lies below the one at which [Account.Admits] refuses, and leaves space for the messages
// that other clients have begun. A heavy sender waits first, so that a light one seldom does.
func (a *Account) Pauses(isHeavy bool, n int) bool {
	b := a.Budget
	all, reserve := b.Used.Load()+int64(n), b.Share()
	most := b.at(levelPauseLight)
	if isHeavy {
		most, reserve = b.at(levelReserve), 2*reserve
	}
	return all > most && !a.FitsPart(a.Used.Load()-reserve, n+int(reserve))
}

// NearsPause reports whether the memory in use, or the bytes in flight, exceed 5/8 of the limit. One read cannot cover the
// distance from there to 11/16, where the pauses begin that prevent refusals.
func (b *Budget) NearsPause() bool {
	return max(b.Used.Load(), b.flights.bytes.Load()) > b.at(levelNearPause)
}

// PausesOutbox reports whether a client must not be read before n more bytes are kept for a queue that
// is taking messages (QUEUE 9.3), if other clients add ahead bytes first. The level lies two shares below
// the one at which [Account.Fits] can fail. A slow queue's senders keep the memory at that level, so a
// client within its share has a higher one.
func (a *Account) PausesOutbox(ahead, n int) bool {
	b := a.Budget
	most := b.at(levelFull)
	if a.Used.Load()+int64(n) <= b.Share() {
		most = b.at(levelReserve)
	}
	return b.Used.Load()+int64(ahead+n) > most
}

// IsLight reports whether the account holds at most 1/512 of the memory after n more bytes.
func (a *Account) IsLight(n int) bool { return a.Used.Load()+int64(n) <= a.Budget.lightLimit() }

// lightLimit returns 1/512 of the memory, in bytes.
func (b *Budget) lightLimit() int64 { return b.Share() / 16 }

// MayKeepCopy reports whether n more bytes may be kept only for a possible resend. They must leave half
// of the budget free. A light client needs only a quarter, so that another's slow queue leaves it its copies.
func (a *Account) MayKeepCopy(n int) bool {
	b := a.Budget
	return b.HalfFree(n) || (a.IsLight(n) && b.Used.Load()+int64(n) <= b.at(levelReserve))
}
