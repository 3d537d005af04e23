// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

// This file has what the import and restore commands share: the permissions that they need.

import (
	"errors"
	"net/http"
	"regexp"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/client"
)

func addWaiverFlags(app *kingpin.Application, w *imports.Waivers) {
	app.Flag(string(imports.WaiverGaps), "Leave out the samples that are defective or missing in the source, or that contradict stored ones, instead of failing.").
		BoolVar(&w.AcceptGaps)
	app.Flag(string(imports.WaiverDefaultRetention), "Leave out the samples that are older than 15 days if the cluster has no retention set, instead of failing.").
		BoolVar(&w.AcceptDefaultRetention)
	app.Flag(string(imports.WaiverSizeLimit), "Let the cluster's size limit drop the oldest samples, including those that it already stores, instead of failing.").
		BoolVar(&w.AcceptSizeLimit)
}

var deniedRole = regexp.MustCompile(`the role .+? in --web\.roles\.file`)

// askForAdmin makes a denial name the role admin. The node names the role of the denied request, but
// the first requests of an import need a lesser role than the import itself.
func askForAdmin(err error) error {
	status, ok := errors.AsType[*client.StatusError](err)
	if !ok || status.Code != http.StatusForbidden {
		return err
	}
	denial := *status
	denial.Message = deniedRole.ReplaceAllString(status.Message, "the role admin in --web.roles.file")
	if denial == *status {
		return err
	}
	return &denial
}
