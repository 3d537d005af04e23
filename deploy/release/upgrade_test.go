// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	defaultsFile = "etc/default/deucalion"
	argsFile     = "etc/deucalion/deucalion.args"
	unitFile     = "usr/lib/systemd/system/deucalion.service"
	dropInFile   = unitFile + ".d/00-argument-file.conf"
)

// dpkgRoot is a directory into which dpkg installs packages.
type dpkgRoot struct {
	*testing.T
	dir string
	// current is the package from this repository, and released is like that of 0.6.0.
	current, released string
}

func newDpkgRoot(t *testing.T) dpkgRoot {
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("dpkg is not installed")
	}
	work := build(t, "1.2.3", "deb")
	r := dpkgRoot{t, filepath.Join(work, "root"), filepath.Join(work, "current.deb"), filepath.Join(work, "released.deb")}
	write(t, r.dir, "var/lib/dpkg/status", "")
	write(t, r.dir, "var/lib/deucalion/data", "")

	// The scripts run without a chroot, so their paths must lead into the directory.
	mustRun(t, work, "dpkg-deb", "--raw-extract", "deucalion_1.2.3_amd64.deb", "current")
	absolute := regexp.MustCompile(`([ =@])/(etc|usr|var|run)/`)
	for _, name := range []string{"DEBIAN/postinst", "DEBIAN/prerm", "DEBIAN/postrm", unitFile} {
		text := absolute.ReplaceAllString(read(t, work, "current", name), "${1}"+r.dir+"/$2/")
		write(t, work, "current/"+name, strings.ReplaceAll(text, "getent passwd deucalion", "true"))
	}
	mustRun(t, work, "dpkg-deb", "-Znone", "--build", "current", r.current)

	write(t, work, "released/DEBIAN/control", "Package: deucalion\nVersion: 0.6.0\nArchitecture: amd64\nMaintainer: none\nDescription: old\n")
	write(t, work, "released/DEBIAN/conffiles", "/"+defaultsFile+"\n")
	write(t, work, "released/"+defaultsFile, "DEUCALION_FLAGS=\n")
	write(t, work, "released/"+unitFile, "ExecStart=/usr/bin/deucalion $DEUCALION_FLAGS\n")
	mustRun(t, work, "chmod", "755", "released/DEBIAN")
	mustRun(t, work, "dpkg-deb", "-Znone", "--build", "released", r.released)
	return r
}

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	path := filepath.Join(dir, name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o644))
}

// dpkg fails if it has to ask about a configuration file, because it has no standard input.
func (r dpkgRoot) dpkg(action, argument string) {
	r.Helper()
	mustRun(r.T, r.dir, "dpkg", "--root="+r.dir, "--log=/dev/null", "--force-script-chrootless",
		"--force-not-root,bad-path,depends,architecture,unsafe-io", action, argument)
}

func (r dpkgRoot) checkAbsent(name string) {
	r.Helper()
	if _, err := os.Stat(filepath.Join(r.dir, name)); err == nil {
		r.Errorf("%s exists", name)
	}
}

func TestDefaultsFileSurvivesUpgrade(t *testing.T) {
	r := newDpkgRoot(t)
	r.dpkg("--install", r.released)
	const flags = "DEUCALION_FLAGS=--node.id=mine\n"
	write(t, r.dir, defaultsFile, flags)
	write(t, r.dir, dropInFile, "[Service]\n")
	for range 2 {
		r.dpkg("--install", r.current)
		checkContains(t, read(t, r.dir, defaultsFile), flags)
		checkContains(t, read(t, r.dir, unitFile), "$DEUCALION_FLAGS")
		checkContains(t, read(t, r.dir, argsFile), "deucalion init")
		r.checkAbsent(dropInFile)
	}
	r.dpkg("--remove", "deucalion")
	r.checkAbsent(argsFile)
}

func TestArgumentFileSurvivesUpgradeAndPurge(t *testing.T) {
	r := newDpkgRoot(t)
	const flags = "--node.id=mine\n"
	write(t, r.dir, argsFile, flags)
	r.dpkg("--install", r.current)
	r.dpkg("--install", r.current)
	r.dpkg("--purge", "deucalion")
	checkContains(t, read(t, r.dir, argsFile), flags)
}

// needrestart evaluates the file as Perl, and matches the keys of override_rc against unit names.
func TestNeedrestartLeavesTheNodeRunning(t *testing.T) {
	r := newDpkgRoot(t)
	r.dpkg("--install", r.current)
	const script = `our %nrconf; do "./etc/needrestart/conf.d/deucalion.conf";
		for (keys %{$nrconf{override_rc}}) { print "restart=$nrconf{override_rc}{$_}" if "deucalion.service" =~ /$_/ }`
	checkContains(t, mustRun(t, r.dir, "perl", "-e", script), "restart=0")
}
