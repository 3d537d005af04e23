// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"github.com/prometheus/prometheus/util/notifications"
)

// Messages for /api/v1/notifications. A failed reload uses Prometheus's own message.
const (
	startingNotification     = "Deucalion is starting and catching up with the cluster."
	shuttingDownNotification = "Deucalion is shutting down and gracefully stopping all operations."
)

// replaceableNotification returns a function that shows a message in place of the one that it was
// last called with. An empty message only removes the previous one. The function is not safe for
// concurrent use.
func replaceableNotification(n *notifications.Notifications) func(message string) {
	var current string
	return func(message string) {
		if current != "" {
			n.DeleteNotification(current)
		}
		if current = message; message != "" {
			n.AddNotification(message)
		}
	}
}
