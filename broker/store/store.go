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

	"qdrouter/broker/queue"
)

// Options say how a store works. The zero value has every operation on the disk before it is done.
type Options struct {
	// Interval, if not 0, is how long operations that were reported done may be on their way to the disk: so much is lost
	// when the power fails. Nothing is when only the process ends.
	Interval time.Duration

	// Memory is how many octets of payloads Load gives with their messages; the others are to be read when wanted.
	Memory int64

	// Reserve is how many octets are to stay free on the disk; 0 = 128 MiB. See [Store.Full].
	Reserve int64

	// Free, if not nil, says in place of the system how many octets are free on the disk of a directory.
	Free func(dir string) (int64, error)

	// Logf, if not nil, is told what an operator should know.
	Logf func(format string, args ...any)

	// Fault, if not nil, is called before each step of the committer; an error takes the place of the step. Tests make
	// disks fail with it, or stand still, and processes end.
	Fault func(Step) error
}

func (o Options) withDefaults() Options {
	if o.Logf == nil {
		o.Logf = func(string, ...any) {}
	}
	if o.Fault == nil {
		o.Fault = func(Step) error { return nil }
	}
	if o.Free == nil {
		o.Free = free
	}
	if o.Reserve == 0 {
		o.Reserve = defaultReserve
	}
	return o
}

// A Step is a moment at which a store may be hit.
type Step string

// The steps of a commit, and that of carrying a journal over to the file.
const (
	StepWrite Step = "write"
	StepSync  Step = "sync"
	StepDone  Step = "done"
	StepCarry Step = "carry"
)

// StepCompact comes when a compacted copy is about to replace the file.
const StepCompact Step = "compact"

// Bounds of one commit. A batch is never divided, so a single one may exceed them.
const (
	maxOps   = 4096
	maxBytes = 8 << 20
)

const defaultReserve = 128 << 20

// ErrClosed is what operations get that come after Close.
var ErrClosed = errors.New("the store is closed")

// A Store is the part of a broker that is on disk.
type Store struct {
	dir      string
	opt      Options
	lock     *os.File
	file     *file
	backups  backups
	declared atomic.Uint64 // changes of definitions
	skipped  atomic.Int64  // see Skipped
	wake     chan struct{} // holds one token when there is something new for the committer
	quit     chan struct{} // closed by StopWaiting
	quitOnce sync.Once
	stopped  chan struct{} // closed by the committer at its end
	closed   error         // what went wrong in closing; set before stopped is closed

	deleted      atomic.Bool  // one of its files is no longer in the directory
	full         atomic.Bool  // as checkSpace has decided
	exhausted    atomic.Int32 // writes that wait for disk space
	available    atomic.Int64 // free bytes on the disk
	capacity     atomic.Int64 // bytes of messages that the disk can take; see Fits
	queued       atomic.Int64 // bytes of the batches that are not committed yet
	compactAfter time.Time    // no compaction before this; owned by the goroutine that writes the file

	journals sync.RWMutex         // guards what changes of the journals say, the queues and the mark, against who reads them
	current  *journal             // commits go there
	other    *journal             // is carried over, or has nothing
	queues   map[queue.ID]*stored // durable ones, as they are now; the committer's
	mark     []byte               // the last one that was applied

	mu      sync.Mutex // guards what follows
	waiting []batch
	closing bool
	ended   bool // nobody commits any more
	stats   Stats
	latency latency
}

// A batch is what one call of Apply or Replicate brought, or messages that were found damaged.
type batch struct {
	ops        []queue.Op
	frames     iter.Seq2[[]byte, error] // chunks of whole frames; nil = none
	demand     demand
	ahead      bool // see commitAcknowledgements
	mark       []byte
	damaged    []place
	lazy       bool // see ApplyLazily
	checkpoint bool // done is called when it is in the file, with all before
	done       func(error)
}

// A place is where a message is.
type place struct {
	queue queue.ID
	seq   queue.Seq
}

// Open opens the store in dir, and makes it if it is not there. Nobody else can open it until Close.
func Open(dir string, o Options) (*Store, error) {
	if err := makeDir(dir); err != nil {
		return nil, err
	}
	s := &Store{dir: dir, opt: o.withDefaults(), wake: make(chan struct{}, 1), quit: make(chan struct{}), stopped: make(chan struct{})}
	c, err := s.open()
	if err != nil {
		s.release()
		if errors.Is(err, ErrDamaged) && length(filepath.Join(dir, fileName)) > 0 {
			err = fmt.Errorf("%w; to recover the readable messages, run: qdcluster store --salvage %s --into NEWDIR", err, dir)
		}
		return nil, err
	}
	go c.run()
	return s, nil
}

func (s *Store) open() (c *committer, err error) {
	if s.lock, err = lockDir(s.dir); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkFinished(s.dir), refuseVanishedFile(s.dir)); err != nil {
		return nil, err
	}
	if s.file, err = openFile(filepath.Join(s.dir, fileName)); err != nil {
		return nil, err
	}
	c = &committer{store: s, carried: make(chan error, 1)}
	if err := c.readFile(); err != nil {
		return nil, fmt.Errorf("%s: %w", s.file.path, err)
	}
	if err := c.openJournals(); err != nil {
		return nil, err
	}
	if err := c.recover(); err != nil {
		return nil, err
	}
	if err := c.markOpen(); err != nil {
		return nil, err
	}
	s.replenish()
	return c, nil
}

// release closes what is open.
func (s *Store) release() error {
	s.backups.refuse(ErrClosed)
	var errs []error
	for _, j := range []*journal{s.current, s.other} {
		if j != nil {
			errs = append(errs, j.file.Close())
		}
	}
	if s.file != nil {
		errs = append(errs, s.file.close())
	}
	if s.lock != nil {
		errs = append(errs, s.lock.Close())
	}
	return errors.Join(errs...)
}

// Apply commits ops as a whole, after those of earlier calls, and then calls done, with an error if they are not on
// the disk. The calls of done come from one goroutine, in the order of those of Apply; until then ops and what they
// point to must not change. Apply itself does not wait. After Close there is only [ErrClosed].
func (s *Store) Apply(ops []queue.Op, done func(error)) {
	s.enqueue(batch{ops: ops, demand: demandOf(ops), done: done})
}

// ApplyLazily is Apply for what nobody is promised. It is done when it is written, and so outlives the process; it is on the disk
// with the next commit, or after lazySync.
func (s *Store) ApplyLazily(ops []queue.Op, done func(error)) {
	s.enqueue(batch{ops: ops, demand: demandOf(ops), lazy: true, done: done})
}

const lazySync = 10 * time.Millisecond

// enqueue leaves b to the committer.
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
	s.nudge()
}

func (s *Store) nudge() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Close commits what waits and lets go of the directory. It is called once.
func (s *Store) Close() error {
	s.StopWaiting()
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	s.nudge()
	<-s.stopped
	return s.closed
}
