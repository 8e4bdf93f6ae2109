package logging

import (
	"bytes"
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

// An OutputError tells that a log file cannot be opened.
type OutputError struct {
	Path string
	Err  error
}

func (e *OutputError) Error() string {
	return fmt.Sprintf("Configuration: Failed to open log file '%s'", e.Path)
}

// Unwrap returns why.
func (e *OutputError) Unwrap() error { return e.Err }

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

// openFile opens a log file. A named pipe that nobody reads yet is no reason to wait or to
// fail: it is opened for reading too, which Linux allows at any time.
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

// CheckOutput tells whether an output can be opened, without making a file. The error is an *OutputError.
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
		return &OutputError{Path: path, Err: err}
	}
	return nil
}

// What access(2) is asked for.
const (
	mayEnter = 1
	mayWrite = 2
)

const (
	// queueMax is how many octets of lines wait for an output while as many, at the most, are
	// being written. What comes beyond that is lost, and counted.
	queueMax = 4 << 20

	// openLimit is how long opening an output may take: a disk that hangs must not stop
	// management for ever.
	openLimit = 5 * time.Second

	// flushLimit is how long the end of the program, or a change of outputs, waits for lines
	// to be written.
	flushLimit = time.Second
)

var errSlow = errors.New("timed out opening the output")

// A queue is lines on their way to an output.
type queue struct {
	text  []byte
	lines []line
}

// A line is one event in a queue's text, which may have several lines to the eye.
type line struct {
	module *Module
	level  Level
	end    int // in text
}

// A sink is one output, shared by all modules that name it (CFG G4). Those who log put their
// lines into its queue; a goroutine that lives while there are any writes them. So an output
// that takes nothing costs lines, never the time of those who log.
type sink struct {
	path   string
	syslog bool
	stderr io.Writer
	main   *Module // tells of lost lines

	// Owned by the writer; by who made the sink until it is started.
	file io.WriteCloser // nil unless path is a file, and when that was given up
	log  syslogWriter   // nil unless path is "syslog", and when that was given up
	out  io.Writer      // what is written to when neither is there: stdout or stderr

	mu      sync.Mutex // guards what follows; never held while writing
	waiting queue
	spare   queue
	lost    uint64        // lines that came since waiting was full
	writer  chan struct{} // closed when the writer ends; nil when there is none
	closing bool          // the writer closes the output when nothing waits
	err     error         // of closing it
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
		return nil, errSlow
	}
}

func (s *sink) openOutput(open opener) (err error) {
	switch s.path {
	case "stderr":
	case "stdout":
		s.out = open.stdout
	case "syslog": // where there is none, as in a container, the lines go to stderr
		var none error
		if s.log, none = open.syslog(); none != nil {
			s.log = nil
			s.waiting.text = s.main.line(nil, s, Warning, fmt.Sprintf("Syslog is unavailable, logging to stderr instead: %v", none))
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

// add queues the text of one event. With one lost, all are until the writer has taken what
// waits: so the log has one gap, and says where.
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
		go s.write()
	}
}

// write is the writer: it lives until nothing waits.
func (s *sink) write() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		q, lost := s.waiting, s.lost
		switch {
		case len(q.lines) > 0:
			s.waiting, s.spare, s.lost = s.spare, queue{}, 0
			s.mu.Unlock()
			if lost > 0 {
				q.text = s.main.line(q.text, s, Warning, fmt.Sprintf("%d lines lost here: writing to %s was too slow", lost, s.path))
				q.lines = append(q.lines, line{s.main, Warning, len(q.text)})
			}
			s.put(q)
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

// put writes lines, as soon as they are there (CFG G4). An output that fails is replaced by
// stderr (CFG A17), until it is reopened.
func (s *sink) put(q queue) {
	done := 0 // octets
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
	if s.path == "stderr" { // and nobody is left to tell
		count(q, done)
		return
	}
	_ = s.closeOutput()
	s.out = s.stderr
	rest := q.text[bytes.LastIndexByte(q.text[:done], '\n')+1:]
	if n, err := fmt.Fprintf(s.out, "Cannot write log output to '%s': %v\n%s", s.path, err, rest); err != nil {
		count(q, len(q.text)-max(len(rest)-n, 0))
	}
}

// count adds the lines that end after done to the lost ones of their modules.
func count(q queue, done int) {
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

// flush waits until nothing waits to be written, or until late is closed, and reports which.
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

// close has the output closed after its last line and waits for that as flush does. Lines that
// are too late are lost; it returns how many.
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
	count(s.waiting, 0)
	s.waiting, s.lost = queue{}, 0
	return lost, nil
}
