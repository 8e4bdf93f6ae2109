package tool

import (
	"fmt"
	"io"
	"strings"
)

// A progressLine shows on a terminal how many routers a diagnosis has asked. It erases itself after each round of requests, so the
// report starts on an empty line.
type progressLine struct {
	out   io.Writer
	width int // of the text that is shown
}

func newProgressLine(terminal io.Writer) *progressLine { return &progressLine{out: terminal} }

// update implements report.Options.Progress.
func (l *progressLine) update(done, total int) {
	switch {
	case done < total:
		text := fmt.Sprintf("Asked %d of %d routers", done, total)
		fmt.Fprint(l.out, "\r", text)
		l.width = len(text)
	case l.width > 0:
		fmt.Fprint(l.out, "\r", strings.Repeat(" ", l.width), "\r")
		l.width = 0
	}
}
