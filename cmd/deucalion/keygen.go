// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/wire"
)

func runKeygen(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion keygen", "Make a secret for --cluster.key-file, which all nodes of a cluster have.")
	file := app.Arg("file", "Where to write it, for its owner alone. A file that is there already is left as it is. Default: standard output.").String()
	return runCommand(ctx, app, args, stdout, stderr, "writing the key", func(context.Context) error {
		if *file == "" {
			fmt.Fprintln(stdout, wire.NewKey())
			return nil
		}
		f, err := os.OpenFile(*file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if errors.Is(err, os.ErrExist) {
			fmt.Fprintf(stdout, "%s is there already\n", *file)
			return nil
		}
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(f, wire.NewKey())
		if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
			err = errors.Join(err, os.Remove(*file)) // else the next call would take half a key for one
		}
		return err
	})
}
