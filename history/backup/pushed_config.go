// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/history/client"
)

// restoreConfig pushes the configuration of a backup, if the target cluster follows pushes and has
// none. It must run before the samples are imported, because the configuration can set the retention
// and the external labels.
func (t *restoreTarget) restoreConfig(ctx context.Context, stored config.Stored, opts *Restore) error {
	status, err := get[clusterStatus](ctx, t.node, "api/v1/cluster", nil)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(status.Nodes, func(n nodeStatus) bool { return n.PushedConfig != nil }) {
		t.report.plan.Config = "not restored, because the target cluster runs without --config.source=cluster"
		return nil
	}
	current, err := t.node.readConfig(ctx)
	if err != nil {
		return err
	}
	if current != nil && current.Origin != stored.Origin {
		t.report.plan.Config = fmt.Sprintf("not restored, because the target cluster has its own %s", current.Version)
		return nil
	}
	err = t.pushConfig(ctx, stored, *cmp.Or(current, &config.Stored{}), opts)
	if err != nil && !errors.Is(err, errRefused) {
		err = fmt.Errorf("restore the pushed configuration (--skip-config leaves it out): %w", err)
	}
	if err != nil {
		return err
	}
	return t.readState(ctx)
}

// pushConfig pushes stored to a cluster whose current version is zero, or has the same origin. Such a
// version is either the whole configuration, or the part of it that an earlier restore has pushed.
//
// If secrets are missing or the receivers are declined, a part is pushed all the same, because the
// restore of the samples depends on the retention and the external labels.
func (t *restoreTarget) pushConfig(ctx context.Context, stored, current config.Stored, opts *Restore) error {
	files, filesErr := stored.Files()
	currentFiles, currentErr := current.Files()
	storage, storageErr := files.OnlyStorage()
	isWhole, err := hasSameSettings(stored, currentFiles)
	if err := cmp.Or(filesErr, currentErr, storageErr, err); err != nil {
		return err
	}
	// With this ID, the directory that pushed the files to the lost cluster is not taken for a stale one.
	request := config.Request{ID: stored.Origin}
	if current.Number > 0 {
		// An earlier push or restore has used that ID. After a rollback, it would count as a conflict.
		request.ID, request.Base = rand.Text(), current.Number
	}
	lacksSecrets, hasMoreThanStorage := len(files.MissingSecrets()) > 0, current.Number > 0 && !currentFiles.Equal(storage)
	var omitted, effect string
	switch {
	case isWhole, lacksSecrets && hasMoreThanStorage:
		t.report.plan.Config = fmt.Sprintf("unchanged, because the target cluster has it as version %d", current.Number)
		return nil
	case lacksSecrets:
		t.report.secrets = explainMissingSecrets(files, opts.TempDir)
		omitted, effect = " with only its external labels and storage settings", "neither scrapes nor alerts"
		request.Files = storage
	default:
		request.Files, omitted, effect, err = withConfirmedReceivers(files, opts.ConfirmReceivers)
	}
	if err != nil {
		return err
	}
	result, err := t.node.push(ctx, request)
	if err != nil {
		return err
	}
	t.report.plan.Config = fmt.Sprintf("restored as version %d%s; the target cluster now %s", result.Version.Number, omitted, effect)
	if result.Version.Number == request.Base {
		t.report.plan.Config = fmt.Sprintf("unchanged, because the target cluster has it as version %d%s", request.Base, omitted)
	}
	return result.Err()
}

// hasSameSettings reports whether public is stored without its secrets.
func hasSameSettings(stored config.Stored, public config.Bundle) (bool, error) {
	stored, err := stored.WithoutSecrets()
	if err != nil {
		return false, err
	}
	files, err := stored.Files()
	return files.Equal(public), err
}

// withConfirmedReceivers returns files without their receivers if confirm, which may be nil, declines
// them. The texts describe the result.
func withConfirmedReceivers(files config.Bundle, confirm func([]string) (bool, error)) (_ config.Bundle, omitted, effect string, _ error) {
	receivers, err := files.Receivers()
	if err != nil {
		return nil, "", "", err
	}
	isConfirmed := len(receivers) == 0 || confirm == nil
	if !isConfirmed {
		isConfirmed, err = confirm(receivers)
	}
	switch {
	case err != nil:
		return nil, "", "", fmt.Errorf("%w: %w", errRefused, err)
	case isConfirmed:
		return files, "", "scrapes its targets and sends its alerts", nil
	}
	files, err = files.WithoutReceivers()
	return files, " without its Alertmanagers and remote_write endpoints", "scrapes its targets", err
}

// explainMissingSecrets saves the files of a backup in tempDir, for an operator who has lost the
// originals, and returns the error with which the restore ends.
func explainMissingSecrets(files config.Bundle, tempDir string) error {
	dir, err := files.SaveTemp(tempDir)
	alternative := fmt.Sprintf("; if that is lost, add the secrets to the backup's files in %s and push those with --force", dir)
	if err != nil {
		alternative = fmt.Sprintf(" (cannot save the backup's files: %v)", err)
	}
	return fmt.Errorf("the cluster neither scrapes nor alerts, because its configuration needs secrets that no backup has:\n  %s\n"+
		`run "deucalion config push" with your original configuration%s`, strings.Join(files.MissingSecrets(), "\n  "), alternative)
}

func (n *node) push(ctx context.Context, request config.Request) (result *config.Result, _ error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	err = n.Do(ctx, func() (err error) {
		result, err = client.Post[config.Result](ctx, n.api, "api/v1/admin/config/push", "application/json", body)
		return err
	})
	return result, err
}
