// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

func moveDataCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion move-data", "Rename a data directory of Prometheus or of a node, and give its files to another user, as for a migration. "+
		"Refuses while a server uses the directory, or if the destination is not empty. Run it on that machine, as root.")
	from := app.Arg("from", "Data directory.").Required().String()
	to := app.Arg("to", "New path, on the same file system.").Required().String()
	owner := app.Flag("owner", "User who gets the files.").Default("deucalion").String()
	return cli.Job{App: app, Action: "moving the data", Work: func(context.Context) error {
		u, err := user.Lookup(*owner)
		if err != nil {
			return fmt.Errorf("--owner: %w", err)
		}
		uid, uidErr := strconv.Atoi(u.Uid)
		gid, gidErr := strconv.Atoi(u.Gid)
		if err := errors.Join(uidErr, gidErr); err != nil {
			return err
		}
		if err := moveData(filepath.Clean(*from), filepath.Clean(*to), uid, gid); err != nil {
			return err
		}
		fmt.Fprintf(stdout, "The data is in %s, and belongs to %s.\n", *to, *owner)
		return nil
	}}
}

// moveData renames last, so that it can be repeated after an interruption.
func moveData(from, to string, uid, gid int) error {
	if err := checkMove(from, to); err != nil {
		return err
	}
	lock, err := fileutil.LockDir(from)
	if err != nil {
		return fmt.Errorf("stop the server first: %w", err)
	}
	defer lock.Release()
	err = filepath.WalkDir(from, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(name, uid, gid)
	})
	if err != nil {
		return err
	}
	// checkMove has found it empty, and a rename replaces no directory.
	if err := os.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.Rename(from, to)
}

func checkMove(from, to string) error {
	isThere := func(name string) bool {
		_, err := os.Stat(filepath.Join(from, name))
		return err == nil
	}
	source, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if !source.IsDir() || !isThere("wal") && !isThere("raft") {
		return fmt.Errorf("%s is a symbolic link or no data directory; name the directory that has wal or raft in it", from)
	}
	if err := checkDestination(source, to); err != nil {
		return err
	}
	entries, err := os.ReadDir(to)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if e.Name() != "lost+found" {
			return fmt.Errorf("%s is not empty: it contains %s", to, e.Name())
		}
	}
	for _, name := range []string{filepath.Dir(from), filepath.Dir(to), to} {
		info, err := os.Stat(name)
		if err != nil && name != to {
			return err
		}
		if err == nil && deviceOf(info) != deviceOf(source) {
			return fmt.Errorf("%s cannot be renamed, because it and %s are on different file systems; nothing was changed. "+
				"Copy it with cp -aT, or leave it where it is, and change its owner with chown -R", from, name)
		}
	}
	return nil
}

// checkDestination returns an error if the move would replace a symbolic link, or could only fail
// after the files have changed their owner.
func checkDestination(source fs.FileInfo, to string) error {
	info, err := os.Lstat(to)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return fmt.Errorf("%s is a symbolic link; name the directory that it leads to", to)
	}
	to, err = filepath.Abs(to)
	if err != nil {
		return err
	}
	for dir := to; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err == nil && os.SameFile(info, source) {
			return fmt.Errorf("%s is inside the data directory; choose a path outside of it", to)
		}
	}
	return nil
}

func deviceOf(info fs.FileInfo) any {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Dev
	}
	return nil
}
