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

// meter shows how much is done: as a bar on a terminal, elsewhere by a line for each tenth.
type meter struct {
	out         io.Writer
	what        string
	terminal    bool
	total, done int64
	shown       int64 // percent
}

// newMeter counts the files of the blocks in these directories as the whole.
func newMeter(out io.Writer, what string, blocks ...string) *meter {
	m := &meter{out: out, what: what}
	if f, ok := out.(*os.File); ok {
		m.terminal = isatty.IsTerminal(f.Fd())
	}
	for _, dir := range blocks {
		files, _ := imports.BlockFiles(dir) // whoever reads them tells of errors
		for _, name := range files {
			if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
				m.total += info.Size()
			}
		}
	}
	return m
}

func (m *meter) add(n int64) {
	m.done += n
	now := 100 * m.done / max(m.total, 1)
	text := fmt.Sprintf("%s %3d%% of %.1f MiB", m.what, now, float64(m.total)/(1<<20))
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
func progress(w io.Writer, what string) func(total int64) client.Progress {
	return func(total int64) client.Progress {
		m := newMeter(w, what)
		m.total = total
		return m.add
	}
}
