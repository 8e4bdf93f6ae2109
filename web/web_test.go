package web

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"qdrouter/router"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type noLog struct{}

func (noLog) Enabled(string, router.Level) bool { return false }
func (noLog) Log(string, router.Level, string)  {}

func newMonitor(t *testing.T) *Monitor {
	t.Helper()
	r := router.New(router.Options{ID: "R", Area: "0", Mode: router.Standalone, Version: "v", Log: noLog{}})
	t.Cleanup(r.Close)
	return NewMonitor(r, func() []string { return nil })
}

// WEB 2.1: a stalled core is reported, and concurrent requests share one query to it.
func TestCoreStands(t *testing.T) {
	m := newMonitor(t)
	m.timeout = time.Millisecond
	stands, goOn := make(chan struct{}), make(chan struct{})
	go m.router.InCore(func(*router.Core) { close(stands); <-goOn })
	<-stands
	before := runtime.NumGoroutine()
	for range 50 {
		for path, want := range map[string]string{"/healthz": "503 the router's core is not responding\n", "/readyz": "503 not ready\nthe router's core is not responding\n"} {
			w := httptest.NewRecorder()
			map[string]http.HandlerFunc{"/healthz": m.healthz, "/readyz": m.readyz}[path](w, httptest.NewRequest("GET", path, nil))
			if got := fmt.Sprintf("%d %s", w.Code, w.Body); got != want {
				t.Fatalf("%s: %q, want %q", path, got, want)
			}
		}
		w := httptest.NewRecorder()
		m.metrics.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		if w.Code != 500 || !strings.Contains(w.Body.String(), errCoreTimeout.Error()) {
			t.Fatalf("metrics: %d %s", w.Code, w.Body)
		}
	}
	if n := runtime.NumGoroutine() - before; n > 5 {
		t.Errorf("%d goroutines wait for the core", n)
	}
	close(goOn)
	m.timeout = time.Minute
	w := httptest.NewRecorder()
	if m.healthz(w, nil); w.Code != 200 {
		t.Errorf("after the core has resumed: %d %s", w.Code, w.Body)
	}
}

// Connections that stall, send invalid HTTP or pipeline requests do not block other clients.
func TestTurns(t *testing.T) {
	m := newMonitor(t)
	s := New(Options{Monitor: m, Healthz: true})
	defer s.Close()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var ended sync.WaitGroup
	defer ended.Wait()
	defer ln.Close()
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			s.Take(nc, Client{Refused: func(error) {}, Ended: ended.Done})
		}
	}()
	dial := func() net.Conn {
		t.Helper()
		ended.Add(1)
		nc, err := net.Dial("tcp4", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		nc.SetDeadline(time.Now().Add(time.Minute))
		return nc
	}
	const request = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
	for _, sent := range []string{"", "GE", "GET /", "GET / HTTP/1.1\r\nX: ", "no HTTP\r\n\r\n", "GET / HTTP/1.1\r\n" + strings.Repeat("a", 10_000),
		"POST /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nx", request + "GET", strings.Repeat(request, 20)} {
		nc := dial()
		defer nc.Close()
		if _, err := io.WriteString(nc, sent); err != nil {
			t.Fatal(err)
		}
		honest := dial()
		in := bufio.NewReader(honest)
		for range 3 {
			io.WriteString(honest, request)
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatalf("after %.20q: %v", sent, err)
			}
			if body, err := io.ReadAll(resp.Body); string(body) != "OK\n" || err != nil {
				t.Errorf("after %.20q: %q, %v", sent, body, err)
			}
		}
		honest.Close()
	}
}

// A client that sends half a header costs only the bytes that it sent, not net/http's parsed form.
func TestHalfHeaderIsNotParsed(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	c := &conn{tcp: ours, protocolChecked: true}
	got := make(chan string)
	go func() {
		for p := make([]byte, 4<<10); ; {
			n, err := c.read(p)
			if err != nil {
				close(got)
				return
			}
			got <- string(p[:n])
		}
	}()
	for _, half := range []string{"GET / HTTP/1.1\r\na: b\r\n", "c: d\r"} {
		if _, err := theirs.Write([]byte(half)); err != nil { // returns when it is read
			t.Fatal(err)
		}
	}
	select {
	case text := <-got:
		t.Fatalf("an incomplete header was passed on: %q", text)
	default:
	}
	go theirs.Write([]byte("\n\r\nGET /next"))
	if text := <-got; text != "GET / HTTP/1.1\r\na: b\r\nc: d\r\n\r\n" {
		t.Errorf("passed on %q, want the complete header", text)
	}
	go theirs.Write([]byte(strings.Repeat("x", maxHeaderTotal+1)))
	if text := <-got; !strings.HasPrefix(text, "GET /nextxxx") {
		t.Errorf("unterminated header: passed on %.20q, want its start", text)
	}
	theirs.Close()
	for range got { // until its reader has ended
	}
}

// Scrapers that do not read their responses do not block other scrapers.
func TestScrapersThatDoNotRead(t *testing.T) {
	m := newMonitor(t)
	s := New(Options{Monitor: m, Metrics: true})
	defer s.Close()
	var ended sync.WaitGroup
	defer ended.Wait()
	ask := func() net.Conn {
		t.Helper()
		ended.Add(1)
		ours, theirs := net.Pipe() // unbuffered, so writes block until they are read
		s.Take(ours, Client{Refused: func(error) {}, Ended: ended.Done})
		theirs.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(theirs, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		return theirs
	}
	for i := range maxScrapes {
		defer ask().Close()
		for under := 0; under <= i; time.Sleep(time.Millisecond) {
			m.scrapes.mu.Lock()
			under = len(m.scrapes.active)
			m.scrapes.mu.Unlock()
		}
	}
	honest := ask()
	defer honest.Close()
	resp, err := http.ReadResponse(bufio.NewReader(honest), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, err := io.ReadAll(resp.Body); resp.StatusCode != 200 || err != nil || !strings.Contains(string(body), "\nqdr_links_total 0\n") {
		t.Errorf("%d %.80q, %v", resp.StatusCode, body, err)
	}
}
