// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// webSecurityFile lists the flags that secured the HTTP port at the last start. A truncated file of
// arguments, or a variable that systemd could not parse, drops flags without any other sign.
const webSecurityFile = "web-security"

const (
	webConfigFlag = "--web.config.file"
	webRolesFlag  = "--web.roles.file"
)

// webSecurity describes how the HTTP port is secured at this start.
type webSecurity struct {
	secured      bool // The web configuration has users or TLS.
	unconfigured bool // The web configuration is missing or blank, rather than insecure on purpose.
	roles        bool
}

// keep returns an error if the node has lost a flag that secured it, and otherwise records the flags.
func (w webSecurity) keep(dataDir string, logger *slog.Logger) error {
	path := filepath.Join(dataDir, webSecurityFile)
	line, err := durable.ReadLine(path)
	isCorrupt := errors.Is(err, durable.ErrChecksum)
	if err != nil && !isCorrupt && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	before := strings.Fields(string(line))
	const remedy = "restore the flag and its file; with systemd, the flags are in /etc/deucalion/deucalion.args or /etc/default/deucalion; " +
		"to run without it on purpose, delete "
	if w.unconfigured && slices.Contains(before, webConfigFlag) {
		return fmt.Errorf("this node last ran with TLS or passwords, but %s is now missing or names an empty file; %s", webConfigFlag, remedy+path)
	}
	if !w.roles && slices.Contains(before, webRolesFlag) {
		return fmt.Errorf("this node last ran with roles, but %s is now missing, so every client could do everything; %s", webRolesFlag, remedy+path)
	}

	var now []string
	if w.secured {
		now = append(now, webConfigFlag)
	}
	if w.roles {
		now = append(now, webRolesFlag)
	}
	if slices.Equal(now, before) && !isCorrupt {
		return nil
	}
	// The node must be able to start on a full disk, so a failed write is only a warning.
	if err := durable.ReplaceLine(path, []byte(strings.Join(now, " "))); err != nil {
		logger.Warn("Failed to record the flags that secure the HTTP port; the next start cannot detect their loss", "err", err)
	}
	return nil
}

// inKubernetes reports whether the process runs in a pod. Its flags then come from an object that is
// updated atomically, and an operator could not delete webSecurityFile while the pod fails to start.
func inKubernetes() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }
