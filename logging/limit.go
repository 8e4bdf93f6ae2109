package logging

import (
	"fmt"
	"runtime"
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"qdrouter/internal/base/safetext"
)

// The rate limit of each kind of line (CFG G7a).
const (
	lineBurst      = 2000
	linesPerSecond = 10
	// summaryDelay is the time from the first suppressed line to the line that counts them.
	summaryDelay = 10 * time.Second
)

// A lineKind identifies the lines that share a limit by the code that logs them: the line's source and its caller, because some
// sources only pass on the lines of a whole package. A peer cannot create kinds, so their number is bounded.
type lineKind struct {
	level   Level
	callers [2]uintptr
}

// A lineBudget is the token bucket of one kind of line.
type lineBudget struct {
	fullAt     time.Time // when the whole burst is available again
	suppressed int       // since the last summary
	last       string    // the text of the last suppressed line
	summary    *time.Timer
}

// A limiter holds the budgets of one module.
type limiter struct {
	mu      sync.Mutex
	budgets map[lineKind]*lineBudget
	closed  bool
}

// admit reports whether a line is within the limit of its kind, and otherwise counts it for a summary. Its source is skip calls above
// the caller. A module that logs at level debug or trace has no limit.
func (m *Module) admit(skip int, l Level, text string) bool {
	if m.Enabled(Debug) || m.Enabled(Trace) {
		return true
	}
	kind := lineKind{level: l}
	runtime.Callers(skip+2, kind.callers[:])
	m.limit.mu.Lock()
	defer m.limit.mu.Unlock()
	if m.limit.closed {
		return true
	}
	b := m.limit.budgets[kind]
	if b == nil {
		b = &lineBudget{}
		m.limit.budgets[kind] = b
	}
	const cost = time.Second / linesPerSecond
	now := time.Now()
	if owed := max(b.fullAt.Sub(now), 0) + cost; owed <= lineBurst*cost {
		b.fullAt = now.Add(owed)
		return true
	}
	b.last = text
	if b.suppressed++; b.suppressed == 1 {
		b.summary = time.AfterFunc(summaryDelay, func() {
			m.limit.mu.Lock()
			defer m.limit.mu.Unlock()
			m.summarize(kind, b)
		})
	}
	return false
}

// summarize logs how many lines of a kind were suppressed, if any. The caller holds m.limit.mu.
func (m *Module) summarize(kind lineKind, b *lineBudget) {
	if b.suppressed == 0 {
		return
	}
	b.summary.Stop()
	text := fmt.Sprintf("%d similar lines were suppressed by the rate limit; the last was: %s", b.suppressed, safetext.Escape(b.last))
	entry := m.logger.Check(kind.level.zap(), text)
	source, _ := runtime.CallersFrames([]uintptr{kind.callers[0]}).Next()
	entry.Caller = zapcore.NewEntryCaller(source.PC, source.File, source.Line, true)
	entry.Write()
	b.suppressed, b.last = 0, ""
}

// endLimit logs the pending summaries and stops their timers. Later lines are not limited.
func (m *Module) endLimit() {
	m.limit.mu.Lock()
	defer m.limit.mu.Unlock()
	m.limit.closed = true
	for kind, b := range m.limit.budgets {
		m.summarize(kind, b)
	}
}
