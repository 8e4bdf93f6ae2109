package outbox

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/txn"
)

// A world plays the router and one broker for a sender whose messages are single letters.
type world struct {
	moving bool
	*Buffer
	account     budget.Account
	woken, full bool
	oneByOne    bool // each message fills the link
	lookups     int  // calls of LinkTo
	link        *link
	lost        []*link
	stored      string
	outcomes    map[string]string
}

type link struct {
	host     queuelink.Host
	inFlight []*Message
	numbered uint64
	enqueued queuelink.Numbers
	arrived  int // how many of inFlight the broker has
	ended    bool
	loss     Loss
}

func (x *link) Retired() bool { return x.ended }
func (x *link) Ended() bool   { return x.ended }
func (x *link) Loss() Loss    { return x.loss }

func newWorld(s Sender) *world {
	w := &world{link: &link{host: "A"}, outcomes: map[string]string{}}
	w.account.Budget = new(budget.Budget)
	w.account.Budget.Limit.Store(1 << 30)
	s.Session = new(Session)
	w.Buffer = new(Client).NewBuffer(&w.account, w, s)
	return w
}

func (w *world) Wake()                            { w.woken = true }
func (*world) Later(f func())                     { f() }
func (*world) NoteScarcity()                      {}
func (w *world) IsQueueMoving() bool              { return w.moving }
func (*world) Repay()                             {}
func (*world) WarnOfSplit(queuelink.Host)         {}
func (w *world) Choose(queuelink.Host) Link       { return w.link }
func (*world) Enlist(*txn.Transaction, Link) bool { return true }

func (w *world) Takes(Link, *txn.Transaction, bool) bool { return !w.full }

func (w *world) LinkTo(host queuelink.Host) Link {
	w.lookups++
	if w.link != nil && w.link.host == host {
		return w.link
	}
	return nil
}

func (w *world) Send(k *Message, _ Transfer) {
	w.full = w.oneByOne
	w.link.numbered++
	w.link.inFlight = append(w.link.inFlight, k)
	k.Sent(w.link, queuelink.Stamped{Number: w.link.numbered}, 1, nil)
}

func (w *world) Settle(k *Message, outcome amqp.Raw) {
	code, _ := amqp.StateCode(outcome)
	text := map[uint64]string{amqp.CodeAccepted: "accepted", amqp.CodeReleased: "released", amqp.CodeModified: "modified"}[code]
	if e, _ := amqp.DecodeRejected(outcome); e != nil {
		text = string(e.Condition)
	}
	w.outcomes[k.Delivery().(string)] += text
}

func (w *world) arrive(text string, group uint64) *Message {
	waits := w.IsHolding() || w.link == nil
	k := w.Keep(&Arrival{Parts: [3][]byte{[]byte(text)}, Group: group, Waits: waits, Delivery: text})
	if waits {
		k.Wait(nil, nil, 1)
	} else {
		w.Send(k, Transfer{})
	}
	return k
}

// steps returns all that can happen next.
func (w *world) steps(unsent *string, losses int) (all []func()) {
	add := func(possible bool, f func()) {
		if possible {
			all = append(all, f)
		}
	}
	add(*unsent != "", func() {
		w.arrive((*unsent)[:1], 0)
		*unsent = (*unsent)[1:]
	})
	add(w.woken, func() {
		w.woken = false
		w.Resend(w.link != nil, 1, w)
	})
	add(w.link == nil, func() { w.link, w.woken = &link{}, true })
	if x := w.link; x != nil {
		add(x.arrived < len(x.inFlight), func() {
			k := x.inFlight[x.arrived]
			x.arrived++
			x.enqueued.Add(k.number)
			w.stored += string(k.whole())
		})
		add(x.arrived > 0, func() {
			w.Settle(x.inFlight[0], amqp.StateAccepted)
			x.inFlight[0].Forget()
			x.inFlight, x.arrived = x.inFlight[1:], x.arrived-1
		})
		add(len(w.lost) < losses && len(x.inFlight) > 0, func() {
			x.ended, w.link, w.lost = true, nil, append(w.lost, x)
			w.HoldForRetired()
		})
	}
	for _, x := range w.lost {
		add(len(x.inFlight) > 0, func() {
			for _, k := range x.inFlight {
				k.TakeBack(false, 1)
			}
			x.inFlight = nil
		})
		add(x.loss.Answer == nil, func() { x.loss, w.woken = Loss{Answer: &x.enqueued, Final: true}, true })
	}
	return all
}

// QUEUE 9.3: in every order of arrivals, outcomes, a loss, its inquiry and the next link, each message is stored once, in order, and accepted.
func TestEveryOrderOfALoss(t *testing.T) {
	const messages = "ab"
	orders := 0
	var explore func(choices []int)
	explore = func(choices []int) {
		w, unsent := newWorld(Sender{}), messages
		for _, i := range choices {
			w.steps(&unsent, 1)[i]()
		}
		next := w.steps(&unsent, 1)
		for i := range next {
			explore(append(slices.Clone(choices), i))
		}
		if len(next) > 0 {
			return
		}
		orders++
		if got := fmt.Sprint(w.stored, w.outcomes, w.Len(), w.account.Used.Load(), w.IsHolding()); got != "abmap[a:accepted b:accepted] 0 0 false" {
			t.Fatalf("the order %v ends with %s", choices, got)
		}
	}
	explore(nil)
	t.Log(orders, "orders")
}

// QUEUE 9.3. The outcomes are those of a client and of a broker; "" means that the message stays.
func TestFateOfAMessageWithoutALink(t *testing.T) {
	var stored queuelink.Numbers
	stored.Add(1)
	const doubt, unavailable = string(queuelink.SendInDoubt), string(queuelink.Unavailable)
	for name, c := range map[string]struct {
		unsent, noCopy, refused bool
		loss                    Loss
		after                   time.Duration
		want                    [2]string
	}{
		"not asked yet":   {},
		"stored":          {loss: Loss{Answer: &stored}, refused: true, want: [2]string{"accepted", "accepted"}},
		"number reused":   {loss: Loss{Answer: &stored, Reused: true, Final: true}},
		"reused, no copy": {loss: Loss{Answer: &stored, Reused: true, Final: true}, noCopy: true, want: [2]string{doubt, "modified"}},
		"not stored":      {loss: Loss{Answer: &queuelink.Numbers{}, Final: true}},
		"forgotten":       {loss: Loss{Answer: &queuelink.Numbers{}, Final: true}, after: timing.SendMemory, want: [2]string{doubt, "modified"}},
		"unknown":         {loss: Loss{Answer: &queuelink.UnknownNumbers, Final: true}, want: [2]string{doubt, "modified"}},
		"unanswered":      {after: timing.SendPatience, want: [2]string{doubt, "modified"}},
		"via Dispatch":    {loss: Loss{ViaDispatch: true}, want: [2]string{"modified", "modified"}},
		"queue gone":      {refused: true, want: [2]string{doubt, "modified"}},
		"temporary gone":  {refused: true, loss: Loss{Deleted: &amqp.Error{}}, want: [2]string{"amqp:not-found", "released"}},
		"unsent":          {unsent: true, after: timing.SendPatience - 1},
		"unsent too long": {unsent: true, after: timing.SendPatience, want: [2]string{unavailable, "released"}},
		"unsent, refused": {unsent: true, refused: true, want: [2]string{unavailable, "released"}},
		"unsent, no copy": {unsent: true, noCopy: true, want: [2]string{"amqp:resource-limit-exceeded", "released"}},
	} {
		for i, want := range c.want {
			w := newWorld(Sender{IsBroker: i == 1})
			w.arrive("m", 0).TakeBack(c.unsent, 1)
			if c.noCopy {
				w.client.DropCopies()
			}
			w.link.ended, w.link.loss = true, c.loss
			if c.refused {
				w.Refuse(expired("q"))
			}
			result := w.Resend(false, 1+int64(c.after), w)
			if got := w.outcomes["m"]; got != want || (result.Expiry != 0) != (want == "") {
				t.Errorf("%s, sender %d: got %q and the expiry %d, want %q", name, i, got, result.Expiry, want)
			}
		}
	}
}

// QUEUE 3.10
func TestOnlyTheGroupsOfAnOfflineShardWait(t *testing.T) {
	w, shards := newWorld(Sender{}), []directory.Shard{{Key: 1, Host: "A"}, {Key: 2}}
	w.UseShards(shards)
	w.hold()
	var want []*Message
	const groups = 20
	for group := range uint64(groups) {
		if k := w.arrive("m", group); group == 0 || directory.ShardOf(shards, group) == 0 {
			want = append(want, k)
		}
	}
	w.Resend(true, 1, w)
	if !slices.Equal(w.link.inFlight, want) || w.Passed() != groups-len(want) || w.Passed() == 0 {
		t.Errorf("%d messages are sent and %d wait, want %d of %d sent", len(w.link.inFlight), w.Passed(), len(want), groups)
	}
}

// QUEUE 9.3
func TestWhichMessagesWaitWithoutADeadline(t *testing.T) {
	for _, c := range []struct{ anonymous, owned, closed, outlastsOutage bool }{
		{outlastsOutage: true},
		{owned: true, outlastsOutage: true},
		{owned: true, closed: true, outlastsOutage: true},
		{anonymous: true},
		{anonymous: true, owned: true, outlastsOutage: true},
	} {
		for _, online := range []bool{false, true} {
			w := newWorld(Sender{Anonymous: c.anonymous})
			w.full = true
			w.Keep(&Arrival{Waits: true, Owned: c.owned, Delivery: "m"}).Wait(nil, nil, 1)
			if c.closed {
				w.Outlast()
			}
			drops, waits := w.Resend(online, int64(time.Hour), w).Drops, online || c.outlastsOutage
			if (w.Len() == 1) != waits || (drops.Count == 1) != (c.owned && !waits) || len(w.link.inFlight) > 0 {
				t.Errorf("%+v, online %v: %d messages are left, with the drops %+v", c, online, w.Len(), drops)
			}
		}
	}
}

// QUEUE 9.3
func TestMemoryForOwnedMessages(t *testing.T) {
	const eighth = 1 << 27
	for _, c := range []struct {
		used, ofTenant, own int64
		owned, kept         bool
	}{
		{used: 5 * eighth, kept: true},
		{used: 5 * eighth, own: eighth / 32},
		{used: 6*eighth + 1},
		{used: 5 * eighth, owned: true, kept: true},
		{used: 5 * eighth, ofTenant: 5 * eighth, owned: true},
		{used: 7*eighth + 1, ofTenant: eighth, owned: true},
		{used: 7*eighth + 1, owned: true, kept: true},
		{used: 15*eighth/2 + 1, owned: true},
	} {
		w := newWorld(Sender{})
		other := budget.Account{Budget: w.account.Budget}
		w.account.Join("a")
		other.Join("a")
		other.ChargeKept(int(c.ofTenant))
		w.account.Used.Store(c.own)
		w.account.Budget.Used.Store(c.used)
		k := w.Keep(&Arrival{Owned: c.owned, Incomplete: true})
		w.Send(k, Transfer{})
		k.Append([]byte("m"), true)
		if k.dropped == c.kept {
			t.Errorf("%+v: dropped is %v", c, k.dropped)
		}
	}
}

// RT F94a
func TestOnlyTheMessagesOfAStoppedQueueAreReclaimed(t *testing.T) {
	for _, moving := range []bool{false, true} {
		w := newWorld(Sender{})
		w.full, w.moving = true, moving
		k := w.arrive("m", 0)
		if spared := w.client.DropCopies(); k.dropped == moving || (spared > 0) != moving {
			t.Errorf("moving %v: dropped is %v, and %d bytes are spared", moving, k.dropped, spared)
		}
	}
}

// Each look at a waiting message of a group asks for its link.
func TestBacklogTakesLinearTime(t *testing.T) {
	const count = 16_000
	w := newWorld(Sender{})
	w.UseShards([]directory.Shard{{Key: 1, Host: "A"}, {Key: 2, Host: "A"}})
	w.full, w.oneByOne = true, true
	w.hold()
	for range count {
		w.arrive("m", 1)
		w.Resend(true, 1, w)
	}
	for i := range count {
		w.full = false
		w.Resend(true, 1, w)
		w.link.inFlight[i].Forget()
	}
	if w.Len() > 0 || w.lookups > 10*count {
		t.Errorf("%d of %d messages are left after %d lookups", w.Len(), count, w.lookups)
	}
}

func TestWaitingMessageIsReviewedAfterAChange(t *testing.T) {
	for name, c := range map[string]struct {
		change        func(*world)
		online, stays bool
	}{
		"none":    {change: func(*world) {}, online: true, stays: true},
		"outage":  {change: func(*world) {}},
		"refusal": {change: func(w *world) { w.Refuse(expired("q")) }, online: true},
		"no copy": {change: func(w *world) { w.client.DropCopies() }, online: true},
		"shards":  {change: func(w *world) { w.UseShards([]directory.Shard{{Key: 1}, {Key: 2}}) }, online: true},
	} {
		w := newWorld(Sender{Anonymous: true})
		w.full = true
		w.hold()
		w.arrive("m", 1)
		w.Resend(true, 1, w)
		c.change(w)
		for _, now := range []int64{2, 3, 2 + int64(timing.SendPatience)} {
			w.Resend(c.online, now, w)
		}
		if (w.Len() == 1) != c.stays {
			t.Errorf("%s: %d messages are left", name, w.Len())
		}
	}
}
