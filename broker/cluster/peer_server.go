package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// acceptPeers serves incoming connections until the listener is closed.
func (m *Member) acceptPeers() {
	for {
		c, err := m.opt.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			m.logThrottled("accept", "cannot accept a connection: %v", err)
			time.Sleep(50 * time.Millisecond)
			continue
		}
		c.SetDeadline(time.Now().Add(handshakeTimeout))
		m.handshakes.add(c)
		m.serving.Go(func() { m.servePeer(c) })
	}
}

// readHello completes the TLS handshake, if there is one, reads the hello into h, and removes c
// from the pending handshakes. It logs TLS failures, and sends an error to a peer that disagrees
// about the use of TLS.
func (m *Member) readHello(c net.Conn, h *hello) error {
	defer m.handshakes.remove(c)
	var err error
	if secured, ok := c.(*tls.Conn); ok {
		err = secured.Handshake()
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
			writeJSONLine(plain.Conn, reply{Error: "the peer requires TLS: give this member's brokerCluster an sslProfile"})
		}
		if err != nil {
			err = asTLSError(err)
		}
	}
	if err == nil {
		err = readJSONLine(c, h)
	}
	if err == errUsesTLS {
		writeJSONLine(c, reply{Error: err.Error()}) // the client sees that this is not TLS
	}
	if errors.Is(err, ErrTLS) {
		m.logRefusal(c, err)
	}
	return err
}

// logRefusal logs a refused connection, throttled for each remote host.
func (m *Member) logRefusal(c net.Conn, why error) {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	m.logThrottled(fmt.Sprint("from ", host, errors.Is(why, ErrTLS)), "refused a connection from %s: %v", c.RemoteAddr(), why)
}

// servePeer reads, authorizes and answers a hello. It then passes a Raft connection to the
// transport, and closes any other.
func (m *Member) servePeer(c net.Conn) {
	defer context.AfterFunc(m.netCtx, func() { c.SetDeadline(expiredDeadline) })()
	var h hello
	if err := m.readHello(c, &h); err != nil {
		c.Close()
		return
	}
	if err := m.authorize(c, &h); err != nil {
		r := reply{Member: m.opt.Member, Error: err.Error()}
		if errors.As(err, new(unlistedError)) {
			m.logRefusal(c, err)
			self := m.Status()
			r.Unlisted = self.inService() && h.Name == m.opt.Name && self.sameCluster(&Status{Cluster: h.Cluster})
			if r.Unlisted && self.Votes {
				r.Committed = self.Committed
			}
		}
		writeJSONLine(c, r)
		c.Close()
		return
	}
	r, err := m.handleHello(&h, c.RemoteAddr())
	if err != nil {
		r = &reply{Error: err.Error(), Leads: r != nil && r.Leads}
	}
	r.Member, r.Clocks, r.versionRange = m.opt.Member, m.clock.Report(), m.versionRange()
	if writeJSONLine(c, r) != nil || err != nil || h.Want != wantRaft {
		c.Close()
		return
	}
	c.SetDeadline(time.Time{})
	select {
	case m.raftConns.accepted <- c:
	case <-time.After(handshakeTimeout): // Raft has stopped meanwhile
		c.Close()
	case <-m.netCtx.Done():
		c.Close()
	}
}

// handleHello records another member's protocol version and executes its request, or returns why it
// is refused. With an error, the reply may be nil.
func (m *Member) handleHello(h *hello, from net.Addr) (*reply, error) {
	if h.Name != m.opt.Name {
		return nil, fmt.Errorf("member %s belongs to the cluster %q, not to %q", m.opt.Member, m.opt.Name, h.Name)
	}
	if err := (Peer{h.To, m.address()}).checkIs(m.opt.Member); err != nil {
		return nil, err
	}
	if err := m.versionRange().checkPeer("member "+m.opt.Member, h.versionRange, "member "+h.Member); err != nil {
		return nil, err
	}
	if h.Member != m.opt.Member && hasPeer(m.peers(), h.Member) {
		m.versions.set(h.Member, h.newest())
	}
	if h.Want == wantStatus {
		s := m.Status()
		return &reply{Status: &s}, nil
	}
	requestedBy := fmt.Sprintf("%s from %s", requester(h.Member, h.User), from)
	if h.Want == wantResync {
		return new(reply), m.acceptInvitation(h, requestedBy)
	}
	if ours := m.clusterID(); h.Cluster != "" && ours != "" && h.Cluster != ours {
		return nil, fmt.Errorf("member %s has the data of another cluster that is also called %q: its cluster id is %s, but %s has %s",
			m.opt.Member, m.opt.Name, ours, h.Member, h.Cluster)
	}
	if m.diskHung.Load() {
		return nil, m.errDiskHung()
	}
	if h.Want == wantStop {
		return new(reply), m.stopSelf(requestedBy)
	}
	node := m.raft.Load()
	if node == nil {
		return nil, fmt.Errorf("member %s is not ready: %s", m.opt.Member, m.Status().Why)
	}
	if h.Want == wantRaft {
		return new(reply), nil
	}
	id, address := raft.ServerID(h.About), raft.ServerAddress(h.Address)
	if h.About == "" {
		id = raft.ServerID(h.Member)
	}
	err := m.executeCommand(node, leaderCommand{want: h.Want, id: id, address: address, user: h.User, requestedBy: requestedBy})
	return &reply{Leads: node.State() == raft.Leader}, err
}

// maxHandshakes limits the incoming connections that have not sent their hello yet. It leaves the
// store most of the file descriptors that the router keeps for it.
const maxHandshakes = 64

// pendingHandshakes holds the incoming connections that have not sent their hello yet, oldest
// first. The oldest is closed at the limit, so idle connections cannot lock members out.
type pendingHandshakes struct {
	mu    sync.Mutex
	conns []net.Conn
}

// add registers c. At the limit it first evicts the oldest connection by expiring its deadline.
func (g *pendingHandshakes) add(c net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.conns) == maxHandshakes {
		g.conns[0].SetDeadline(expiredDeadline) // its goroutine closes it; Close could block on a TLS alert
		g.conns = slices.Delete(g.conns, 0, 1)
	}
	g.conns = append(g.conns, c)
}

func (g *pendingHandshakes) remove(c net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.conns = slices.DeleteFunc(g.conns, func(other net.Conn) bool { return other == c })
}
