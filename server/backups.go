// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"time"

	"github.com/deucaliondb/deucalion/history/backup/schedule"
)

// startBackupSchedule returns the schedule that "deucalion backup" consults and reports to.
func startBackupSchedule(env Env, repl *Replication, interval time.Duration, selfContained *bool) *schedule.Schedule {
	s := schedule.New(schedule.Options{
		NodeID: repl.Cluster.ID(), Interval: interval, SelfContained: selfContained, Cluster: repl.Cluster.Requests, State: repl.FSM,
		Now: func() time.Time {
			now, _ := repl.Cluster.Clock.TrustedTime()
			return now
		},
		Logger: env.ComponentLogger("backup schedule"), Registerer: env.Registerer,
	})
	env.Shutdown.Go(s.Run)
	return s
}
