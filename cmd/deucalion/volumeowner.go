// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

// This file keeps a Docker Compose project from running on the volumes of another one.
//
// The volume names in deploy/compose/compose.yaml cannot depend on the project's name, because
// existing projects would start empty. Instead, the first project to start records its name in a
// volume of its own. Deleting that volume releases the others, which Docker allows only after the
// owner's containers have been removed.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// claimVolumes claims the volumes in a container of compose.yaml, and does nothing
// elsewhere.
func claimVolumes() error {
	project := os.Getenv("DEUCALION_COMPOSE_PROJECT")
	if project == "" {
		return nil
	}
	return claim("/owner", project, os.Getenv("DEUCALION_VOLUME_PREFIX"))
}

const refusal = `the volumes %[1]s_* belong to the Compose project %[2]q, not to %[3]q.
First run "docker compose -p %[3]s down". Do not add --volumes, which can delete the data of %[2]q.
To give %[3]q its own volumes, set DEUCALION_VOLUME_PREFIX to an unused prefix.
To take the volumes over, run "docker compose -p %[2]s down" and "docker volume rm %[1]s_owner"`

// claim records project as the owner in dir unless there is one, and fails if another project is
// the owner. prefix is the prefix of the volume names.
func claim(dir, project, prefix string) error {
	file := filepath.Join(dir, "project")
	err := durable.CreateSecret(file, []byte(project+"\n"))
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("record the Compose project in the volume %s_owner: %w", prefix, err)
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("read the Compose project from the volume %s_owner: %w", prefix, err)
	}
	owner := strings.TrimSpace(string(content))
	if owner != project {
		return fmt.Errorf(refusal, prefix, owner, project)
	}
	return nil
}
