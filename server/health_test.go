package server

import (
	"strings"
	"testing"
	"time"
)

func TestHealthCoversTheBrokers(t *testing.T) {
	r := start(t, httpListener("web")+section("queue", "name: q"))
	if status, body, _ := r.get(browser(t, nil), "web", "http", "/healthz"); status != 200 || r.monitor.Stalled == nil {
		t.Errorf("a working router: %d %s; stalls are checked: %v", status, body, r.monitor.Stalled != nil)
	}
	if err := r.stalledFor(-time.Second); err == nil || !strings.Contains(err.Error(), "the broker broker is stuck") {
		t.Errorf("past the limit: %v", err)
	}
}
