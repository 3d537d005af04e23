// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"testing"
)

// logTail is the number of bytes of each log that a failed test prints.
const logTail = 6000

// InspectLog fails t if a log file contains a panic, a fatal error or a data race. If t has
// failed, it prints the end of the log.
func InspectLog(t testing.TB, name, file string) {
	t.Helper()
	log, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		t.Errorf("log of %s: %v", name, err)
		return
	}
	for _, mark := range []string{"WARNING: DATA RACE", "\npanic: ", "\nfatal error: "} {
		if at := bytes.Index(log, []byte(mark)); at >= 0 {
			t.Errorf("log of %s: %s", name, log[at:min(at+logTail, len(log))])
		}
	}
	if t.Failed() {
		t.Logf("end of the log of %s:\n%s", name, log[max(0, len(log)-logTail):])
	}
}
