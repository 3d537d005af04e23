// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/deucaliondb/deucalion/history/client"
)

const progressInterval = 10 * time.Second

// progressMeter shows the progress of a transfer. It draws a bar on a terminal, and otherwise
// prints a line every 10 percent or progressInterval.
type progressMeter struct {
	out         io.Writer
	verb        string
	terminal    bool
	total, done int64
	shown       int64 // last percentage shown
	shownAt     time.Time
}

func newProgressMeter(out io.Writer, verb string, total int64) *progressMeter {
	m := &progressMeter{out: out, verb: verb, total: total, shownAt: time.Now()}
	if f, ok := out.(*os.File); ok {
		m.terminal = isatty.IsTerminal(f.Fd())
	}
	return m
}

func (m *progressMeter) add(n int64) {
	m.done += n
	now := 100 * m.done / max(m.total, 1)
	text := fmt.Sprintf("%s %3d%% of %.1f MiB", m.verb, now, float64(m.total)/(1<<20))
	isDue := now/10 != m.shown/10 || time.Since(m.shownAt) >= progressInterval
	switch {
	case m.terminal && now != m.shown:
		const width = 40
		full := min(int(now)*width/100, width)
		fmt.Fprintf(m.out, "\r[%s%s] %s", strings.Repeat("=", full), strings.Repeat(" ", width-full), text)
		if now >= 100 {
			fmt.Fprintln(m.out)
		}
	case !m.terminal && isDue:
		fmt.Fprintln(m.out, text)
		m.shownAt = time.Now()
	}
	m.shown = now
}

// progress returns a function that starts a progress meter once the total is known.
func progress(w io.Writer, verb string) func(total int64) client.Progress {
	return func(total int64) client.Progress { return newProgressMeter(w, verb, total).add }
}
