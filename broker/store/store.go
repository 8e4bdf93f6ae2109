package store

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/broker/internal/latency"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/problem"
)

// Options configure a [Store]. With the zero value, every operation is synced to disk before it is
// reported as done.
type Options struct {
	// Interval, if not 0, is how long the fsync of completed operations may be delayed. A power
	// failure can lose that much; a crash of the process loses nothing.
	Interval time.Duration

	// Memory is how many bytes of payloads Load returns with their messages. The remaining payloads
	// are available from Read.
	Memory int64

	// Reserve is how many bytes should stay free on the disk; 0 = [reserveFor] its size. See [Store.Full].
	Reserve int64

	// Free, if not nil, replaces statfs as the source of the free bytes on a directory's disk.
	Free func(dir string) (int64, error)

	// Replica means that the owner repeats the operations after the store's recorded log position
	// ([Store.Mark]) when it has opened the store. The recovery of the journals then ends before a
	// damaged commit, instead of skipping its damaged operations.
	Replica bool

	// Indexed enables [Store.Definition] and [Store.ChangedSince], which take memory for each
	// queue.
	Indexed bool

	// CompactionTurn, if not nil, grants permission to compact the file, so that a cluster can let
	// one member compact at a time. It is called every second while a compaction is due, and must
	// not block. The compaction starts when ok is true, and calls end when it has ended.
	CompactionTurn func() (end func(), ok bool)

	// Logf, if not nil, receives log lines for the operator.
	Logf func(format string, args ...any)
	// Problems, if not nil, gets the store's incidents.
	Problems *problem.List

	// Fault, if not nil, is called before each [Step]. If it returns an error, the step fails with
	// that error. Tests use it to simulate failing disks, stalls and crashes.
	Fault func(Step) error
}

func (o Options) withDefaults(dir string) Options {
	if o.Logf == nil {
		o.Logf = func(string, ...any) {}
	}
	if o.Fault == nil {
		o.Fault = func(Step) error { return nil }
	}
	if o.CompactionTurn == nil {
		o.CompactionTurn = func() (func(), bool) { return func() {}, true }
	}
	if o.Free == nil {
		o.Free = diskio.FreeBytes
	}
	if o.Reserve == 0 {
		size, _ := diskio.SizeOfDisk(dir) // a fault shows when the files are opened
		o.Reserve = reserveFor(size)
	}
	return o
}

// A Step is a point at which Options.Fault can inject a fault.
type Step string

// The steps of a commit, and the flush of a journal to the file (StepCarry).
const (
	StepWrite Step = "write"
	StepSync  Step = "sync"
	StepDone  Step = "done"
	StepCarry Step = "carry"
)

// StepCompact comes before each step of a compaction, including the one that replaces the file.
const StepCompact Step = "compact"

// Bounds of one commit. A batch is never divided, so a single one may exceed them.
const (
	maxCommitOps   = 4096
	maxCommitBytes = 8 << 20
)

// FullReserve is the default reserve on a large disk, in bytes.
const FullReserve = 128 << 20

// minReserve is the default reserve on a small disk. It still lets consumers empty a full store.
const minReserve = 16 << 20

// reserveFor returns how many bytes should stay free on a disk of that size, which is 0 if it is unknown.
func reserveFor(disk int64) int64 {
	if disk == 0 {
		return FullReserve
	}
	return min(max(disk/16, minReserve), FullReserve)
}

// ErrClosed is the result of operations after Close.
var ErrClosed = errors.New("the store is closed")

// A Store holds a broker's durable queues on disk. Its methods are safe for concurrent use.
type Store struct {
	dir         string
	opt         Options
	lock        *os.File
	dirFile     *os.File         // the directory, kept open so that syncing it needs no new descriptor
	watermark   diskio.Watermark // the last commit that was synced
	file        *dbFile
	backups     backups
	compactions compactions
	names       nameList
	latent      latentDamage
	declared    atomic.Uint64 // counts changes of queue definitions
	skipped     atomic.Int64  // damaged messages that the last Load skipped
	incomplete  atomic.Bool   // a message was quarantined (see Incomplete); stored by each flush
	wake        chan struct{} // signalled when the committer has new work
	quit        chan struct{} // closed by StopWaiting, to end the waits for disk space
	quitOnce    sync.Once
	stopped     chan struct{} // closed when the committer exits
	closeErr    error         // the result of Close; set before stopped is closed

	deleted      atomic.Bool  // one of its files is no longer in the directory
	full         atomic.Bool  // the disk is short of space; set by checkSpace
	spaceWaiters atomic.Int32 // writes that wait for disk space
	available    atomic.Int64 // free bytes on the disk
	capacity     atomic.Int64 // bytes of messages that the disk can take; see Fits
	queued       atomic.Int64 // bytes of the batches that are not committed yet

	journalMu sync.RWMutex              // guards current, other, their changes, queues, definitions and mark against readers
	current   *journal                  // receives the commits
	other     *journal                  // the second journal, which is being flushed or is empty
	queues    map[queue.ID]*queueRecord // current state of the durable queues; only the committer writes it
	mark      []byte                    // the caller's log position from the last Replicate that was applied

	definitions definitionIndex // indexes the definitions in queues

	mu      sync.Mutex // guards the fields below
	waiting []batch
	closing bool
	ended   bool // the committer has taken its last batch
	stats   Stats
	latency latency.Histogram
}

// A batch is one atomic unit of work for the committer: a call of Apply, Replicate, Checkpoint or
// MarkComplete, or damaged messages to quarantine.
type batch struct {
	ops             []queue.Op
	frames          iter.Seq2[[]byte, error] // already encoded operations, in chunks of whole frames; nil = none
	demand          spaceDemand
	dequeuesWritten bool // the batch's dequeues were committed early, to free disk space; see commitAcknowledgements
	mark            []byte
	damaged         []messageRef
	lazy            bool // done may be called before the sync; see ApplyLazily
	complete        bool // committing the batch clears the store's record of a quarantined message; see MarkComplete
	checkpoint      bool // done is called when this and all earlier batches are flushed to the file
	awaitsFlush     bool // done is called when no flush is running; see AfterFlush
	done            func(error)
}

// A messageRef identifies a message.
type messageRef struct {
	queue queue.ID
	seq   queue.Seq
}

// Open opens the store in dir, and creates it if necessary. The directory is locked until Close.
func Open(dir string, o Options) (*Store, error) {
	if err := diskio.MakeDir(dir); err != nil {
		return nil, err
	}
	s := &Store{dir: dir, opt: o.withDefaults(dir), wake: make(chan struct{}, 1), quit: make(chan struct{}), stopped: make(chan struct{})}
	c, err := s.open()
	if err != nil {
		s.closeFiles()
		if errors.Is(err, ErrDamaged) && fileLength(filepath.Join(dir, fileName)) > 0 {
			err = fmt.Errorf("%w; to recover the readable messages, run: %s", err,
				safetext.NewCommand("qdcluster", "store").Option("--salvage", dir).Option("--into", "NEWDIR"))
		}
		return nil, err
	}
	go c.run()
	return s, nil
}

// open locks the directory, opens the file and the journals, and recovers the journals' commits. It
// returns the committer, not yet running. After an error, the caller must call closeFiles.
func (s *Store) open() (c *committer, err error) {
	if s.lock, err = LockDir(s.dir); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkFinished(s.dir), refuseVanishedFile(s.dir)); err != nil {
		return nil, err
	}
	if s.dirFile, err = os.Open(s.dir); err != nil {
		return nil, err
	}
	var check *fileCheck
	if s.file, check, err = openFile(filepath.Join(s.dir, fileName)); err != nil {
		return nil, err
	}
	if check.Fallback {
		s.logIncident("%s: one of the two meta pages is damaged; the other is used", s.file.path)
	}
	if s.latent.init(check.damaged); len(check.damaged) > 0 {
		s.logIncident("%s has damage in %d of its records", s.file.path, len(check.damaged))
	}
	c = &committer{store: s, backgroundDone: make(chan error, 1)}
	if err := c.readFile(); err != nil {
		return nil, fmt.Errorf("%s: %w", s.file.path, err)
	}
	if err := c.openJournals(); err != nil {
		return nil, err
	}
	if err := c.recoverJournals(); err != nil {
		return nil, err
	}
	if err := c.markOpen(); err != nil {
		return nil, err
	}
	if s.watermark, err = diskio.OpenWatermark(filepath.Join(s.dir, watermarkName)); err != nil {
		return nil, err
	}
	s.watermark.Set(c.salt, c.number) // this also allocates its space
	s.updateNames()
	s.replenishReserves()
	return c, nil
}

// closeFiles closes the files that are open, and so unlocks the directory. Backups are refused from
// then on.
func (s *Store) closeFiles() error {
	s.backups.refuse(ErrClosed)
	errs := []error{s.watermark.Close()}
	for _, j := range []*journal{s.current, s.other} {
		if j != nil {
			errs = append(errs, j.file.Close())
		}
	}
	if s.file != nil {
		errs = append(errs, s.file.close())
	}
	if s.dirFile != nil {
		errs = append(errs, s.dirFile.Close())
	}
	if s.lock != nil {
		errs = append(errs, UnlockDir(s.lock))
	}
	return errors.Join(errs...)
}

// Apply commits ops atomically, after those of earlier calls, and then calls done with the result.
// Apply does not block. The done functions are called from one goroutine, in the order of the calls
// of Apply; until then, ops and the data that they point to must not change. After Close, done gets
// [ErrClosed].
func (s *Store) Apply(ops []queue.Op, done func(error)) {
	ops = SharePayloads(ops)
	s.enqueue(batch{ops: ops, demand: demandOf(ops), done: done})
}

// ApplyLazily commits operations whose durability is not promised to a client. done is called after
// the write, so they survive a crash of the process. They are synced with the next commit, or after
// lazySyncDelay.
func (s *Store) ApplyLazily(ops []queue.Op, done func(error)) {
	ops = SharePayloads(ops)
	s.enqueue(batch{ops: ops, demand: demandOf(ops), lazy: true, done: done})
}

// AfterFlush calls done when the earlier operations are committed, and the flush that then runs has
// ended. Commits stall while the journal is full and a flush is running, so a caller that fills the
// journal quickly should wait for this.
func (s *Store) AfterFlush(done func(error)) {
	s.enqueue(batch{awaitsFlush: true, lazy: true, done: done})
}

const lazySyncDelay = 10 * time.Millisecond

// enqueue passes b to the committer. If the store has closed, b.done gets ErrClosed on a new
// goroutine.
func (s *Store) enqueue(b batch) {
	s.mu.Lock()
	ended := s.ended
	if !ended {
		s.waiting = append(s.waiting, b)
		s.queued.Add(b.demand.journal)
	}
	s.mu.Unlock()
	if ended {
		go b.done(ErrClosed)
		return
	}
	s.wakeCommitter()
}

func (s *Store) wakeCommitter() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Close commits the pending operations and unlocks the directory. It must be called only once.
func (s *Store) Close() error {
	s.StopWaiting()
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	s.wakeCommitter()
	<-s.stopped
	return s.closeErr
}
