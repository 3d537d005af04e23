// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"time"

	"github.com/deucaliondb/deucalion/history/backup/schedule"
)

// startBackupSchedule returns the schedule that "deucalion backup" consults and reports to.
func startBackupSchedule(env environment, repl *replication, interval time.Duration, selfContained *bool) *schedule.Schedule {
	s := schedule.New(schedule.Options{
		NodeID: repl.Cluster.ID(), Interval: interval, SelfContained: selfContained, Cluster: repl.Cluster.Requests, State: repl.FSM,
		Now: func() time.Time {
			now, _ := repl.Cluster.Clock.TrustedTime()
			return now
		},
		Logger: env.componentLogger("backup schedule"), Registerer: env.registerer,
	})
	env.shutdown.Go(s.Run)
	return s
}
