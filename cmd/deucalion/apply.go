// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/ctl"
	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// packageFile is the package in a cluster directory, which new machines get.
const packageFile = "deucalion.deb"

func applyCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion apply", "Bring the flags, users, keys and certificates of a cluster directory to all its machines, through your ssh and sudo. "+
		"It runs \"deucalion init\", checks all machines, and shows the changes. It fails if it has missed a machine.")
	o := provision.ApplyOptions{Run: provision.SSH, Out: stdout}
	dir := app.Arg("dir", "Directory that \"deucalion init\" has written.").Required().String()
	app.Flag("package", "Debian package to install on all nodes, even if it is an older version. It is saved as "+packageFile+" in the directory, which new machines get by default.").
		PlaceHolder("<file>").StringVar(&o.Package)
	app.Flag("no-start", "New node that gets its files, but is neither started nor waited for. Can be repeated.").PlaceHolder("<host>").StringsVar(&o.NoStart)
	app.Flag("dry-run", "Only show what would change on the machines. The directory is still updated.").BoolVar(&o.DryRun)
	app.Flag("force", "Replace the files of a machine even if they are newer, were edited there, were not installed by this command, or belong to another node.").BoolVar(&o.Force)
	timeout := app.Flag("timeout", "How long to wait for each node to respond once it has its files. It begins again while the node reports that its start progresses.").Default("1m").Duration()
	return cli.Job{App: app, Action: "applying the directory", Work: func(ctx context.Context) error {
		o.Update = func(supersede []nodefiles.Generation) (*provision.Result, error) {
			result, err := updateDirectory(ctx, provision.Options{Dir: *dir, Supersede: supersede})
			if err == nil && supersede == nil {
				printNotes(stdout, result)
			}
			return result, err
		}
		newPackage, err := choosePackage(&o, *dir)
		if err != nil {
			return err
		}
		r, err := provision.Apply(ctx, o)
		if err != nil {
			return err
		}
		if o.DryRun {
			fmt.Fprintln(stdout, "No machine was changed.")
			return r.MissedError()
		}
		var saveErr error
		if newPackage != nil {
			saveErr = durable.ReplaceFile(filepath.Join(*dir, packageFile), newPackage)
		}
		activation := ctl.Activation{ApplyResult: r, Dir: *dir, NewPackage: o.Reinstall, Timeout: *timeout, Stdout: stdout}
		return errors.Join(activation.Run(ctx), saveErr)
	}}
}

// choosePackage completes o, and returns the contents of --package, or nil without that flag.
func choosePackage(o *provision.ApplyOptions, dir string) ([]byte, error) {
	if o.Package == "" {
		o.Package = filepath.Join(dir, packageFile)
		return nil, nil
	}
	o.Reinstall = true
	content, err := os.ReadFile(o.Package)
	if err == nil && !bytes.HasPrefix(content, []byte("!<arch>\n")) {
		err = fmt.Errorf("%s is not a Debian package; install any other kind on the nodes yourself", o.Package)
	}
	return content, err
}
