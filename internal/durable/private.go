// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"io/fs"
	"os"
)

// otherUsers are the permissions of users who are neither the owner of a file nor in its group.
const otherUsers fs.FileMode = 0o007

// MkdirPrivate is like MkdirAll, for a directory that other users must not enter. If dir exists,
// they lose their access, and the owner and the group keep theirs.
//
// An existing directory keeps its mode if that cannot be changed, because a volume may belong to
// another user, or have a file system without modes.
func MkdirPrivate(dir string) error {
	if err := MkdirAll(dir, 0o750); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	isShared := info.Mode()&fs.ModeSticky != 0 // Such as /tmp.
	if info.Mode()&otherUsers != 0 && !isShared {
		_ = os.Chmod(dir, info.Mode()&^otherUsers)
	}
	return nil
}
