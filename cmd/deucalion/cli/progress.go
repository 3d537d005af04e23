// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// minSilence is how long a command must have printed nothing before it gets a line of progress.
	minSilence = 5 * time.Second
	// After firstLines, the lines are lineInterval apart, so that a long job does not fill a log.
	firstLines   = 3
	lineInterval = 30 * time.Second
)

// console prints the progress of a command between its other output. Safe for concurrent use.
type console struct {
	mu      sync.Mutex
	written time.Time
	midLine bool // The last line is unfinished, as at a prompt.
}

// share returns a writer for the command's own output to w, which never mixes with the progress.
// An unfinished line, such as a prompt, hides the progress until the next write, which may be empty.
func (c *console) share(w io.Writer) io.Writer { return sharedWriter{c, w} }

// Unshared returns the writer behind a command's standard output. It is for a stream of data, which
// would otherwise hide the progress for as long as it flows.
func Unshared(stdout io.Writer) io.Writer {
	if shared, ok := stdout.(sharedWriter); ok {
		return shared.to
	}
	return stdout
}

type sharedWriter struct {
	*console
	to io.Writer
}

func (w sharedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.written, w.midLine = time.Now(), len(p) > 0 && p[len(p)-1] != '\n'
	return w.to.Write(p)
}

// run runs work, and prints its current step. While it has none, action describes it, as in
// "comparing the data".
func (c *console) run(ctx context.Context, stderr io.Writer, action string, work func(context.Context) error) error {
	ctx, tracker := progress.Track(ctx)
	start, lines := time.Now(), rate.Sometimes{First: firstLines, Interval: lineInterval}
	c.written = start
	running, stop := context.WithCancel(ctx)
	var printing sync.WaitGroup
	defer printing.Wait()
	defer stop()
	printing.Go(func() {
		for timeutil.Sleep(running, time.Second) {
			c.mu.Lock()
			if !c.midLine && time.Since(c.written) >= minSilence {
				lines.Do(func() {
					c.written = time.Now()
					waiting := fmt.Sprintf("Still %s after %s", action, time.Since(start).Round(time.Second))
					fmt.Fprintln(stderr, cmp.Or(tracker.Status().String(), waiting))
				})
			}
			c.mu.Unlock()
		}
	})
	return work(ctx)
}
