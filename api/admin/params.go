// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"net/http"
	"net/url"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// repeatedRangeParams is like httpapi.RangeParams, but start and end may be repeated to give several
// ranges.
func repeatedRangeParams(r *http.Request) (out []entry.TimeRange, err error) {
	starts, ends := r.Form["start"], r.Form["end"]
	for i := range max(1, len(starts), len(ends)) {
		one := &http.Request{Form: url.Values{}}
		for name, all := range map[string][]string{"start": starts, "end": ends} {
			if i < len(all) {
				one.Form.Set(name, all[i])
			}
		}
		mint, maxt, err := httpapi.RangeParams(one)
		if err == nil && maxt < mint {
			err = httpapi.ErrEndBeforeStart
		}
		if err != nil {
			return nil, err
		}
		out = append(out, entry.TimeRange{Mint: mint, Maxt: maxt})
	}
	return out, nil
}

func (a *API) unstoredLabels() httpapi.UnstoredLabels {
	return httpapi.UnstoredLabels{External: a.cfg.ExternalLabels(), Replica: a.cfg.FSM.Settings().ReplicaLabelNames()}
}
