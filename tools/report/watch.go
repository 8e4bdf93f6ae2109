package report

import (
	"bytes"
	"context"
	"io"
	"time"
)

// A Screen is the output of a report that refreshes.
type Screen struct {
	Every    time.Duration // refresh interval; for Events and Top, 0 means draw once
	Out      io.Writer
	Flush    func() error // flushes Out
	Terminal bool         // clear the screen before each draw
	// Size returns the current size of the terminal; nil without a terminal.
	Size func() (columns, lines int)
	// Keys puts the terminal into raw mode until restore is called; nil without a keyboard.
	Keys func() (pressed <-chan byte, restore func())
}

// size returns the size of the terminal, or zeros without one.
func (s *Screen) size() (columns, lines int) {
	if s.Size == nil {
		return 0, 0
	}
	return s.Size()
}

// clearScreen moves to the first column of the first row and clears what follows
// (ECMA-48: CUP, ED).
const clearScreen = "\x1b[H\x1b[J"

// Watch redraws the report, with each counter's rate since the previous draw, until ctx ends or a draw fails. Each draw is written
// in one piece; one that takes longer than Every delays the next. Without a terminal, reports are separated by an empty line, and
// JSON documents are one line each.
func (r Report) Watch(ctx context.Context, open Open, address string, opts Options, s Screen) error {
	reuse := open.reusing()
	ticks := time.NewTicker(s.Every)
	defer ticks.Stop()
	rates := new(rates)
	for first := true; ; first = false {
		rates.begin(opts.Now())
		var text bytes.Buffer
		err := r.run(ctx, reuse, address, opts, rates, &text)
		switch {
		case s.Terminal && !opts.JSON:
			io.WriteString(s.Out, clearScreen)
		case !first && !opts.JSON:
			io.WriteString(s.Out, "\n")
		}
		if _, err := s.Out.Write(text.Bytes()); err != nil {
			return err
		}
		if err != nil {
			return err
		}
		if err := s.Flush(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticks.C:
		}
	}
}
