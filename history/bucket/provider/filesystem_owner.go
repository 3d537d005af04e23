// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// backupFolder is the folder of package backup. Its manifests hold the pushed
// configuration. Other objects follow the umask, because Thanos may read them as another user.
const backupFolder = "backup"

// createBackupFolder creates backupFolder without access for other users, if file is in that folder.
// An existing folder keeps the mode that the operator has given it.
func (b *Filesystem) createBackupFolder(file string) error {
	folder := filepath.Join(b.root, backupFolder)
	if !strings.HasPrefix(file, folder+string(filepath.Separator)) {
		return nil
	}
	if err := os.Mkdir(folder, 0o770); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// handOver gives a file that root has created, and root's directories above it, to the owner and
// group of the directory that contains them. After one run with sudo, the user of the service could
// otherwise neither write to those directories nor delete from them.
//
// It ignores errors, because many shares and containers allow root no change of the owner.
func (b *Filesystem) handOver(file string) {
	if os.Geteuid() != 0 {
		return
	}
	// The owner of the bucket must not be able to redirect a change with a symbolic link.
	root, err := os.OpenRoot(b.directory)
	if err != nil {
		return
	}
	defer root.Close()
	relative, err := filepath.Rel(b.directory, file)
	if err != nil {
		return
	}
	parent := "."
	for element := range strings.SplitSeq(relative, string(filepath.Separator)) {
		name := filepath.Join(parent, element)
		_ = inheritOwner(root, parent, name)
		parent = name
	}
}

// inheritOwner gives name the owner and group of parent, if it belongs to root and parent is not
// root's alone. A directory also inherits the group's permissions.
func inheritOwner(root *os.Root, parent, name string) error {
	above, err := root.Stat(parent)
	if err != nil {
		return err
	}
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	uid, gid := ownerOf(above)
	currentUID, _ := ownerOf(info)
	if currentUID != 0 || uid == 0 && gid == 0 {
		return nil
	}
	if err := root.Lchown(name, uid, gid); err != nil || !info.IsDir() {
		return err
	}
	const groupBits = 0o070
	return root.Chmod(name, info.Mode()|above.Mode()&groupBits)
}

func ownerOf(info fs.FileInfo) (uid, gid int) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0
	}
	return int(stat.Uid), int(stat.Gid)
}
