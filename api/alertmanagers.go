// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// listedAlertmanager adds the result of the latest request to what Prometheus lists.
type listedAlertmanager struct {
	URL       string    `json:"url"`
	LastSend  time.Time `json:"lastSend,omitzero"`
	LastError string    `json:"lastError,omitempty"`
}

// alertmanagerList adds the errors of discovery to what Prometheus lists.
type alertmanagerList struct {
	Active          []listedAlertmanager `json:"activeAlertmanagers"`
	Dropped         []listedAlertmanager `json:"droppedAlertmanagers"`
	DiscoveryErrors []string             `json:"discoveryErrors,omitempty"`
}

// listAlertmanagers serves /api/v1/alertmanagers on the node that evaluates the rules.
func listAlertmanagers(w http.ResponseWriter, r *http.Request) {
	evaluation := rulesFor(r.Context())
	active, dropped := []listedAlertmanager{}, []listedAlertmanager{}
	for _, d := range evaluation.Deliveries() {
		listed := listedAlertmanager{URL: redact.URLs(d.URL.String()), LastSend: d.At}
		if d.Err != nil {
			listed.LastError = redact.Error(d.Err).Error()
		}
		active = append(active, listed)
	}
	for _, u := range evaluation.DroppedAlertmanagers() {
		dropped = append(dropped, listedAlertmanager{URL: redact.URLs(u.String())})
	}
	httpapi.Respond(w, alertmanagerList{Active: active, Dropped: dropped, DiscoveryErrors: evaluation.DiscoveryErrors()})
}
