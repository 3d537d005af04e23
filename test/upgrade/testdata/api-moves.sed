# Internal packages that have moved since a release, for test/tools/scripts/apidiff.sh. Exported
# signatures mention their types, but other modules cannot name those, so a move breaks no program.
s#internal/(agreed|rollout)\.#internal/config/rollout.#g
s#internal/(attribute|health|kv)\.#internal/coordination/\1.#g
s#internal/(diskbudget|expiry)\.#internal/lifecycle/\1.#g
s#internal/preview\.Result#internal/lifecycle/expiry.Preview#g
s#internal/preview\.#internal/lifecycle/expiry.#g
s#internal/(rulegroups|rulestore)\.#internal/rules/\1.#g
s#internal/(cardinality|querystats|usage)\.#internal/stats/\1.#g
s#(cluster/)?internal/fitness\.#cluster/internal/fitness.#g
s#internal/reclaim\.#internal/disk/reclaim.#g
s#monitor/internal/hold\.State#PushState#g

# These types of package cluster are now aliases, which apidiff does not follow into another package.
# cluster/aliases_test.go checks their fields instead.
s#((cluster/)?internal/(raftnode|membership|settings)\.)?\b(LeaderTask|Removal|Retention|RetentionVote)\b#\4#g
s#\bDuty\b#LeaderTask#g

# So is this type of history/client, whose fields history/client/aliases_test.go checks.
s#internal/util/apiresponse\.StatusError#StatusError#g

# Drop a difference if a move explains all of it.
t moved
b
:moved
/: changed from (.*) to \1$/d
