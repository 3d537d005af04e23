// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

// migrateRecord completes an outage record that an earlier release has written. Such a record may
// have RulesDue without FirstDue. The old formats of the local store are in localdb/migrate.go.
func migrateRecord(r outageRecord) outageRecord {
	if r.RulesDue && r.FirstDue.To.IsZero() {
		r.FirstDue = r.latest()
	}
	return r
}
