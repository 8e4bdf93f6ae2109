package console

// This file handles the changes whose outcome is unknown because an answer was lost (WEB 5.3).

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"

	"qdrouter/management/client"
)

// isRefusal reports whether the error of a request on conn is the router's answer to it. After any
// other error, the request may have taken effect.
func isRefusal(err error, conn *client.Conn) bool {
	_, hasStatus := errors.AsType[*client.StatusError](err)
	return hasStatus || (conditionText(err) != "" && conn.Err() == nil)
}

// writeUncertain writes the error response for a change that may have taken effect.
func writeUncertain(w http.ResponseWriter, status int, why string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]any{
		"error":     why + "; the action may have happened or may still take effect, so check before you repeat it",
		"uncertain": true,
	})
}

// recentActions holds the ids of a session's latest changes. A browser repeats a request within
// moments, so a few are enough.
type recentActions struct {
	mu   sync.Mutex
	ids  [32]string
	next int
}

// add records an id, and reports whether it is new.
func (a *recentActions) add(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Contains(a.ids[:], id) {
		return false
	}
	a.ids[a.next], a.next = id, (a.next+1)%len(a.ids)
	return true
}

// atMostOnce wraps a handler, so that it does not serve two requests with the same Action-Id. A
// browser silently repeats even a POST if a reused connection closes without an answer.
func atMostOnce(serve func(http.ResponseWriter, *http.Request, *session)) func(http.ResponseWriter, *http.Request, *session) {
	return func(w http.ResponseWriter, r *http.Request, one *session) {
		if id := r.Header.Get("Action-Id"); id != "" && !one.actions.add(id) {
			writeUncertain(w, http.StatusConflict, "the router's answer was lost")
			return
		}
		serve(w, r, one)
	}
}
