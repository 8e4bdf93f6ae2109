package tool

import (
	"strings"
	"testing"
)

func TestProgressLineErasesItself(t *testing.T) {
	var terminal strings.Builder
	line := newProgressLine(&terminal)
	line.update(1, 1)
	line.update(1, 2)
	line.update(2, 2)
	const shown = "Asked 1 of 2 routers"
	if want := "\r" + shown + "\r" + strings.Repeat(" ", len(shown)) + "\r"; terminal.String() != want {
		t.Errorf("the terminal got %q, want %q", &terminal, want)
	}
}
