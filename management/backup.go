package management

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/backupfile"
)

// The operations of a backup: BACKUP starts it, and the client repeats BACKUP-READ until the reply says done.
const (
	opBackup       = "BACKUP"
	opBackupRead   = "BACKUP-READ"
	opBackupCancel = "BACKUP-CANCEL"
)

const (
	maxBackups = 4
	// backupIdle is how long a backup waits for its client's next request.
	backupIdle = 30 * time.Second
	// backupPoll is how long BACKUP-READ may block the agent before it replies without data.
	backupPoll = 20 * time.Millisecond
)

var (
	errBackupCancelled = errors.New("the client cancelled it")
	errBackupAbandoned = fmt.Errorf("the client sent no request for %v", backupIdle)
	errBackupStopped   = errors.New("the router is stopping")
)

// A backupSession passes a backup from the goroutine that encodes it to the requests of one client, a chunk at a time.
type backupSession struct {
	connection uint64
	ctx        context.Context
	cancel     context.CancelCauseFunc
	idle       *time.Timer
	chunks     chan []byte // closed at the end
	err        error       // set before chunks is closed
}

// backupSessions are the sessions by their random id.
type backupSessions struct {
	mu   sync.Mutex
	byID map[string]*backupSession
}

// Write passes a copy of chunk to the client's next BACKUP-READ. It blocks while the previous chunk is unread, and fails once the
// session is cancelled.
func (s *backupSession) Write(chunk []byte) (int, error) {
	select {
	case s.chunks <- bytes.Clone(chunk):
		return len(chunk), nil
	case <-s.ctx.Done():
		return 0, s.ctx.Err()
	}
}

func backupOperations() map[string]func(*Agent, *Request) (any, error) {
	return map[string]func(*Agent, *Request) (any, error){opBackup: startBackup, opBackupRead: readBackup, opBackupCancel: cancelBackup}
}

// startBackup answers BACKUP: it starts to encode the broker's queues in the background, and returns the backupId.
func startBackup(a *Agent, req *Request) (any, error) {
	t, err := a.findTarget(req)
	if err != nil {
		return nil, err
	}
	if _, err := parseArguments(t.kind, opBackup, req); err != nil {
		return nil, err
	}
	name := t.text("name")
	b, member := a.server.Broker(name), a.server.Cluster(name)
	if b == nil || t.text("dataDir") == "" {
		return nil, badRequest("The broker '%s' has no store: its queues exist only in memory and cannot be backed up", name)
	}
	id, s, err := a.backups.open(req.From.Connection)
	if err != nil {
		return nil, err
	}
	h := backupfile.Header{Router: a.routerID, Release: a.version, Broker: name}
	a.goroutines.Go(func() {
		defer close(s.chunks)
		if member != nil {
			s.err = member.Backup(s.ctx, h, s)
		} else {
			s.err = b.Backup(s.ctx, h, s)
		}
		if s.err != nil && s.ctx.Err() != nil {
			a.warningf("Backup of broker %s ended early: %v", name, context.Cause(s.ctx))
		}
	})
	a.goroutines.Go(func() {
		select {
		case <-a.stop:
			s.cancel(errBackupStopped)
		case <-s.ctx.Done():
		}
		a.backups.remove(id)
	})
	return amqp.Map{{Key: "backupId", Value: id}}, nil
}

// readBackup answers BACKUP-READ with the next chunk, which is empty if none is ready within backupPoll. The reply that says done,
// or that reports the backup's failure, ends the session.
func readBackup(a *Agent, req *Request) (any, error) {
	id, s, err := a.backups.find(a, req, opBackupRead)
	if err != nil {
		return nil, err
	}
	s.idle.Reset(backupIdle)
	chunk, more := []byte{}, true
	select {
	case next, ok := <-s.chunks:
		if more = ok; ok {
			chunk = next
		}
	case <-time.After(backupPoll):
	}
	if !more {
		s.cancel(io.EOF)
		a.backups.remove(id)
		if s.err != nil {
			return nil, internalError("The backup failed: %s", oneLine(s.err))
		}
	}
	return amqp.Map{{Key: "data", Value: chunk}, {Key: "done", Value: !more}}, nil
}

func cancelBackup(a *Agent, req *Request) (any, error) {
	id, s, err := a.backups.find(a, req, opBackupCancel)
	if err != nil {
		return nil, err
	}
	s.cancel(errBackupCancelled)
	a.backups.remove(id)
	return amqp.Map{}, nil
}

// find returns the session that a request names. Only the connection that started it may use it.
func (b *backupSessions) find(a *Agent, req *Request, op string) (string, *backupSession, error) {
	args, err := parseArguments(a.kindOf("broker"), op, req)
	if err != nil {
		return "", nil, err
	}
	id, _ := args["backupId"].(string)
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.byID[id]
	if s == nil || s.connection != req.From.Connection {
		return "", nil, notFound("This connection has no backup with that backupId; a backup is cancelled after %v without a request", backupIdle)
	}
	return id, s, nil
}

// open registers a session for a connection and returns it with its id. It fails if maxBackups are running.
func (all *backupSessions) open(connection uint64) (string, *backupSession, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.byID) >= maxBackups {
		return "", nil, badRequest("%d backups are running already: try again when one has ended", maxBackups)
	}
	id, s := rand.Text(), &backupSession{connection: connection, chunks: make(chan []byte, 1)}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.idle = time.AfterFunc(backupIdle, func() { s.cancel(errBackupAbandoned) })
	if all.byID == nil {
		all.byID = map[string]*backupSession{}
	}
	all.byID[id] = s
	return id, s, nil
}

func (all *backupSessions) remove(id string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.byID[id]; s != nil {
		s.idle.Stop()
		delete(all.byID, id)
	}
}
