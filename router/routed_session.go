package router

import (
	"slices"
)

// sessionPairing maps the sessions of clients' routed links (near sessions) to the sessions in
// which the router attaches the onward links (far sessions), so that the links of one session stay
// together.
type sessionPairing struct {
	// use, serves and servesSeveral are set in a session that has far halves.
	use           sessionUse
	serves        sessionKey // the session of the near halves to which this session is dedicated
	servesSeveral bool       // links of several near sessions have shared this session since it was last empty

	// shares is set in a session that has near halves. It lists the far sessions that its links
	// share with other near sessions. The core owns it.
	shares []sessionKey
}

// A sessionUse says which onward links may share a session that the router begins towards a broker
// or another router. Links of different uses share one only if the connection has no free channel.
type sessionUse uint8

const (
	forRouted    sessionUse = iota // routed links, and links to external queues that may take part in transactions
	forConsumers                   // the per-client links of other consumers of external queues
	forSenders                     // the per-client links of other senders to external queues
	forSuspects                    // the link of one sender to an external queue, whose message may end the session
)

// sessionKey identifies a session within the router.
type sessionKey struct {
	conn    uint64
	channel uint16
}

func (s *session) key() sessionKey { return sessionKey{s.conn.opts.ID, s.s.Channel()} }

// A connection to a container has at most routedSessions sessions for routed links, and leaves
// spareChannels channels for other sessions.
const (
	routedSessions = 64
	spareChannels  = 8
)

// maxRoutedSessions returns how many sessions the connection may use for routed links. The limit is
// higher between routers, where clients that share a session wait for each other's messages
// (RT F90). These sessions never end, so most channels are left to broker links and to the peer.
func (lc *lockedConn) maxRoutedSessions() int {
	if lc.opts.Role.OfRouters() {
		return max(routedSessions, lc.eng.Channels()/8)
	}
	return routedSessions
}

// routedSession returns a session for the onward link of a link route whose peer has attached in
// the session near. Links of the same near session share an onward session, which transactions may
// require. Links of different near sessions are kept apart: a receiver that does not read a large
// message eventually blocks the session that delivers it, and should block only its own links.
// Onward sessions are shared when there would be too many. 1.19 uses a single session (RT E12).
func (lc *lockedConn) routedSession(near *session) (*session, error) {
	return lc.pairedSession(near, forRouted)
}

// pairedSession returns the session for an onward link of the client's session near, chosen among
// the sessions for the same use; see routedSession.
func (lc *lockedConn) pairedSession(near *session, use sessionUse) (*session, error) {
	list := slices.DeleteFunc(lc.ownSessions[RoutedSession], func(s *session) bool { return s.s.Ended() })
	lc.ownSessions[RoutedSession] = list
	key := near.key()
	most, spare := lc.maxRoutedSessions(), spareChannels
	switch use {
	case forConsumers, forSenders: // neither use may take the channels that the other uses need
		most = max(1, min(most, (lc.eng.Channels()-spare)*2/5))
	case forSuspects:
		spare /= 2
	}
	var shared, free, least *session
	count := 0
	for _, s := range list {
		sameUse := s.pairing.use == use
		joins := sameUse && use != forSuspects
		count += oneIf(sameUse)
		switch {
		case !s.s.Room():
		case joins && s.pairing.serves == key:
			return s, nil
		case joins && slices.Contains(near.pairing.shares, s.key()):
			shared = s
		case s.s.LinkCount() == 0:
			free = s
		case sameUse && (least == nil || s.s.LinkCount() < least.s.LinkCount()):
			least = s
		}
	}
	if shared != nil {
		shared.pairing.servesSeveral = true
		return shared, nil
	}
	if free == nil && count < most && (least == nil || lc.eng.FreeChannels() > spare) {
		if sess, err := lc.beginSession(); err == nil {
			lc.ownSessions[RoutedSession] = append(list, sess)
			free = sess
		}
	}
	switch {
	case free != nil:
		free.pairing.serves, free.pairing.servesSeveral = key, false
		free.pairing.use = use
		return free, nil
	case least != nil:
		if len(near.pairing.shares) >= 16 { // most of these belong to connections that have ended
			near.pairing.shares = near.pairing.shares[:0]
		}
		near.pairing.shares = append(near.pairing.shares, least.key())
		least.pairing.servesSeveral = true
		return least, nil
	}
	return lc.classSession(RoutedSession)
}

// sharesRoutedSessions reports whether routed links from different client sessions share an onward
// session on this connection, or the next would.
func (lc *lockedConn) sharesRoutedSessions() bool {
	used := 0
	for _, s := range lc.ownSessions[RoutedSession] {
		if !s.s.Ended() && s.s.LinkCount() > 0 {
			used++
			if s.pairing.servesSeveral {
				return true
			}
		}
	}
	return used >= lc.maxRoutedSessions() || (used > 0 && lc.eng.FreeChannels() <= spareChannels)
}
