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

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/internal/durable"
)

func keygenCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion keygen", "Generate a key for --cluster.key-file. All nodes of a cluster share the same key.")
	file := app.Arg("file", "File to write the key to, with mode 0600. An existing file is not overwritten. Default: standard output.").String()
	return cli.Job{App: app, Action: "writing the key", Work: func(context.Context) error {
		if *file == "" {
			_, err := fmt.Fprintln(stdout, transport.NewKey())
			return err
		}
		err := durable.CreateSecret(*file, []byte(transport.NewKey()+"\n"))
		if errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("the directory of %s does not exist", *file)
		}
		if errors.Is(err, os.ErrExist) {
			if _, err := transport.KeyFileCredentials(*file, "keygen"); err != nil {
				return fmt.Errorf("%s exists but holds no key that a node could use; choose another name, or remove it: %w", *file, err)
			}
			fmt.Fprintf(stdout, "%s already exists\n", *file)
			return nil
		}
		return err
	}}
}
