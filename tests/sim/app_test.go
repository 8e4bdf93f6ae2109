package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// An app is an application in a run. It uses the test client, and is the testing.TB of its connections: a wait that fails ends only
// the current attempt, after which the application reconnects as a library does.
type app struct {
	*run
	name   string // also its container id
	node   *node
	stage  *stage
	random *rand.Rand
	retry  time.Duration // the longest pause before it reconnects
	main   func(*app)

	library      []func(*amqp.Open)   // what it states in its open frame
	buffers      bool                 // as Proton does
	only         *history.Destination // if set, it uses nothing else
	ownPort      int                  // if set, it connects there
	late         bool                 // it starts when the faults are over
	hostile      bool                 // its attempts may fail
	lateFailures int                  // attempts that failed while the network was calm

	// The current attempt.
	at       *node // its router; nil before the first
	conns    []*Conn
	cleanups []func()
	failure  string
}

// addApp adds an application at a random router.
func (r *run) addApp(name string, s *stage, main func(*app)) *app {
	a := &app{
		run: r, name: name, stage: s, main: main, node: Pick(r.random, r.busy, Pick(r.random, r.nodes...)),
		random: rand.New(rand.NewPCG(r.random.Uint64(), 0)),
		retry:  Pick(r.random, 200*time.Millisecond, 200*time.Millisecond, 10*time.Second),
	}
	if Chance(r.random, 2) {
		a.library = append(a.library, AsQpidJMS)
	}
	r.apps = append(r.apps, a)
	return a
}

// port returns where the application connects to its router.
func (a *app) port() int { return cmp.Or(a.ownPort, a.node.appPort) }

// ending reports whether the application should finish its work and leave.
func (a *app) ending() bool { return a.stage.ending.Load() }

// think pauses for a random time.
func (a *app) think(most time.Duration) {
	if a.slow.Load() {
		most = max(most, 30*time.Second)
	}
	time.Sleep(UpTo(a.random, most))
}

// mayWait reports whether a wait that has used up its patience may continue. The history judges its length afterwards.
func (a *app) mayWait() bool {
	return !a.calm() || (a.stage == &a.sending && a.history.IsWorkedOff(a.only, Patience))
}

// Adopt implements [Owner].
func (a *app) Adopt(c *Conn) {
	c.Excused = a.mayWait
	a.conns = append(a.conns, c)
}

func (a *app) Helper()           {}
func (a *app) Cleanup(f func())  { a.cleanups = append(a.cleanups, f) }
func (a *app) Fatal(args ...any) { a.Fatalf("%s", fmt.Sprint(args...)) }

func (a *app) Fatalf(format string, args ...any) {
	a.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// Errorf is how the test client reports a frame that it must not get.
func (a *app) Errorf(format string, args ...any) {
	a.report(history.ProtocolViolation, a.history.Now(), format, args...)
}

func (a *app) report(kind history.Kind, since history.Time, format string, args ...any) {
	a.history.Report(kind, since, "%s: %s", a.name, fmt.Sprintf(format, args...))
}

// try connects to the application's router, runs work and closes the connection. It reports whether work returned.
func (a *app) try(work func(*Session)) bool { return a.tryAtPort(a.node, a.port(), work) }

func (a *app) tryAt(n *node, work func(*Session)) bool { return a.tryAtPort(n, n.appPort, work) }

func (a *app) tryAtPort(n *node, port int, work func(*Session)) bool {
	outages := n.outages.Load()
	completed := false
	a.at = n
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s := DialAs(a, port, a.name, a.library...).Session()
		work(s)
		completed = true
		s.Conn.Close()
	}()
	<-ended
	if a.hostile {
		a.failure = ""
	} else if a.failure != "" {
		a.reportFailure(n.hadOutageSince(outages))
	}
	for _, f := range slices.Backward(a.cleanups) {
		f()
	}
	failed := a.failure != ""
	a.conns, a.cleanups, a.failure = nil, nil, ""
	if failed {
		a.pauseAfterFailure()
	}
	return completed
}

// pauseAfterFailure waits before the next attempt. An application that keeps failing in a calm network ends, so that the run does.
func (a *app) pauseAfterFailure() {
	const limit = 5
	if a.calm() {
		a.lateFailures++
	}
	if a.lateFailures == limit {
		a.report(history.Stuck, a.history.Now(), "gave up after %d attempts in a calm network", limit)
		runtime.Goexit()
	}
	a.think(a.retry)
}

// reportFailure records why an attempt has failed. The end of a connection is no violation if its router had an outage.
func (a *app) reportFailure(hadOutage bool) {
	kind := history.Stuck
	// A draining or paused router takes no further connection, although the earlier ones are still open.
	if len(a.conns) == 0 || a.failure == syscall.ECONNREFUSED.Error() || a.failure == syscall.ETIMEDOUT.Error() {
		kind = history.Disconnected
	}
	for _, c := range a.conns {
		c.Do(func() {
			if c.PeerClose != nil || c.Err != nil {
				kind = history.Disconnected
			}
		})
	}
	if kind == history.Disconnected && hadOutage {
		return
	}
	if kind == history.Stuck && !strings.Contains(a.failure, "timed out") {
		kind = linkFailureKind(a.failure)
	}
	a.report(kind, a.history.Now(), "%s", a.failure)
}

// linkFailureKind classifies the test client's text for a link that was refused or detached.
func linkFailureKind(text string) history.Kind {
	switch {
	case strings.Contains(text, string(amqp.ErrCondResourceDeleted)):
		return history.FalseDeletion
	case strings.Contains(text, "qd:no-route-to-dest"):
		return history.NoRoute
	case strings.Contains(text, string(amqp.ErrCondResourceLocked)):
		return history.LockedOut
	case strings.Contains(text, "coordinator was refused: "+string(amqp.ErrCondPreconditionFailed)):
		return history.NoCoordinator
	case strings.Contains(text, "refused"):
		return history.AttachRefused
	}
	return history.Disconnected
}
