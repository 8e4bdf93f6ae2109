package server

import (
	"crypto/rand"
	"path/filepath"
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
	sources    []string
	stored     sharedCopy
	adopted    *config.SharedText // the last text that was taken from a store
	fromFile   *config.SharedText // the last text that was accepted from the router's file; written with mu too

	mu           sync.Mutex // guards the fields below
	configured   bool       // the router has a sharedConfiguration section
	copyFault    string     // why a follower's copy is missing or outdated
	copyRemedy   string     // the remedy for copyFault
	copyFailedAt time.Time  // when the last write of the copy has failed; zero if it has succeeded
	fileRefusal  string     // why the last reload has refused the router's shared file

	source  *shared.Source[followerPath] // nil unless the router serves its file
	offer   shared.Reply                 // what it serves
	answers []shared.Answer[followerPath]

	follower  *shared.Follower // nil unless the router follows
	requestID string
	arrived   *shared.Reply // the newest text that the goroutine has not taken yet
}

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

// configureShared makes the router a source, a follower or neither, as the configuration in force
// says. The caller holds s.reloading.
func (s *Server) configureShared(cfg *config.Config) {
	x, sources := &s.shared, cfg.SharedSources()
	configured := cfg.SharedConfiguration() != nil
	if configured && !x.subscribed { // a router without the section does not subscribe, so its address table is that of 1.19
		x.subscribed = true
		s.router.Subscribe(access.Configuration, true, s.receiveShared)
	}
	fromFile := x.fromFile
	if len(sources) > 0 || !configured {
		fromFile = nil
	} else if cfg.Shared != x.adopted {
		fromFile = cfg.Shared
	}
	var offer shared.Reply
	if t := fromFile; t != nil && s.mode() == router.Interior { // a store's text is not served: it may be from another network
		offer = shared.Reply{Source: cfg.Router().Str("id"), Version: shared.VersionOf(t), Name: filepath.Base(t.Name), Packed: shared.Pack(t)}
	}
	x.mu.Lock()
	x.configured, x.fromFile, x.offer = configured, fromFile, offer
	x.inForce.Store(cfg.Shared)
	switch {
	case offer.Packed == nil:
		x.source, x.answers = nil, nil
	case x.source == nil:
		x.source = &shared.Source[followerPath]{}
		fallthrough
	default:
		x.source.Publish(offer.Version, len(offer.Packed))
	}
	switch {
	case len(sources) == 0:
		x.follower = nil
	case slices.Equal(sources, x.sources):
		x.follower.Applied(shared.VersionOf(cfg.Shared))
	default:
		x.follower, x.requestID = shared.NewFollower(sources, shared.VersionOf(cfg.Shared)), rand.Text()
	}
	x.sources = sources
	x.mu.Unlock()
	if len(sources) == 0 || cfg.Shared != nil {
		x.hold.release()
	}
	if fault := x.describeOverriddenFile(); fault != "" {
		s.logf(logging.Server, logging.Warning, "The router %s", fault)
	}
	x.notify()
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
		if r := shared.DecodeReply(q.Message, x.requestID); r != nil && slices.Contains(x.sources, r.Source) {
			x.follower.Heard(r, time.Now())
			if r.Packed != nil && (x.arrived == nil || r.Serial > x.arrived.Serial) {
				x.arrived = r
			}
		}
		return
	}
	request := shared.DecodeRequest(q.Message)
	if x.source == nil || request == nil || len(x.answers) >= shared.MaxFollowers {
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
		s.retrySharedCopy()
		s.sendDueShared()
		var tick <-chan time.Time
		if active {
			tick = time.After(sharedTick)
		}
		select {
		case <-x.stop:
			return
		case <-x.wake:
		case <-tick:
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
		reply, to := offer, a.To.request.ReplyTo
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
