// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// The code in cgroups*.go reads the settings of the Linux control groups that contain the process.

import (
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

// Cgroup is a cgroup that may limit the process.
type Cgroup struct {
	Dir  string
	IsV1 bool

	root fs.FS
}

// Read returns the content of one of the group's files, or "" if it cannot be read. A group only has
// the files of the controllers that are enabled for it.
func (g Cgroup) Read(name string) string {
	text, _ := fs.ReadFile(g.root, path.Join(g.Dir, name))
	return string(text)
}

// OwnCgroup yields the process's cgroup and its parents, in cgroup v2 and in the v1 hierarchy of
// the given controller. root is the root of the file system.
func OwnCgroup(root fs.FS, controller string) iter.Seq[Cgroup] {
	return func(yield func(Cgroup) bool) {
		for line := range strings.Lines(Cgroup{root: root, Dir: "proc/self"}.Read("cgroup")) {
			fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
			if len(fields) < 3 || fields[1] != "" && !slices.Contains(strings.Split(fields[1], ","), controller) {
				continue
			}
			mount, isV1 := "sys/fs/cgroup", fields[1] != ""
			if isV1 {
				mount = path.Join(mount, controller)
			}
			// In a container, the mount point may be the process's own group, so the walk includes it.
			for group := path.Clean("/" + fields[2]); ; group = path.Dir(group) {
				if !yield(Cgroup{Dir: path.Join(mount, group), IsV1: isV1, root: root}) {
					return
				}
				if group == "/" {
					break
				}
			}
		}
	}
}
