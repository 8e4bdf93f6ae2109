package web

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestOversizedHeaderGets431(t *testing.T) {
	site := New(Options{Monitor: newMonitor(t), Healthz: true})
	defer site.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for size, want := range map[int]int{7000: http.StatusOK, 9000: http.StatusRequestHeaderFieldsTooLarge} {
		client, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		client.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(client, "GET /healthz HTTP/1.1\r\nHost: h\r\nConnection: close\r\nCookie: "+strings.Repeat("x", size)+"\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		accepted, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		site.Take(accepted, Client{Ended: func() { close(ended) }})
		response, err := http.ReadResponse(bufio.NewReader(client), nil)
		if err != nil {
			t.Fatalf("header of %d bytes: %v", size, err)
		}
		if _, err := io.ReadAll(response.Body); err != nil || response.StatusCode != want {
			t.Errorf("header of %d bytes: status %d, error %v; want %d", size, response.StatusCode, err, want)
		}
		client.Close()
		<-ended
	}
}

func TestDetailedMetricsAreLimited(t *testing.T) {
	one := []itemMetric[int]{{name: "one", value: func(*int) uint64 { return 1 }}}
	if samples := itemSamples(make([]int, maxDetailed+1), func(*int) [][2]string { return nil }, one); len(samples) != maxDetailed {
		t.Errorf("%d samples, want %d", len(samples), maxDetailed)
	}
}

func TestProbesReportAStuckPart(t *testing.T) {
	m := newMonitor(t)
	m.timeout = time.Minute
	for _, stalled := range []error{errors.New("the broker b is stuck"), nil} {
		m.Stalled = func() error { return stalled }
		for _, probe := range []http.HandlerFunc{m.healthz, m.readyz} {
			w := httptest.NewRecorder()
			probe(w, nil)
			if failed := w.Code == 503 && strings.Contains(w.Body.String(), "the broker b is stuck"); failed != (stalled != nil) {
				t.Errorf("with %v: %d %s", stalled, w.Code, w.Body)
			}
		}
	}
}
