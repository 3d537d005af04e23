// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package buckettest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Run runs `deucalion bucket` against a node and returns stdout and stderr.
func Run(ctx context.Context, s *local.Server, stdin string, args ...string) (string, error) {
	args = append(append([]string{"bucket"}, args...), "--url=http://"+s.Addr)
	cmd := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// AwaitListed waits until `deucalion bucket ls` shows the wanted state for each block. want maps a
// ULID to a regular expression for the last two columns, such as "foreign +ok".
func AwaitListed(t *testing.T, s *local.Server, want map[string]string) {
	t.Helper()
	harness.Await(t, time.Minute, "deucalion bucket ls", func(ctx context.Context) error {
		out, err := Run(ctx, s, "", "ls")
		for id, columns := range want {
			if !regexp.MustCompile(`(?m)^` + id + ` .*\} +` + columns + `$`).MatchString(out) {
				err = errors.Join(err, fmt.Errorf("block %s is not %q", id, columns))
			}
		}
		if err != nil {
			time.Sleep(200 * time.Millisecond) // Each attempt starts a process.
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

// AwaitSamples waits until read returns exactly the wanted samples.
func AwaitSamples(t *testing.T, what string, want client.Data, read func(context.Context) (client.Data, error)) {
	t.Helper()
	// Keep the last difference, because the final read usually fails with a deadline error.
	var diff error
	harness.Await(t, time.Minute, what, func(ctx context.Context) error {
		have, err := read(ctx)
		if err == nil {
			if diff = nil; len(client.Diff(want, have, 1)) > 0 {
				diff = errors.New(strings.Join(client.Diff(want, have, 5), "\n"))
			}
		}
		return errors.Join(err, diff)
	})
}
