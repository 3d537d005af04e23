// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"os"
)

// restartVariable tells the server how to restart on request. It describes the supervisor, so
// the systemd unit or the pod sets it.
const restartVariable = "DEUCALION_RESTART"

var errRestartRequested = errors.New("a restart was requested")

// restartsInPlace reports whether the server executes itself again, instead of leaving the start to
// its supervisor. Only the supervisor can apply a new command line or environment, but a process
// cannot find out whether it has one that would start it again.
func restartsInPlace() (bool, error) {
	switch os.Getenv(restartVariable) {
	case "", "exec":
		return true, nil
	case "exit":
		return false, nil
	}
	return false, fmt.Errorf("%s must be exec or exit", restartVariable)
}
