// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

// This file runs scripts as root on other machines, through the operator's own ssh and sudo.
//
// The scripts need only a POSIX shell and the tools of any Linux server. So they also work on a load
// balancer, on a new machine, and with whichever version of Deucalion is installed.

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"time"
)

//go:embed scripts
var scripts embed.FS

// Script names a file in scripts/, which documents its arguments.
type Script string

// The scripts.
const (
	Inspect        Script = "inspect.sh"
	InstallFiles   Script = "install-files.sh"
	InstallPackage Script = "install-package.sh"
	Reboot         Script = "reboot.sh"
	Rebuild        Script = "rebuild.sh"
	Reload         Script = "reload.sh"
	ServiceState   Script = "service-state.sh"
)

// timeouts end the wait for a machine that has hung.
var timeouts = map[Script]time.Duration{
	Inspect: 45 * time.Second, InstallFiles: 10 * time.Minute, InstallPackage: time.Hour, Rebuild: time.Hour,
	Reboot: 3 * time.Minute, // It waits for the node to stop.
	Reload: 3 * time.Minute, ServiceState: 45 * time.Second,
}

const maxErrorLines = 10

var machineName = regexp.MustCompile(`^[[:alnum:]:][[:alnum:]_.:-]*$`)

// Runner runs a script on a machine, and returns its output, also after an error. stdin may be nil.
type Runner func(ctx context.Context, machine string, script Script, stdin io.Reader, args ...string) (string, error)

// SSH implements Runner.
func SSH(ctx context.Context, machine string, script Script, stdin io.Reader, args ...string) (string, error) {
	if !machineName.MatchString(machine) { // ssh could take it for an option.
		return "", fmt.Errorf("%q is not a host name", machine)
	}
	text, err := scripts.ReadFile("scripts/" + string(script))
	if err != nil {
		return "", err
	}
	command := "sudo sh -c " + quote(stripScriptComments(string(text))) + " deucalion"
	for _, arg := range args {
		command += " " + quote(arg)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeouts[script], fmt.Errorf("ssh has not finished within %s", timeouts[script]))
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "ssh", machine, command)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &stdout, &stderr
	cmd.WaitDelay = time.Second // A shared connection keeps the pipes open.
	err = cmd.Run()
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(stderr.String(), "\r", "")), "\n")
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay):
		err = nil
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case lines[0] != "":
		err = errors.New(strings.Join(lines[max(0, len(lines)-maxErrorLines):], "\n    "))
	}
	return stdout.String(), err
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// stripScriptComments shortens a script, because sudo logs it.
func stripScriptComments(script string) string {
	var kept strings.Builder
	for line := range strings.Lines(script) {
		if !strings.HasPrefix(strings.TrimSpace(line), "#") {
			kept.WriteString(line)
		}
	}
	return kept.String()
}
