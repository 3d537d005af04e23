// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
)

// Helm renders no template for a rollback, so the chart cannot refuse one by itself. Its hook passes
// both revisions to "deucalion check config" instead, in these environment variables.
const (
	installedRevisionEnv = "DEUCALION_HELM_INSTALLED"
	targetRevisionEnv    = "DEUCALION_HELM_TARGET"
)

// helmRevision is the output of the chart's template deucalion.revision.
type helmRevision struct {
	Replicas       int    `json:"replicas"`
	Voters         int    `json:"voters"` // The last number of replicas other than 0.
	ServiceAccount string `json:"serviceAccount"`
	Storage        string `json:"storage"`
}

// checkHelmRollback returns why a rollback would fail halfway, or leave no quorum.
func checkHelmRollback(stderr io.Writer) error {
	installedText, targetText := os.Getenv(installedRevisionEnv), os.Getenv(targetRevisionEnv)
	if targetText != "" { // Helm shows this output only if the hook fails.
		fmt.Fprintln(stderr, `After a refused rollback, Helm allows no upgrade until you roll back to the revision that "helm history" shows as deployed.`)
	}
	if installedText == "" || targetText == "" {
		return nil
	}
	var installed, target helmRevision
	if err := errors.Join(json.Unmarshal([]byte(installedText), &installed), json.Unmarshal([]byte(targetText), &target)); err != nil {
		return fmt.Errorf("decode %s and %s: %w", installedRevisionEnv, targetRevisionEnv, err)
	}
	votersMustLeave := target.Replicas <= installed.Voters/2
	switch {
	case target.Storage != installed.Storage:
		return errors.New("that revision has another storage.size or storage.className, which Kubernetes cannot change; " +
			`upgrade with the values from "helm get values --revision" and the current storage instead`)
	case votersMustLeave && installed.Replicas == 0:
		return fmt.Errorf("the stopped cluster would have no quorum with replicas=%d; first start it with replicas=%d",
			target.Replicas, installed.Voters)
	case votersMustLeave && target.ServiceAccount != installed.ServiceAccount:
		return fmt.Errorf("the surplus nodes need their service account to leave the cluster, but that revision has another; "+
			"first upgrade with replicas=%d", target.Replicas)
	}
	return nil
}
