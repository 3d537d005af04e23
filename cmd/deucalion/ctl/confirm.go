// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"
)

// confirmTimeout ends the wait of a script whose standard input stays open.
const confirmTimeout = 15 * time.Minute

// confirmed asks the user to type phrase, and reports whether they did. The end of the input, a
// signal and a timeout all count as a refusal, after which in must not be used again.
func confirmed(ctx context.Context, in *bufio.Reader, out io.Writer, phrase string) bool {
	fmt.Fprintf(out, "Type %q to continue: ", phrase)
	answer := make(chan string, 1)
	go func() {
		line, _ := in.ReadString('\n') // Without an answer, the line is empty.
		answer <- line
	}()
	var line string
	select {
	case <-ctx.Done():
	case <-time.After(confirmTimeout):
	case line = <-answer:
	}
	if !strings.HasSuffix(line, "\n") {
		fmt.Fprintln(out)
	}
	_, _ = out.Write(nil) // The user has ended the line, so the progress may be shown again.
	line = strings.ToLower(strings.TrimSpace(line))
	shortYes := phrase == "yes" && line == "y"
	return line == phrase || shortYes
}
