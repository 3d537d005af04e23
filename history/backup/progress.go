// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"log/slog"
	"time"
)

const progressInterval = 5 * time.Second

// progressLog reports the progress of a long step that is measured in blocks instead of bytes.
type progressLog struct {
	logger      *slog.Logger
	message     string
	done, total int
	loggedAt    time.Time
}

func newProgressLog(logger *slog.Logger, message string, total int) *progressLog {
	return &progressLog{logger: logger, message: message, total: total, loggedAt: time.Now()}
}

// advance counts one block, and logs at most once per progressInterval.
func (p *progressLog) advance() {
	p.done++
	if time.Since(p.loggedAt) >= progressInterval {
		p.loggedAt = time.Now()
		p.logger.Info(p.message, "done", p.done, "total", p.total)
	}
}
