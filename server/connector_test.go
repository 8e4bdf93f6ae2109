package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/release"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/router"
)

// An attempt scripts the result of one call of dial.
type attempt struct {
	open  *amqp.Open    // nil: the peer's open never comes
	lasts time.Duration // how long the connection is open
	err   error
}

func openWith(list amqp.List) *amqp.Open {
	o := &amqp.Open{ContainerID: "peer"}
	if list != nil {
		o.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(keyFailoverList), Value: list}})
	}
	return o
}

// scriptedConnector is a connector to c:1 whose attempts follow a script; each adds a
// line with its time, connection number and target to log.
func scriptedConnector(t *testing.T, log *[]string, script ...attempt) *connector {
	t.Helper()
	start := time.Now()
	n := 0
	var mu sync.Mutex // attempts to several targets overlap
	note := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		*log = append(*log, fmt.Sprintf("%v ", time.Since(start))+fmt.Sprintf(format, args...))
	}
	return &connector{
		hostPort:    "c:1",
		failover:    newFailover(target{scheme: defaultScheme, host: "c", port: "1"}),
		status:      statusInitializing,
		noteFailure: func(router.Failure) {},
		done:        make(chan struct{}),
		nextID:      func() uint64 { n++; return uint64(n) },
		logf: func(module string, level logging.Level, format string, args ...any) {
			if level > logging.Debug {
				note(module+": "+format, args...)
			}
		},
		dial: func(ctx context.Context, id uint64, to target, _ func() error, opened func(*amqp.Open, func() string)) error {
			note("C%d to %s", id, to.hostPort())
			if int(id) > len(script) {
				<-ctx.Done()
				return nil
			}
			a := script[id-1]
			if a.open != nil {
				opened(a.open, func() string { return "Connection Opened: dir=out container_id=" + a.open.ContainerID })
			}
			select {
			case <-time.After(a.lasts):
				return a.err
			case <-ctx.Done():
				return nil
			}
		},
	}
}

// CFG L14: the delay is 5 s after an attempt without an open, 2 s after one with an open, and 1 s with failover targets. It does
// not grow, and each attempt has a new connection id.
func TestConnectorTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("proton:io Connection refused - disconnected c:1")
		lost := &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "no more"}
		list := amqp.List{amqp.Map{{Key: amqp.Symbol(keyNetworkHost), Value: "d"}}}
		var log []string
		c := scriptedConnector(t, &log,
			attempt{err: refused},
			attempt{err: refused},
			attempt{open: openWith(nil), lasts: time.Hour, err: lost},
			attempt{err: refused},
			attempt{open: openWith(list), lasts: time.Minute},
			attempt{err: refused},
			attempt{err: refused},
		)
		ctx, cancel := context.WithCancel(t.Context())
		go c.run(ctx)
		time.Sleep(2 * time.Hour)
		cancel()
		<-c.done
		want := []string{
			"0s C1 to c:1",
			"0s SERVER: [C1] Connection to c:1 failed: proton:io Connection refused - disconnected c:1",
			"5s C2 to c:1",
			"10s C3 to c:1",
			"1h0m10s SERVER: [C3] Connection to c:1 failed: amqp:connection:forced no more",
			"1h0m12s C4 to c:1",
			"1h0m12s SERVER: [C4] Connection to c:1 failed: proton:io Connection refused - disconnected c:1",
			"1h0m17s C5 to c:1",
			"1h1m18s C6 to c:1",
			"1h1m18s SERVER: [C6] Connection to c:1 failed: proton:io Connection refused - disconnected c:1",
			"1h1m19s C7 to c:1",
			"1h1m20s C8 to d:5672",
			"1h1m23s C9 to c:1", // d does not answer (CFG L15b)
		}
		if got := strings.Join(log, "\n"); got != strings.Join(want, "\n") {
			t.Errorf("got\n%s\nwant\n%s", got, strings.Join(want, "\n"))
		}
	})
}

// CFG L14: a broker that is down for a day does not cause 17,280 log lines, nor do two targets that fail alternately. A new reason
// is logged at once.
func TestFailureStreak(t *testing.T) {
	var s failureStreak
	var reported []int
	for i := range 17280 {
		if tell, n := s.add([]string{"refused by a", "refused by b"}[i%2]); tell {
			reported = append(reported, n)
		}
	}
	if want := []int{0, 0, 4, 16, 64, 256, 1024, 4096, 16384}; !slices.Equal(reported, want) {
		t.Errorf("reported after %d failures, want %d", reported, want)
	}
	if tell, n := s.add("wrong password"); !tell || n != 0 {
		t.Errorf("another reason: reported %v, after %d", tell, n)
	}
}

// CFG 3.3.
func TestConnectorStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log []string
		c := scriptedConnector(t, &log,
			attempt{lasts: time.Second, err: errors.New("proton:io " + strings.Repeat("é", 400))},
			attempt{open: openWith(nil), lasts: time.Second},
		)
		check := func(when, status, msg string) {
			t.Helper()
			synctest.Wait()
			i := c.info()
			s, m, urls := i.Status, i.Message, i.FailoverURLs
			if s != status || !strings.HasPrefix(m, msg) || (m == "") != (msg == "") || len(m) > maxConnectionMsg {
				t.Errorf("%s: status %s, message %q of %d bytes, want %s, %q…", when, s, m, len(m), status, msg)
			}
			if urls != "amqp://c:1" {
				t.Errorf("%s: failoverUrls %q", when, urls)
			}
		}
		check("before", statusInitializing, "")
		ctx, cancel := context.WithCancel(t.Context())
		go c.run(ctx)
		check("connecting", statusConnecting, "")
		time.Sleep(2 * time.Second)
		check("failed", statusConnecting, "[C1] Connection to c:1 failed: proton:io éé")
		time.Sleep(4*time.Second + time.Millisecond)
		check("open", statusSuccess, "[C2] Connection Opened: dir=out container_id=peer")
		time.Sleep(time.Second)
		check("closed by the peer", statusConnecting, "[C2] Connection Opened")
		cancel()
		<-c.done
		check("deleted", statusClosing, "[C2]")
		if i := c.info(); i.Attempts != 2 || i.Failures != 1 || !strings.HasPrefix(i.LastError, "proton:io éé") {
			t.Errorf("%d attempts, %d failures, last %.20q; want 2, 1 and the reason of the first", i.Attempts, i.Failures, i.LastError)
		}
	})
}

// A peer whose policy refuses a connection opens it first. The router never counts that as connected.
func TestRefusedIsNotConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log []string
		refused := attempt{open: openWith(nil), lasts: refusalWindow / 2, err: &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess}}
		c := scriptedConnector(t, &log, refused, refused, attempt{open: openWith(nil), lasts: time.Minute})
		ctx, cancel := context.WithCancel(t.Context())
		begun := time.Now()
		go c.run(ctx)
		time.Sleep(time.Millisecond)
		for c.info().Attempts < 3 {
			if since, _ := c.outage(); c.established() || !c.connected() && !since.Equal(begun) {
				t.Fatalf("after %v: it stands %v, was away since %v", time.Since(begun), c.established(), since.Sub(begun))
			}
			time.Sleep(refusalWindow / 4)
		}
		time.Sleep(refusalWindow)
		if since, _ := c.outage(); !c.established() || !since.IsZero() {
			t.Errorf("it is let in: stands %v, away since %v", c.established(), since)
		}
		time.Sleep(time.Minute)
		if since, _ := c.outage(); c.established() || time.Since(since) > time.Minute {
			t.Errorf("it is lost: stands %v, away since %v", c.established(), since)
		}
		cancel()
		<-c.done
	})
}

func TestConnectorToAnUnsupportedReleaseAdvisesTheUpgrade(t *testing.T) {
	for lastError, want := range map[string]string{"amqp:not-implemented " + release.UpgradeStep: problem.UpgradeRemedy, "Connection refused": ""} {
		c := &connector{toRouter: true, downSince: time.Now(), lastError: lastError}
		var remedies []string
		c.detectProblems("A", false, func(p problem.Problem) { remedies = append(remedies, p.Remedy) })
		if !slices.Equal(remedies, []string{want}) {
			t.Errorf("after %q, the remedies are %q, want %q", lastError, remedies, want)
		}
	}
}
