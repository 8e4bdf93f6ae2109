package logging

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/syslog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// An outputError reports that a log file cannot be opened.
type outputError struct {
	Path string
	Err  error
}

func (e *outputError) Error() string {
	return fmt.Sprintf("Configuration: Failed to open log file '%s'", e.Path)
}

// Unwrap returns the underlying error.
func (e *outputError) Unwrap() error { return e.Err }

// A syslogWriter is the part of *syslog.Writer that is used.
type syslogWriter interface {
	Debug(string) error
	Info(string) error
	Notice(string) error
	Warning(string) error
	Err(string) error
	Crit(string) error
	Close() error
}

// An opener gives access to the outputs of the system.
type opener struct {
	stdout, stderr io.Writer
	file           func(path string) (io.WriteCloser, error)
	syslog         func() (syslogWriter, error)
}

func systemOpener() opener {
	return opener{
		stdout: os.Stdout,
		stderr: os.Stderr,
		file:   openFile,
		syslog: func() (syslogWriter, error) {
			return syslog.New(syslog.LOG_DAEMON|syslog.LOG_INFO, filepath.Base(os.Args[0]))
		},
	}
}

// errBlockDevice refuses a log that would overwrite a disk. Character devices, such as /dev/null and terminals, are allowed.
var errBlockDevice = errors.New("is a block device")

// openFile opens a log file. A named pipe without a reader must neither block nor fail, so it is opened read-write, which Linux
// always allows.
func openFile(path string) (io.WriteCloser, error) {
	flags := os.O_APPEND | os.O_CREATE | os.O_WRONLY | syscall.O_NOCTTY
	switch info, err := os.Stat(path); {
	case err != nil:
	case info.Mode().Type() == os.ModeDevice:
		return nil, errBlockDevice
	case info.Mode().Type() == os.ModeNamedPipe:
		flags = os.O_RDWR
	}
	return os.OpenFile(path, flags, 0o640) // traces include message contents
}

// CheckOutput checks that an output can be opened, without creating a file. The error is an *outputError.
func CheckOutput(path string) error {
	var err error
	info, missing := os.Stat(path)
	switch {
	case path == "stderr" || path == "stdout":
	case path == "syslog":
		var w syslogWriter
		if w, err = systemOpener().syslog(); err == nil {
			err = w.Close()
		}
	case path == "":
		err = syscall.ENOENT
	case missing != nil:
		err = syscall.Access(filepath.Dir(path), mayWrite|mayEnter)
	case info.IsDir():
		err = syscall.EISDIR
	case info.Mode().Type() == os.ModeDevice:
		err = errBlockDevice
	default:
		err = syscall.Access(path, mayWrite)
	}
	if err != nil {
		return &outputError{Path: path, Err: err}
	}
	return nil
}

// Mode bits of access(2).
const (
	mayEnter = 1
	mayWrite = 2
)

const (
	// queueMax limits the bytes queued for an output; as many again may be in the current write. Further lines are dropped and
	// counted.
	queueMax = 4 << 20

	// openLimit is the timeout for opening an output, so that a hung disk cannot block management forever.
	openLimit = 5 * time.Second

	// flushLimit is how long shutdown, or a change of outputs, waits for queued lines to be written.
	flushLimit = time.Second
)

var errOpenTimeout = errors.New("timed out opening the output")

// A queue holds lines that have not been written yet.
type queue struct {
	text  []byte
	lines []line
}

// A line is one event in a queue's text. It may contain newlines.
type line struct {
	module *Module
	level  Level
	end    int // offset in queue.text
}

// A sink is one output, shared by all modules that name it (CFG G4). Callers append lines to its queue, and a writer goroutine runs
// while the queue is not empty. A blocked output therefore loses lines but never blocks a caller.
type sink struct {
	path   string
	syslog bool
	stderr io.Writer
	main   *Module // reports lost lines

	// Owned by the writer goroutine, or by the sink's creator until the writer starts.
	file io.WriteCloser // nil unless path is a file; nil after a write error
	log  syslogWriter   // nil unless path is "syslog"; nil after a write error
	out  io.Writer      // stdout or stderr; used if file and log are nil

	mu      sync.Mutex // guards the fields below; never held while writing
	waiting queue
	spare   queue
	lost    uint64        // lines dropped since waiting filled up
	writer  chan struct{} // closed when the writer ends; nil when there is none
	closing bool          // the writer closes the output once the queue is empty
	err     error         // result of closing the output
	failure error         // why stderr has replaced the output
}

// newSink opens an output, within openLimit.
func newSink(path string, open opener, main *Module) (*sink, error) {
	type result struct {
		s   *sink
		err error
	}
	opened := make(chan result)
	late := make(chan struct{})
	go func() {
		s := &sink{path: path, main: main, out: open.stderr, stderr: open.stderr}
		err := s.openOutput(open)
		select {
		case opened <- result{s, err}:
		case <-late:
			if err == nil {
				s.closeOutput()
			}
		}
	}()
	limit := time.NewTimer(openLimit)
	defer limit.Stop()
	select {
	case r := <-opened:
		return r.s, r.err
	case <-limit.C:
		close(late)
		return nil, errOpenTimeout
	}
}

func (s *sink) openOutput(open opener) (err error) {
	switch s.path {
	case "stderr":
	case "stdout":
		s.out = open.stdout
	case "syslog": // without a syslog daemon, as in a container, the lines go to stderr
		var none error
		if s.log, none = open.syslog(); none != nil {
			s.log = nil
			s.waiting.text = s.main.appendNotice(nil, s, Warning, fmt.Sprintf("Syslog is unavailable, logging to stderr instead: %v", none))
			s.waiting.lines = []line{{s.main, Warning, len(s.waiting.text)}}
			break
		}
		s.syslog = true
	default:
		s.file, err = open.file(s.path)
	}
	return err
}

func (s *sink) closeOutput() (err error) {
	if s.file != nil {
		err = s.file.Close()
	}
	if s.log != nil {
		err = s.log.Close()
	}
	s.file, s.log = nil, nil
	return err
}

// add queues the text of one event. After one line is dropped, all are dropped until the writer takes the queue, so that the log
// has a single gap and can mark it.
func (s *sink) add(m *Module, l Level, text []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lost > 0 || len(s.waiting.text)+len(text) > queueMax {
		s.lost++
		m.lost.Add(1)
		return
	}
	s.waiting.text = append(s.waiting.text, text...)
	s.waiting.lines = append(s.waiting.lines, line{m, l, len(s.waiting.text)})
	s.startLocked()
}

func (s *sink) startLocked() {
	if s.writer == nil {
		s.writer = make(chan struct{})
		go s.writeLoop()
	}
}

// writeLoop is the writer goroutine. It exits when the queue is empty.
func (s *sink) writeLoop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		q, lost := s.waiting, s.lost
		switch {
		case len(q.lines) > 0:
			s.waiting, s.spare, s.lost = s.spare, queue{}, 0
			s.mu.Unlock()
			if lost > 0 {
				q.text = s.main.appendNotice(q.text, s, Warning, fmt.Sprintf("%d lines lost here: writing to %s was too slow", lost, s.path))
				q.lines = append(q.lines, line{s.main, Warning, len(q.text)})
			}
			s.writeBatch(q)
			s.mu.Lock()
			if cap(q.text) <= spareMax {
				s.spare = queue{q.text[:0], q.lines[:0]}
			}
		case s.closing:
			s.closing = false
			s.mu.Unlock()
			err := s.closeOutput()
			s.mu.Lock()
			s.err = err
		default:
			close(s.writer)
			s.writer = nil
			return
		}
	}
}

// spareMax keeps a rare long queue from staying in memory.
const spareMax = 64 << 10

// writeBatch writes lines without further buffering (CFG G4). An output that fails is replaced by stderr (CFG A17) until it is
// reopened.
func (s *sink) writeBatch(q queue) {
	done := 0 // bytes written
	var err error
	switch {
	case s.log != nil:
		for _, l := range q.lines {
			if err = s.toSyslog(l.level, string(q.text[done:l.end])); err != nil {
				break
			}
			done = l.end
		}
	case s.file != nil:
		done, err = s.file.Write(q.text)
	default:
		done, err = s.out.Write(q.text)
	}
	if err == nil {
		return
	}
	if s.path == "stderr" { // there is no other output to report the error on
		countLost(q, done)
		return
	}
	_ = s.closeOutput()
	s.mu.Lock()
	s.failure = cmp.Or(s.failure, err)
	s.mu.Unlock()
	s.out = s.stderr
	rest := q.text[bytes.LastIndexByte(q.text[:done], '\n')+1:]
	if n, err := fmt.Fprintf(s.out, "Cannot write log output to '%s': %v\n%s", s.path, err, rest); err != nil {
		countLost(q, len(q.text)-max(len(rest)-n, 0))
	}
}

// countLost counts the lines that end after offset done as lost in their modules.
func countLost(q queue, done int) {
	for _, l := range q.lines {
		if l.end > done {
			l.module.lost.Add(1)
		}
	}
}

// toSyslog writes a line with the severity of its level (CFG G10).
func (s *sink) toSyslog(l Level, line string) error {
	switch l {
	case Info:
		return s.log.Info(line)
	case Notice:
		return s.log.Notice(line)
	case Warning:
		return s.log.Warning(line)
	case Error:
		return s.log.Err(line)
	case Critical:
		return s.log.Crit(line)
	}
	return s.log.Debug(line)
}

// flush waits until the queue has been written or late is closed. It reports whether the queue was written.
func (s *sink) flush(late <-chan struct{}) bool {
	s.mu.Lock()
	writer := s.writer
	s.mu.Unlock()
	if writer == nil {
		return true
	}
	select {
	case <-writer:
		return true
	case <-late:
		return false
	}
}

// close closes the output after its last line, waiting as flush does. It returns the number of lines dropped because late was
// closed first.
func (s *sink) close(late <-chan struct{}) (lost int, err error) {
	s.mu.Lock()
	s.closing = true
	s.startLocked()
	s.mu.Unlock()
	if s.flush(late) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return 0, s.err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	lost = len(s.waiting.lines) + int(s.lost)
	countLost(s.waiting, 0)
	s.waiting, s.lost = queue{}, 0
	return lost, nil
}
