package router

import (
	"fmt"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/incident"
)

// This file reports two edge routers with one id, at the interior router and at the refused one (EDGE 7.3, 7.4).

// condDuplicateID is the condition with which an interior router closes the later of two edge routers with one id.
const condDuplicateID amqp.Symbol = "qd:duplicate-router-id"

func (x claimant) Refuse(id, place string) {
	co := &x.c.r.core
	const text = "two edge routers have the id %s: the one %s keeps it, and the later one %s is refused; give each a unique id"
	co.reportDuplicateID(x.c, id, fmt.Sprintf(text, id, place, x.Place()))
	var lapse *Timer // ends the report, unless the duplicate is refused again first
	lapse = co.after(duplicateEdgeDelay, func() {
		if co.successions.reports[id] == lapse {
			co.clearDuplicateID(id)
		}
	})
	co.successions.reports[id] = lapse
	if x.c.principal().IsRestricted() {
		place = "that was first"
	}
	co.closeEdge(x.c, &amqp.Error{Condition: condDuplicateID, Description: fmt.Sprintf(text, id, place, x.Place())})
}

// noteDuplicateID records an edge router's refusal, if its interior router has closed c because of a duplicate id.
// The reader of c calls it before it posts the connection's end.
func (c *Conn) noteDuplicateID(closedWith *amqp.Error) {
	if closedWith.Condition != condDuplicateID || c.opts.Role != RoleEdge || c.opts.Incoming {
		return
	}
	reason := closedWith.Description
	c.reader.b.post(event{kind: eventCall, call: func(co *core) {
		co.successions.books[c.bookName()] = co.successions.books[c.bookName()].Refused(c.succession.secret)
		co.uplink.duplicate.Store(&reason)
		co.reportDuplicateID(c, co.opts.ID, reason)
	}})
}

// noteOwnID ends an edge router's refusal as a duplicate, once its interior router has given c the router's id.
func (co *core) noteOwnID(c *Conn) {
	co.successions.books[c.bookName()] = co.successions.books[c.bookName()].Admitted()
	co.uplink.duplicate.Store(nil)
	co.clearDuplicateID(co.opts.ID)
}

// RefusedAsDuplicate returns why an edge router was refused its id, or "" if it was not or has got the id since.
func (r *Router) RefusedAsDuplicate() string {
	if why := r.uplink.duplicate.Load(); why != nil {
		return *why
	}
	return ""
}

// reportDuplicateID logs a refusal, and lists it as a problem until clearDuplicateID.
func (co *core) reportDuplicateID(c *Conn, id, reason string) {
	co.logf("ROUTER_CORE", Error, "[C%d] %s", c.opts.ID, reason)
	failure := co.recordFailure(Failure{What: incident.DuplicateRouter, Container: id, Reason: reason})
	co.opts.Problems.Hold(duplicateSource+id, failure.Problem(""))
}

func (co *core) clearDuplicateID(id string) {
	delete(co.successions.reports, id)
	co.opts.Problems.Hold(duplicateSource + id)
}

// duplicateSource and an id name the source of a problem in the list of problems.
const duplicateSource = "duplicate id "

// duplicateEdgeDelay is the delay before each of the two checks of checkDuplicate. An edge router
// that states no claim appears in two places after a failover, until its former interior router
// notices the loss.
const duplicateEdgeDelay = 30 * time.Second

// checkDuplicate schedules a check, after duplicateEdgeDelay, that records a failure if the edge
// router address a has several destinations, of which one has no claim (EDGE 7.4). If again is set,
// the duplicate must be confirmed by a second check.
func (co *core) checkDuplicate(a *addressEntry, again bool) {
	co.after(duplicateEdgeDelay, func() {
		switch id := a.key.Text(); {
		case co.table[a.key] != a || co.pathsToEdge(id) <= max(1, co.successions.claims.Holders(id)):
		case again:
			co.checkDuplicate(a, false)
		default:
			co.NoteFailure(Failure{What: incident.DuplicateRouter, Container: id,
				Reason: fmt.Sprintf("two edge routers have the id %s: replies for the clients of one may go to the other; give each a unique id", id)})
		}
	})
}
