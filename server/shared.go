package server

import (
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/server/internal/shared"
)

// This file exchanges the network's shared file with other routers, as package shared decides
// (CFG 2.8).

// sharedExchange is a router's part in that exchange.
type sharedExchange struct {
	wake    chan struct{} // holds a token while the goroutine has work
	stop    chan struct{}
	running sync.WaitGroup
	hold    clientHold

	inForce      atomic.Pointer[config.SharedText] // nil = none
	storeChanged atomic.Bool                       // the store of a cluster's follower has a text that supersedes the text of its broker's sections

	// Guarded by Server.reloading.
	subscribed bool // since the router first had a sharedConfiguration section
	stored     sharedCopy
	adopted    *config.SharedText // the last text that was taken from a store
	proposed   *checkedText       // the last valid proposal, because qdmanage apply sends the file for the plan and again to apply it
	fromFile   *config.SharedText // the last text that was accepted from the router's file; written with mu too

	mu           sync.Mutex // guards the fields below
	configured   bool       // the router has a sharedConfiguration section
	copyFault    string     // why a follower's copy is missing or outdated
	copyRemedy   string     // the remedy for copyFault
	copiedSerial int64      // of the last attempt to write the copy
	copyFailedAt time.Time  // when the last write of the copy has failed; zero if it has succeeded
	fileRefusal  string     // why the last reload has refused the router's shared file

	source  *shared.Source[followerPath] // nil unless the router serves a text
	offer   *shared.Offer                // what it serves
	answers []shared.Answer[followerPath]

	follower  *shared.Follower // nil unless the router follows
	sources   []string         // those of its configuration and text
	claimants map[string]int64 // at a hub, the serials of the other hubs that have asked with a newer text
	requestID string
	arrived   *shared.Reply // the newest text that the goroutine has not taken yet
}

// maxClaimants bounds sharedExchange.claimants.
const maxClaimants = 64

// A followerPath is how a source reaches a follower.
type followerPath struct {
	request *shared.Request
	send    func([]byte) // nil = Router.Send
}

// sharedTick is the precision of the exchange's timers.
const sharedTick = time.Second

func (x *sharedExchange) notify() {
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// configureShared makes the router a source, a follower, both or neither, as the configuration in force
// says. The caller holds s.reloading.
func (s *Server) configureShared(cfg *config.Config) {
	x := &s.shared
	configured := cfg.SharedConfiguration() != nil
	if configured && !x.subscribed { // a router without the section does not subscribe, so its address table is that of 1.19
		x.subscribed = true
		s.router.Subscribe(access.Configuration, true, s.receiveShared)
	}
	s.applyRoster(cfg)
	fromFile := x.fromFile
	if cfg.Follows() || !configured {
		fromFile = nil
	} else if cfg.Shared != x.adopted {
		fromFile = cfg.Shared
	}
	served := fromFile // a source does not serve a store's text, which may be from another network
	if cfg.IsHub() && cfg.Follows() {
		served = cfg.Shared
	} else if s.mode() != router.Interior {
		served = nil
	}
	x.mu.Lock()
	x.configured, x.fromFile = configured, fromFile
	x.inForce.Store(cfg.Shared)
	x.serve(cfg.Router().Str("id"), served)
	x.follow(cfg)
	x.mu.Unlock()
	if cfg.Shared.Roster() != nil { // another edge router may be connected under the name of a new site
		s.router.ReviewAdmissions()
	}
	if !cfg.Follows() || cfg.Shared != nil {
		x.hold.release()
	}
	if fault := x.describeOverriddenFile(); fault != "" {
		s.logf(logging.Server, logging.Warning, "The router %s", fault)
	}
	x.notify()
}

// serve makes the router a source of t, or no source if t is nil. The caller holds x.mu.
func (x *sharedExchange) serve(id string, t *config.SharedText) {
	if t == nil {
		x.source, x.offer, x.answers = nil, nil, nil
		return
	}
	if x.source == nil {
		x.source = &shared.Source[followerPath]{}
	}
	if x.offer == nil || x.offer.Text() != t {
		offer := shared.NewOffer(id, t)
		x.offer = offer
		x.source.Publish(shared.VersionOf(t), func(to followerPath) int { return len(offer.For(to.request.ReplyTo).Packed) })
	}
}

// follow makes the router a follower, or none, as cfg says. The caller holds x.mu.
func (x *sharedExchange) follow(cfg *config.Config) {
	role, sources := shared.Unlisted, cfg.SharedSources()
	if cfg.Roster() != nil {
		sources = slices.DeleteFunc(slices.Concat(sources, cfg.Shared.Roster().HubIDs()), func(id string) bool { return id == cfg.Router().Str("id") })
		if role = shared.Hub; cfg.IsSite() {
			role = shared.Site
		}
	}
	switch {
	case !cfg.Follows():
		x.follower = nil
	case x.follower != nil && x.follower.Role == role && (role != shared.Unlisted || slices.Equal(sources, x.sources)):
		x.follower.Applied(shared.VersionOf(cfg.Shared))
	default:
		x.follower, x.requestID = shared.NewFollower(sources, shared.VersionOf(cfg.Shared)), rand.Text()
		x.follower.Role = role
	}
	x.sources = sources
}

// updateSources gives a hub or site its present sources, and returns the router's role. A site also asks the hubs that
// it has reached, and a hub those that have a newer text, because neither may have a text that lists them.
func (s *Server) updateSources() shared.Role {
	x, reached := &s.shared, []string(nil)
	if s.mode() == router.Edge {
		reached = s.reachedHubs()
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.follower == nil || x.follower.Role == shared.Unlisted {
		return shared.Unlisted
	}
	maps.DeleteFunc(x.claimants, func(_ string, serial int64) bool { return serial <= x.follower.Held().Serial })
	x.follower.SetSources(slices.Compact(slices.Sorted(slices.Values(slices.Concat(x.sources, reached, slices.Collect(maps.Keys(x.claimants)))))))
	return x.follower.Role
}

// noteClaim makes a hub ask the sender of a request, if that is a hub with a newer text or without any. The caller holds x.mu.
func (x *sharedExchange) noteClaim(q *shared.Request) {
	id := shared.RouterOf(q.ReplyTo)
	if x.follower == nil || x.follower.Role != shared.Hub || q.ReplyTo != access.InteriorConfiguration(id) {
		return
	}
	if x.follower.AskSoon(id, q.Serial); q.Serial <= x.follower.Held().Serial {
		return
	}
	if x.claimants == nil {
		x.claimants = map[string]int64{}
	}
	if len(x.claimants) < maxClaimants {
		x.claimants[id] = q.Serial
	}
}

// callForText makes a hub that knows no other hub send a request to every interior router. The hubs that list it then
// ask it in turn, and so become its sources. It takes no text from another router, which might serve another file.
func (s *Server) callForText() {
	x, id := &s.shared, s.cfg.Router().Str("id")
	x.mu.Lock()
	isAlone := x.follower != nil && x.follower.Role == shared.Hub && x.follower.Held().Serial == 0 && len(x.sources)+len(x.claimants) == 0
	request := shared.Request{ID: x.requestID, ReplyTo: access.InteriorConfiguration(id)}
	x.mu.Unlock()
	if !isAlone {
		return
	}
	for _, node := range s.router.Nodes() {
		if to := access.InteriorConfiguration(node.ID); node.ID != id {
			s.router.Send(to, request.Encode(to))
		}
	}
}

// withFollower calls f if the router follows, and has the goroutine send what is then due.
func (x *sharedExchange) withFollower(f func(*shared.Follower)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.follower != nil {
		f(x.follower)
		x.notify()
	}
}

// winsTie reports whether the router is a hub that must raise the serial of its text; see [shared.Follower.WinsTie].
func (x *sharedExchange) winsTie() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.inForce.Load()
	return x.follower != nil && x.follower.Role == shared.Hub && t != nil && !t.HasVersion() && x.follower.WinsTie()
}

// reconnected reports that a connector has reached another router.
func (x *sharedExchange) reconnected() { x.withFollower((*shared.Follower).Reconnected) }

// receiveShared takes a request or a reply. It runs in the reader of a connection, and settles the
// message at once, because its link carries other traffic too.
func (s *Server) receiveShared(q *router.Request) {
	defer q.Settle(amqp.StateAccepted)
	x := &s.shared
	x.mu.Lock()
	defer x.mu.Unlock()
	defer x.notify()
	if x.follower != nil {
		if r := shared.DecodeReply(q.Message, x.requestID); r != nil && x.follower.HasSource(r.Source) {
			x.follower.Heard(r, time.Now())
			if r.Packed != nil && (x.arrived == nil || r.Serial > x.arrived.Serial) {
				x.arrived = r
			}
			return
		}
	}
	request := shared.DecodeRequest(q.Message)
	if request == nil {
		return
	}
	if x.noteClaim(request); x.source == nil || len(x.answers) >= shared.MaxFollowers {
		return
	}
	if send, refusal := q.ReplyPath(request.ReplyTo); refusal == nil {
		x.answers = append(x.answers, x.source.Asked(request.ReplyTo, followerPath{request, send}, request.WantsText, time.Now()))
	}
}

// exchangeShared applies the texts that arrive and sends the messages that are due, until the server
// closes.
func (s *Server) exchangeShared() {
	x := &s.shared
	for {
		x.mu.Lock()
		arrived, active := x.arrived, x.follower != nil || x.source != nil
		x.arrived = nil
		x.mu.Unlock()
		if arrived != nil {
			s.takeSharedText(arrived)
		}
		if x.storeChanged.Swap(false) {
			unlock := s.lockReload()
			s.adoptStoredText(storedText{})
			unlock()
		}
		s.renewSharedCopy()
		role := s.updateSources()
		s.sendDueShared()
		if x.winsTie() {
			s.breakTie()
		} else if role == shared.Site {
			s.proveHubs()
		}
		var tick <-chan time.Time
		if active {
			tick = time.After(sharedTick)
		}
		select {
		case <-x.stop:
			return
		case <-x.wake:
		case <-tick:
			s.callForText()
		}
	}
}

// sendDueShared sends a follower's requests, or a source's answers.
func (s *Server) sendDueShared() {
	x, id := &s.shared, s.cfg.Router().Str("id")
	var asks []shared.Ask
	x.mu.Lock()
	answers, offer := x.answers, x.offer
	request := shared.Request{ID: x.requestID, ReplyTo: access.InteriorConfiguration(id)}
	if x.answers = nil; x.source != nil {
		answers = append(answers, x.source.Due(time.Now())...)
	}
	if x.follower != nil && x.arrived == nil {
		asks = x.follower.Due(time.Now())
		if x.follower.Role == shared.Hub {
			request.Serial = x.follower.Held().Serial
		}
	}
	x.mu.Unlock()
	if s.mode() == router.Edge {
		request.ReplyTo = access.EdgeConfiguration(id)
	}
	for _, ask := range asks {
		to := access.InteriorConfiguration(ask.Source)
		request.WantsText = ask.WantsText
		s.router.Send(to, request.Encode(to))
	}
	for _, a := range answers {
		to := a.To.request.ReplyTo
		reply := offer.For(to)
		reply.ID, reply.Announcement = a.To.request.ID, a.Announcement
		if !a.WithText {
			reply.Packed = nil
		}
		if a.To.send != nil {
			a.To.send(reply.Encode(to))
		} else {
			s.router.Send(to, reply.Encode(to))
		}
	}
}

// stopShared ends the exchange, and waits for a text that is being applied.
func (s *Server) stopShared() {
	close(s.shared.stop)
	s.shared.running.Wait()
}
