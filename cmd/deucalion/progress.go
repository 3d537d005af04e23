// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/mattn/go-isatty"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/client"
)

// progressMeter shows the progress of a transfer. It draws a bar on a terminal, and otherwise
// prints a line every 10 percent.
type progressMeter struct {
	out         io.Writer
	verb        string
	terminal    bool
	total, done int64
	shown       int64 // last percentage shown
}

// newProgressMeter returns a meter whose total is the size of the given block directories.
func newProgressMeter(out io.Writer, verb string, blocks ...string) *progressMeter {
	m := &progressMeter{out: out, verb: verb}
	if f, ok := out.(*os.File); ok {
		m.terminal = isatty.IsTerminal(f.Fd())
	}
	for _, dir := range blocks {
		files, _ := imports.BlockFiles(dir) // Errors are reported later, when the files are read.
		for _, name := range files {
			if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
				m.total += info.Size()
			}
		}
	}
	return m
}

func (m *progressMeter) add(n int64) {
	m.done += n
	now := 100 * m.done / max(m.total, 1)
	text := fmt.Sprintf("%s %3d%% of %.1f MiB", m.verb, now, float64(m.total)/(1<<20))
	switch {
	case m.terminal && now != m.shown:
		const width = 40
		full := min(int(now)*width/100, width)
		fmt.Fprintf(m.out, "\r[%s%s] %s", strings.Repeat("=", full), strings.Repeat(" ", width-full), text)
		if now >= 100 {
			fmt.Fprintln(m.out)
		}
	case !m.terminal && now/10 != m.shown/10:
		fmt.Fprintln(m.out, text)
	}
	m.shown = now
}

// progress returns a function that starts a progress meter once the total is known.
func progress(w io.Writer, verb string) func(total int64) client.Progress {
	return func(total int64) client.Progress {
		m := newProgressMeter(w, verb)
		m.total = total
		return m.add
	}
}
