// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package display shows the progress of a command on standard error, between its other output.
package display

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/deucaliondb/deucalion/internal/util/progress"
)

const (
	// A terminal gets one line that is redrawn, once the command has been silent for terminalDelay.
	terminalDelay = time.Second
	redrawEvery   = 250 * time.Millisecond
	// Other outputs get a line after firstLine of silence. The pauses then double up to maxPause, so
	// that a job of many hours does not fill a log.
	firstLine = 5 * time.Second
	maxPause  = time.Minute

	// maxColumns keeps the line from wrapping, after which it could not be erased.
	maxColumns = 79
	eraseLine  = "\r\x1b[K"
)

// Display owns the standard error of a command. Safe for concurrent use.
type Display struct {
	stderr   io.Writer
	terminal bool

	mu      sync.Mutex
	written time.Time // When the command or the Display last wrote a line that stays.
	midLine bool      // The command's last line is unfinished, as at a prompt.
	drawn   bool      // The terminal shows a line of progress.
}

// New returns a Display for stderr.
func New(stderr io.Writer) *Display {
	f, isFile := stderr.(*os.File)
	terminal := isFile && isatty.IsTerminal(f.Fd()) && os.Getenv("TERM") != "dumb"
	return &Display{stderr: stderr, terminal: terminal}
}

// Share returns a writer for the command's own output to w, which never mixes with the progress.
// An unfinished line, such as a prompt, hides the progress until the next write, which may be empty.
func (d *Display) Share(w io.Writer) io.Writer { return sharedWriter{d, w} }

type sharedWriter struct {
	display *Display
	to      io.Writer
}

func (w sharedWriter) Write(p []byte) (int, error) {
	d := w.display
	d.mu.Lock()
	defer d.mu.Unlock()
	d.erase()
	d.written, d.midLine = time.Now(), len(p) > 0 && p[len(p)-1] != '\n'
	return w.to.Write(p)
}

// Run runs work, and shows its current step. While it has none, action describes it, as in "comparing
// the data".
func (d *Display) Run(ctx context.Context, action string, work func(context.Context) error) error {
	ctx, tracker := progress.Track(ctx)
	start, done := time.Now(), make(chan struct{})
	d.mu.Lock()
	d.written = start
	d.mu.Unlock()
	var showing sync.WaitGroup
	showing.Go(func() {
		for pause := firstLine; ; {
			select {
			case <-done:
				return
			case <-time.After(redrawEvery):
			}
			waiting := fmt.Sprintf("Still %s after %s", action, time.Since(start).Round(time.Second))
			if d.show(cmp.Or(tracker.Status().String(), waiting), pause) {
				pause = min(2*pause, maxPause)
			}
		}
	})
	err := work(ctx)
	close(done)
	showing.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.erase()
	return err
}

// show writes text if the command has been silent for long enough. It reports whether it has written
// a line that stays.
func (d *Display) show(text string, pause time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	silence := time.Since(d.written)
	switch {
	case d.midLine:
	case d.terminal && silence >= terminalDelay:
		fmt.Fprintf(d.stderr, "%s%.*s", eraseLine, maxColumns, text)
		d.drawn = true
	case !d.terminal && silence >= pause:
		fmt.Fprintln(d.stderr, text)
		d.written = time.Now()
		return true
	}
	return false
}

func (d *Display) erase() {
	if d.drawn {
		fmt.Fprint(d.stderr, eraseLine)
		d.drawn = false
	}
}
