package broker

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// Volatile nodes (temporary queues and non-durable subscriptions) keep their messages in memory.
// Before a planned change of leader or an orderly stop, the broker stores the messages of the
// volatile nodes whose bindings may reattach. Each becomes a message of the record handoverName: a
// digest of the node's name, the message's own fields, and its payload.

const handoverName = queuelink.InternalPrefix + "handover"

// StoreVolatile prepares a planned change of leader. It stores the messages of temporary queues and
// non-durable subscriptions for the next leader, and which messages were never sent. The router
// must be disconnected. If the leadership stays, call [Broker.DiscardVolatile]. An error means that
// there are such nodes, and that their messages may not be stored.
func (b *Broker) StoreVolatile() error {
	began := time.Now()
	b.stopJobs() // a later commit would add to nodes that have been stored
	complete := b.awaitPendingBatches()
	err := b.commitHandover(began)
	if err == nil && !complete { // the batches that were pending are applied now, and may have added messages
		err = b.commitHandover(began)
	}
	return err
}

func (b *Broker) commitHandover(began time.Time) error {
	size := 0
	err := b.execute(func(k *core) error {
		k.retractAllOffers()
		size = k.resume.storeVolatile(k)
		return nil
	})
	if size == 0 {
		return nil
	}
	for err == errDiskTimeout && time.Since(began) < timing.Handover {
		err = b.execute(func(k *core) error {
			k.confirmLeadership() // this batch commits only after the earlier batches
			return nil
		})
	}
	if err == errDiskTimeout {
		return fmt.Errorf("the cluster has not stored their %d bytes within %v", size, time.Since(began).Round(time.Second))
	}
	return err
}

// awaitPendingBatches waits until the store batches that were submitted are applied, for at most
// diskTimeout. They may have messages of temporary nodes and non-durable subscriptions too.
func (b *Broker) awaitPendingBatches() (complete bool) {
	applied := make(chan struct{})
	k := b.lock()
	// A refused message or commit leaves its queues in a batch without operations, which only a callback gets submitted.
	pending := k.progress.pending > 0 || len(k.storeBatch.nodes) > 0
	if pending {
		k.storeBatch.callbacks = append(k.storeBatch.callbacks, func(error) { close(applied) })
	}
	k.unlock()
	if !pending {
		return true
	}
	select {
	case <-applied:
		return true
	case <-time.After(diskTimeout):
		return false
	}
}

// DiscardVolatile deletes the in-memory messages that [Broker.StoreVolatile] has stored, so that a
// later leader does not restore messages that have been consumed since.
func (b *Broker) DiscardVolatile() error {
	return b.execute(func(k *core) error {
		k.turns.resumeJobs(k)
		k.deleteRecord(handoverName)
		return nil
	})
}

// storeVolatile proposes the record that passes the in-memory messages of temporary nodes and
// non-durable subscriptions to the next broker, and returns about its size in bytes, or 0 if no
// node needs it.
func (x *resumption) storeVolatile(k *core) (size int) {
	if !k.hasLedger() || k.diskFull || k.nodes[handoverName] != nil {
		return 0
	}
	k.deleteRecord(handoverName)
	kept := map[*node]bool{}
	for b := range x.volatileBindings() {
		if n := b.n; !kept[n] {
			kept[n] = true
			if k.records[handoverName] == nil { // even an empty record shows the next broker that no messages were lost
				k.declareHandover()
			}
			key := handoverKey(n)
			size += len(key)
			for seq, m := range n.q.Waiting(0) {
				content := appendHandedOver(nil, key, seq, &m)
				k.appendToRecord(handoverName, content)
				size += len(content)
			}
		}
	}
	for _, r := range x.senders {
		if r.volatile {
			r.markAllStored(k)
		}
	}
	k.ledger.write(k)
	return size
}

// volatileBindings yields the client links that may reattach to a temporary node or non-durable
// subscription after a restart or a change of leader.
func (x *resumption) volatileBindings() iter.Seq[*binding] {
	return func(yield func(*binding) bool) {
		for _, b := range x.bindings {
			if b.entry.page != nil && b.keepsNode() && b.n.isVolatile() && !b.n.q.Gone() && !yield(b) {
				return
			}
		}
	}
}

// declareHandover creates the internal queue that passes in-memory messages to the next leader or
// process. In a cluster, its definition names the current leader's epoch.
func (k *core) declareHandover() {
	d := queue.Definition{Name: handoverName, Durable: true}
	if k.cluster != nil {
		_, epoch := k.cluster.Epochs()
		d.Feed.Origin = strconv.FormatUint(epoch, 10)
	}
	k.declareRecord(d)
}

// isStaleHandover reports whether the record of the previous broker's in-memory messages is too old
// to restore, because clients may since have been served without its messages. A store that release
// 0.2.0 has used in between still has the record.
func (k *core) isStaleHandover(record *queue.Queue) bool {
	if k.cluster != nil {
		if previous, _ := k.cluster.Epochs(); record.Definition.Feed.Origin == strconv.FormatUint(previous, 10) {
			return false
		}
	}
	return k.opts.Store != nil && record.Stats().Count > 0 && k.now-record.Stats().Oldest > timing.NodeGrace.Milliseconds()
}

// handoverKey returns a digest of the node's name, which identifies the node in each message of the
// record that passes in-memory messages to the next broker. The name itself can be much longer than
// a message.
func handoverKey(n *node) string {
	sum := sha256.Sum256([]byte(n.q.Definition.Name))
	return string(sum[:16])
}

// The flags of a message that is stored for the next leader or process.
const (
	handedDurable = 1 << iota
	handedReturned
)

func appendHandedOver(b []byte, key string, seq queue.Seq, m *queue.Message) []byte {
	var flags uint64
	for bit, set := range []bool{m.Durable, m.Returned} {
		if set {
			flags |= 1 << bit
		}
	}
	b = appendSized(slices.Grow(b, len(key)+len(m.Annotations)+len(m.Payload)+64), key)
	for _, v := range []uint64{
		uint64(seq), flags, uint64(m.DeliveryCount), uint64(m.Priority), uint64(m.Format), uint64(m.Expires), uint64(m.Arrived),
		uint64(m.Suspect),
	} {
		b = binary.AppendUvarint(b, v)
	}
	return append(appendSized(b, m.Annotations), m.Payload...)
}

func parseHandedOver(b []byte) (key string, seq queue.Seq, m *queue.Message) {
	text, b := cutSized(b)
	var v [8]uint64
	for i := range v {
		v[i], b = cutUvarint(b)
	}
	m = &queue.Message{
		Durable: v[1]&handedDurable != 0, Returned: v[1]&handedReturned != 0, Suspect: uint8(v[7]),
		DeliveryCount: uint32(v[2]), Priority: uint8(v[3]), Format: uint32(v[4]), Expires: int64(v[5]), Arrived: int64(v[6]),
	}
	m.Annotations, m.Payload = cutSized(b)
	if len(m.Annotations) == 0 {
		m.Annotations = nil
	}
	m.Size = uint32(len(m.Payload))
	return string(text), queue.Seq(v[0]), m
}

// presettledMemory is how long after a presettled message CheckHandover expects further ones, in
// milliseconds. Checking the attached links is not enough, because a sender may attach a new link
// for each message.
const presettledMemory = 10 * 60 * 1000

const cannotResume = "that cannot be resumed, such as a waypoint, a routed link or one behind a router of Qpid Dispatch"

// CheckHandover returns an error if a planned change of leader could lose or repeat messages, or
// end a client's link.
func (b *Broker) CheckHandover() error {
	k := b.lock()
	defer k.unlock()
	switch {
	case len(k.conns) > 1: // the router's own connection does not count
		return errors.New("the clients of a listener with role broker would lose their connections")
	case k.elapsed < k.presettledUntil:
		return errors.New("a sender has sent presettled messages lately, and the next ones could be lost")
	case k.diskFull:
		return errors.New("a disk is full")
	}
	for c := range k.conns {
		routed := false
		c.eachLink(func(l *inLink) {
			routed = routed || (l.n == nil && l.record == nil && !l.control && l.claimant == "")
		}, func(*outLink) {})
		if routed {
			return errors.New("it has a sender " + cannotResume)
		}
	}
	var first, obstacle string // the lowest name, so that the error does not vary
	for name, n := range k.nodes {
		if why := handoverObstacle(k, n); why != "" && (first == "" || name < first) {
			first, obstacle = name, why
		}
	}
	if first != "" {
		return fmt.Errorf("%q %s", first, obstacle)
	}
	return nil
}

func handoverObstacle(k *core, n *node) string {
	switch {
	case n.bridge != nil || n.role == queue.Log: // replication resumes by itself
		return ""
	case !n.outlastsLeader():
		return "is not durable, and would lose its messages"
	case n.flowStopped || len(n.parked.messages) > 0 || n.room(k) == 0:
		return "is full, and presettled messages that wait for it would be lost"
	}
	for _, l := range n.senders {
		if l.counts.Presettled > 0 {
			return "has a sender of presettled messages, which could be lost"
		}
		if l.record == nil {
			return "has a sender " + cannotResume
		}
	}
	for l := range n.receivers {
		if !l.resumes && l.forward == nil {
			return "has a consumer " + cannotResume
		}
	}
	return ""
}
