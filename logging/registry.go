package logging

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"qdrouter/internal/safetext"
)

// The modules (CFG 9.1). MAIN and DISPLAYNAME follow DEFAULT and cannot be
// configured (CFG G1).
const (
	Router      = "ROUTER"
	RouterCore  = "ROUTER_CORE"
	RouterHello = "ROUTER_HELLO"
	RouterLS    = "ROUTER_LS"
	RouterMA    = "ROUTER_MA"
	Message     = "MESSAGE"
	Server      = "SERVER"
	Agent       = "AGENT"
	AuthService = "AUTHSERVICE"
	Container   = "CONTAINER"
	ErrorModule = "ERROR"
	Policy      = "POLICY"
	HTTP        = "HTTP"
	ConnMgr     = "CONN_MGR"
	Python      = "PYTHON"
	Protocol    = "PROTOCOL"
	Default     = "DEFAULT"
	Main        = "MAIN"
	DisplayName = "DISPLAYNAME"
)

// moduleNames are all modules in the order of the schema, the fixed ones last.
var moduleNames = []string{
	Router, RouterCore, RouterHello, RouterLS, RouterMA, Message, Server, Agent, AuthService, Container,
	ErrorModule, Policy, HTTP, ConnMgr, Python, Protocol, Default, Main, DisplayName,
}

// Settings says how a module logs; what is nil is as in module DEFAULT, and for
// DEFAULT itself as built in: info+, time stamp, no source, stderr.
type Settings struct {
	Enable           *string // CFG G2, for instance "warning+"
	IncludeTimestamp *bool
	IncludeSource    *bool
	OutputFile       *string // a path, "stderr", "stdout" or "syslog"
}

// maxText is how many octets of an event's text are kept (CFG G7).
const maxText = 2047

// Registry is a set of modules with their settings.
type Registry struct {
	modules map[string]*Module // fixed
	ring    ring
	open    opener

	// changing is held while settings or outputs change, which may wait for a disk. It guards
	// what follows and what the modules were given.
	changing sync.Mutex
	sinks    map[string]*sink

	// mu is held for reading while an event is queued, so that its output is not closed before,
	// and for writing while what is in effect is replaced. It guards that and the format.
	mu     sync.RWMutex
	format lineFormat
}

// Module is one module of a Registry.
type Module struct {
	r    *Registry
	name string

	enabled atomic.Uint32 // the mask in effect
	counts  [levels]atomic.Uint64
	lost    atomic.Uint64 // lines that no output took

	// Guarded by the registry's changing.
	settings Settings
	own      mask // of settings.Enable
	follow   bool // settings.Enable is absent or says "default"

	// In effect; guarded by the registry's mu.
	sink      *sink
	timestamp bool
	source    bool
}

// New returns a registry with all modules as built in: events of level info and
// above go to stderr, with time stamps.
func New() *Registry { return newRegistry(systemOpener()) }

func newRegistry(open opener) *Registry {
	r := &Registry{
		modules: make(map[string]*Module, len(moduleNames)),
		open:    open,
		sinks:   map[string]*sink{},
	}
	r.ring.entries = make([]Entry, 0, ringSize)
	for _, name := range moduleNames {
		r.modules[name] = &Module{r: r, name: name, follow: true}
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	if err := r.applyLocked(); err != nil {
		panic("logging: stderr cannot be opened: " + err.Error())
	}
	return r
}

// Configure replaces the settings of a module, all of them or, with an error, none
// (CFG G5). A new output file is opened before an old one is closed. The text of
// the error is that of 1.19's CError: a *LevelError or an *OutputError, or another
// one if there is no such module.
func (r *Registry) Configure(module string, s Settings) error {
	m := r.modules[module]
	if m == nil || module == Main || module == DisplayName {
		return fmt.Errorf("log module %q cannot be configured", module)
	}
	own, follow := mask(0), true
	if s.Enable != nil {
		var err error
		if own, follow, err = parseEnable(*s.Enable); err != nil {
			return err
		}
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	oldSettings, oldOwn, oldFollow := m.settings, m.own, m.follow
	m.settings, m.own, m.follow = s, own, follow
	if err := r.applyLocked(); err != nil {
		m.settings, m.own, m.follow = oldSettings, oldOwn, oldFollow
		return err
	}
	return nil
}

// applyLocked works out what is in effect for each module (CFG G1). With an error
// nothing has changed.
func (r *Registry) applyLocked() error {
	def := r.modules[Default]
	used := map[string]*sink{}
	for _, name := range moduleNames {
		path := r.modules[name].output(def)
		if used[path] != nil {
			continue
		}
		s := r.sinks[path]
		if s == nil {
			var err error
			if s, err = newSink(path, r.open, r.modules[Main]); err != nil {
				for path, s := range used {
					if r.sinks[path] == nil {
						_ = s.closeOutput() // it has no lines yet
					}
				}
				return &OutputError{Path: path, Err: err}
			}
		}
		used[path] = s
	}
	levels := from(Info)
	if !def.follow {
		levels = def.own
	}
	r.mu.Lock()
	for _, m := range r.modules {
		m.sink = used[m.output(def)]
		m.timestamp = either(m.settings.IncludeTimestamp, def.settings.IncludeTimestamp, true)
		m.source = either(m.settings.IncludeSource, def.settings.IncludeSource, false)
		if m.follow {
			m.enabled.Store(uint32(levels))
		} else {
			m.enabled.Store(uint32(m.own))
		}
	}
	r.mu.Unlock()
	old := r.sinks
	r.sinks = used
	var unused []*sink
	for path, s := range old {
		if used[path] == nil {
			unused = append(unused, s)
		}
	}
	_ = r.closeSinks(unused) // all of theirs is in the files
	return nil
}

// closeSinks closes outputs that no module uses any more, once their lines are written. Those
// that do not take them are left behind after flushLimit.
func (r *Registry) closeSinks(sinks []*sink) error {
	var errs []error
	limit, stop := context.WithTimeout(context.Background(), flushLimit)
	defer stop()
	for _, s := range sinks {
		lost, err := s.close(limit.Done())
		if lost > 0 {
			r.modules[Main].Log(Warning, "%d lines lost: writing to %s was too slow", lost, s.path)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// output returns where the module logs to.
func (m *Module) output(def *Module) string {
	switch {
	case m.settings.OutputFile != nil:
		return *m.settings.OutputFile
	case def.settings.OutputFile != nil:
		return *def.settings.OutputFile
	}
	return "stderr"
}

func either(own, def *bool, builtin bool) bool {
	switch {
	case own != nil:
		return *own
	case def != nil:
		return *def
	}
	return builtin
}

// SetFormat sets the form of time stamps: a strftime format, in which %%06lu stands
// for the microseconds (CFG G9); "" is the built-in one.
func (r *Registry) SetFormat(utc bool, strftime string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.format = lineFormat{utc, strftime}
}

// Module returns a handle to the module of that name. It panics if there is none:
// the names are those of the constants.
func (r *Registry) Module(name string) *Module {
	m := r.modules[name]
	if m == nil {
		panic("logging: no module " + name)
	}
	return m
}

// Modules lists the names of all modules.
func (r *Registry) Modules() []string { return slices.Clone(moduleNames) }

// Enabled reports whether the module logs events of level l. It costs a map look-up
// and an atomic load; Module.Enabled saves the former.
func (r *Registry) Enabled(module string, l Level) bool { return r.Module(module).Enabled(l) }

// Log logs an event of the module, with the caller as source.
func (r *Registry) Log(module string, l Level, format string, args ...any) {
	r.Module(module).log(l, format, args)
}

// Counts returns how many events of each level the module had, logged or not; nil
// if there is no such module.
func (r *Registry) Counts(module string) map[Level]uint64 {
	m := r.modules[module]
	if m == nil {
		return nil
	}
	counts := make(map[Level]uint64, levels)
	for l := range m.counts {
		counts[Level(l)] = m.counts[l].Load()
	}
	return counts
}

// Lost returns how many of the module's lines no output took.
func (r *Registry) Lost(module string) uint64 { return r.Module(module).lost.Load() }

// Enabled reports whether events of level l are logged. It is one atomic load.
func (m *Module) Enabled(l Level) bool { return mask(m.enabled.Load()).has(l) }

// Log logs an event, with the caller as source.
func (m *Module) Log(l Level, format string, args ...any) { m.log(l, format, args) }

// Force is Output for events that are to be written whatever the module's level,
// such as the frames of a connection that is traced (CFG G6).
func (m *Module) Force(skip int, l Level, text string) {
	m.counts[l].Add(1)
	m.event(skip+1, l, safetext.Escape(text))
}

// Output logs an event with a finished text. Its source is the caller, or the one
// skip calls above it; helpers that log for others use it. The text is one line
// whatever names of peers are in it.
func (m *Module) Output(skip int, l Level, text string) {
	m.counts[l].Add(1)
	if m.Enabled(l) {
		m.event(skip+1, l, safetext.Escape(text))
	}
}

// log is to be called by the exported functions alone: the source is their caller.
func (m *Module) log(l Level, format string, args []any) {
	m.counts[l].Add(1)
	if !m.Enabled(l) {
		return
	}
	if len(args) > 0 {
		format = fmt.Sprintf(format, args...)
	}
	m.event(2, l, format)
}

// event writes an event; the source is skip calls above the caller.
func (m *Module) event(skip int, l Level, text string) {
	m.write(zapcore.Entry{
		Level:   l.zap(),
		Time:    time.Now(),
		Message: text,
		Caller:  zapcore.NewEntryCaller(runtime.Caller(skip + 1)),
	}, nil)
}

// write puts an event into the ring and the module's output. Peers choose some of the text, so it must not be able to
// control the reader's terminal (CFG G8).
func (m *Module) write(e zapcore.Entry, fields []zapcore.Field) {
	e.LoggerName = m.name
	e.Message = safetext.Truncate(safetext.EscapeLines(safetext.RedactURLs(e.Message+fieldText(fields))), maxText)
	m.r.ring.add(e)
	m.r.mu.RLock()
	defer m.r.mu.RUnlock()
	var room [512]byte
	m.sink.add(m, fromZap(e.Level), m.r.format.append(room[:0], e, m.timestamp && !m.sink.syslog, m.source))
}

// line appends the line of an event that is for one output alone.
func (m *Module) line(b []byte, s *sink, l Level, text string) []byte {
	m.r.mu.RLock()
	defer m.r.mu.RUnlock()
	return m.r.format.append(b, zapcore.Entry{Level: l.zap(), Time: time.Now(), LoggerName: m.name, Message: text}, m.timestamp && !s.syslog, false)
}

// Zap returns a zap logger that logs events of the module. Fields are put behind
// the text as key=value.
func (m *Module) Zap() *zap.Logger { return zap.New(&core{module: m}, zap.AddCaller()) }

// A core makes a module a zapcore.Core.
type core struct {
	module *Module
	fields []zapcore.Field
}

// Enabled holds for every level, so that Check sees and counts all events.
func (c *core) Enabled(zapcore.Level) bool { return true }

func (c *core) With(fields []zapcore.Field) zapcore.Core {
	return &core{c.module, slices.Concat(c.fields, fields)}
}

func (c *core) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	l := fromZap(e.Level)
	c.module.counts[l].Add(1)
	if c.module.Enabled(l) {
		return ce.AddCore(e, c)
	}
	return ce
}

func (c *core) Write(e zapcore.Entry, fields []zapcore.Field) error {
	c.module.write(e, slices.Concat(c.fields, fields))
	return nil
}

func (c *core) Sync() error { return nil }

// Reopen opens all output files anew, for the rotation of logs. A file that cannot
// be opened stays as it is; the error tells which.
func (r *Registry) Reopen() error {
	r.changing.Lock()
	defer r.changing.Unlock()
	var errs []error
	for path, old := range r.sinks {
		if path == "stderr" || path == "stdout" {
			continue
		}
		fresh, err := newSink(path, r.open, r.modules[Main])
		if err != nil {
			errs = append(errs, &OutputError{Path: path, Err: err})
			continue
		}
		// It may be the same file still: what comes now waits until the old lines are in it.
		fresh.writer = make(chan struct{})
		r.sinks[path] = fresh
		r.mu.Lock()
		for _, m := range r.modules {
			if m.sink == old {
				m.sink = fresh
			}
		}
		r.mu.Unlock()
		errs = append(errs, r.closeSinks([]*sink{old}))
		go fresh.write()
	}
	return errors.Join(errs...)
}

// Flush waits until all that was logged is written, for the given time at the most.
func (r *Registry) Flush(most time.Duration) {
	r.changing.Lock()
	defer r.changing.Unlock()
	limit, stop := context.WithTimeout(context.Background(), most)
	defer stop()
	for _, s := range r.sinks {
		s.flush(limit.Done())
	}
}

// Close writes what was logged, for a second at the most, and closes all output files. Later
// events go to stderr.
func (r *Registry) Close() error {
	r.changing.Lock()
	defer r.changing.Unlock()
	return r.closeSinks(slices.Collect(maps.Values(r.sinks)))
}
