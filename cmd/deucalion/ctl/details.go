// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

// These are the values of cli.Command.Details for the commands of this package.

const needsNoNode = `
The command needs no running node.`

const backupDetails = `
An interrupted backup continues if the command is repeated within a week, on any machine. A backup
changes only the objects under backup/, so several clusters and long-term storage can share its
location.

The command fails, but leaves a usable backup, in these cases:

  - The cluster knows that it lacks samples. The backup is listed as "incomplete", does not count
    for the schedule, and can be restored only with --accept-gaps.
  - The copy of long-term storage fails. A preliminary backup then has the samples of the nodes, and
    refers to the blocks in long-term storage. One is also taken every hour during a long copy.

To copy long-term storage, the node needs disk space for a block of two days.

--keep counts the backups with and without long-term storage together, so give each schedule its own
location. It never removes the backups of a lost cluster, of earlier external labels, or of a state
that a disk rollback has discarded.

If the same object of a block fails to download in every backup, delete that object, and the next
backup repairs the block.`

const backupVerifyDetails = `
The command needs no running node. Nothing else checks a block that only older backups have. If the
command finds corruption, take another backup, which repairs every block whose samples the cluster
still has.`

const bucketListDetails = `
These states mark the blocks that are about to be deleted:

  - A "superseded", "deleted" or "expired" block is not queried, and will be removed.
  - A block that is "marked for deletion" was marked by another writer.
  - A "disputed" block has a deletion mark that may be a mistake. Remove it from the bucket, or keep
    it with "deucalion bucket adopt --block=ULID", which can bring back deleted samples.

The owner of a block says what the cluster does with it:

  - An "own" or "adopted" block is queried, rewritten and deleted.
  - A "foreign" block was written by another program or cluster, or under earlier external labels.
    It is only queried.
  - An "other" block has other external labels or is downsampled, and is ignored.`

const cardinalityDetails = `
ACTIVE SERIES counts the series with a sample in the time range, and NEW PER HOUR those that began
in it. ESTIMATED BYTES is the size of the range's chunks and index on one node, typically within
25%. Samples that are only in object storage are not counted.`

const cleanTombstonesDetails = `
The cleanup continues if the command is interrupted. The command exits with 1 if copies of deleted
series are left, as on a node that is down.

The cleanup copies one block at a time, so on a full disk it finishes only once there is space.`

const configPushDetails = `
The command exits with 0 once all live nodes run the new version. Like all config commands, it needs
the role admin and a quorum. It waits for a cluster that is starting or electing a leader, and says
why it waits.

With --without-quorum, it refuses if one of the nodes has a quorum, and exits with 1 if it misses a
node that is running.`

const configDiffDetails = `
The command exits with 1 if the nodes would reject the files.`

const confirmUpgradeDetails = `
The command changes nothing if the level is already the highest.`

const deleteSeriesDetails = `
JSON output needs --dry-run or --yes.

The delete ends at the newest sample that the dry run has shown, or at the end of any hidden samples
if that is later. If the dry run cannot read the bucket, set --start to a time within the local
retention.`

const denyQueriesDetails = `
--query ignores white space, comments, and whether a by clause comes first or last. The order of the
matchers and the kind of quotes must be those of the client.

--query and --pattern apply to PromQL, and to the selectors of label and series lookups. They spare
remote read, federation, exemplars and the Thanos Store API. The queries of rules are never refused.`

const digestDetails = `
In the output, HASH covers the samples, and TABLES the rest of the replicated state.

Beyond about 20 billion samples, the command compares one part at a time, newest first, and prints
the result of each. If it is interrupted, it names the --end with which to continue. SERIES is then
that of the largest part, and HASH can only be compared within one run.`

const healthcheckDetails = `
The command is meant for containers without a shell. If --url is the base URL of a node, the command
appends /-/ready.`

const importDetails = `
A file can be in Prometheus's text format, OpenMetrics, or the JSON lines of "deucalion export" and
VictoriaMetrics, also compressed with gzip. Its samples can have any age and order. The command
converts it to blocks in $TMPDIR first, so a file with an invalid line stores nothing.

An import of more than 1 GiB of blocks records its finished batches in the user's cache directory. A repeated
command skips them, unless there has been a delete or a change of the retention since.

The command converts a write-ahead log to blocks in $TMPDIR, or in the imported directory if no
temporary directory is writable.

A file needs less than 1 GiB of memory. $TMPDIR needs space for its compressed samples twice, and
for a copy of the input if that is a pipe. Metadata and exemplars are not imported, and only JSON
lines can hold native histograms.

The node that receives blocks needs space for a second copy of the largest one. The external labels
in a Thanos meta.json are not added to the series.

Instead of using this command, you can move blocks directly into the data directory of a running
node. The node imports them, leaves out the samples that the cluster has deleted, and reports only
in its log. Delete the blocks once it logs "Migration from Prometheus is complete" without
an exception.`

const exportDetails = `
The output is JSON lines, which "deucalion import" turns into exactly the same samples, including
native histograms and stale markers. It has no exemplars, metadata or external labels.

If the connection breaks, the export resumes after its last line, on another node if necessary.`

const queryDetails = `
CSV has a column for each label, and one for each bucket of native histograms. A label value that a
spreadsheet would evaluate or convert gets a leading apostrophe. JSON is the field data of the API's
response.`

const metricUsageDetails = `
The list starts with the largest unused metrics.`

const peersDetails = `
APPLIED is the index of the last log entry that the node has applied, and LAG is the number of
entries by which it is behind. ALIVE is "suspect" for a node that has only just stopped responding,
or that only some nodes can reach. While a node fetches a snapshot, NOTES shows the source, how much
has been downloaded, and the latest error.

Until the node has caught up with a leader for the first time since its start, a warning says what
it waits for, such as a peer that has another cluster key. After an upgrade, a further line says
to which release the cluster can go back, and until when.

For --wait-for-agreement, the nodes run with the same files once they have the same generation of
them, and no restart is pending.`

const needsNoQuorum = `
The command needs no quorum.`

const queriesListDetails = `
MEMORY is the amount that the query has reserved, including a margin. A query that is not running
waits for a concurrency slot or for memory.

Of the caller's details, only the user is authenticated. The others come from headers that a client
can set freely. Grafana sends its user only with send_user_header = true.`

const queriesTopDetails = `
A row adds up the executions that have the same text, kind and length of time range. The figures are
estimates, and can be too low for cheap queries. A node loses them when it restarts, so set
query_log_file for a complete record.`

const rebootDetails = `
The order and the checks are those of "deucalion restart". The command first checks that it can log
in to each machine, and that each node starts at boot. It stops each node before the reboot, and
starts it again if "systemctl reboot" fails. A machine counts as rebooted only once it has a new
boot ID.`

const rebuildDetails = `
The node may also have been removed from the cluster. The command takes the data directory from
DEUCALION_DATA of the systemd unit. The node continues to copy if the command ends.`

const restartDetails = `
The command needs the role admin, and --url can be any node or a load balancer. A node is back once
its new process is ready and has no targets waiting for their first scrape. The next restart begins
5 seconds later, so that load balancers use the node again. The command sees the progress of a start
only if --url lists that node.

  - If a restart would cost the quorum, the command refuses, and names the unavailable nodes. Each
    node checks this itself, so two commands at once are safe.
  - If a node has shut down in the last 2 minutes, the command waits for it, because it may be
    restarting. But if it was already away when the command started, and the quorum needs it, the
    command refuses after 10 seconds. After the 2 minutes, the node counts as down.
  - If the cluster has one or two voters, the command refuses. Restart each node on its machine,
    which interrupts writes.
  - If a node does not come back, the command stops, and leaves the other nodes running. Correct the
    flags or put the earlier package back, and run it again once the node is up.
  - If a node is down, but the quorum can spare another, the command restarts the others, and exits
    with 1.
  - If a node has a low disk, the command restarts it first, unless it leads, and does not wait for
    it to be ready. If it still has no space for samples, writes pause while another node restarts.

The variable DEUCALION_RESTART in the server's environment says how a node restarts:

  - With "exit", which the shipped systemd unit and Kubernetes manifests set, the node exits with 0,
    and its supervisor starts it again. This applies a new binary, argument files,
    /etc/default/deucalion and the unit, once systemd has reloaded it.
  - With "exec", the default, the node executes itself again in the same process, so it needs no
    supervisor and its container keeps running. This applies a new binary and argument files, but
    not a new command line, environment or image.`

const restoreDetails = `
The command exits with 0 only if the cluster serves every sample that the summary does not list as
excluded. It restores all that it can, and reports the other time ranges as "possibly missing". To
continue, repeat it with the same --temp-dir, which needs about 1 GiB, or twice the size of the
largest set of overlapping blocks.

A size limit needs some headroom, because the restored blocks are larger until they are compacted.
Samples that are older than the local retention go to the cluster's bucket. If the cluster queries
the old bucket, its blocks are not copied, and --until does not hide their samples.

Without a backup, pass the old bucket in --from. A lost block then looks like downtime, and does not
fail the restore. The restore applies the deletes that the bucket records in deucalion/.

If the configuration in the backup had secrets, only its external labels and its storage section are
pushed. Push your original configuration, or put the secrets into the files that the error names,
and push those with --force. Stored rule groups that already exist are kept.`

const retentionPreviewDetails = `
With --free-space, the command needs no admin API, and also considers the voters whose disks are
about to be low. It prints no retention while a user snapshot or another hard link would keep the
oldest blocks on the disk.

Sizes and large counts are estimates, and the sizes omit the index. The preview reads the indexes in
the bucket, which takes hours for years of millions of series.`

const rulesGetDetails = `
Remove the field "namespace" before you use a file with rule_files or promtool.`

const rulesSyncDetails = `
The directory is searched recursively for .yml, .yaml and .rules files. Symbolic links are followed
and names that start with a dot are skipped, so the directory can be a mounted ConfigMap. Files for
"promtool test rules" are skipped too.

A sync changes nothing if a file is invalid or looks half-written. Without --force, it also refuses
a directory that looks incomplete, and gives the reason. A truncated file that is still valid cannot
be detected, so a generator should write to a name that starts with a dot, and then rename the file.`

const rulesBackfillDetails = `
Directories are read as for "deucalion rules sync". The command checks for missing history of the
rules that these rules read.

A backfill takes at most 1,000 recording rules, and 4 MiB of rule files with 1 MiB in each. That
bounds the search for dependencies, which compares all pairs of rules. A larger backfill fails
before it writes anything, so select fewer groups with --group or --namespace.`

const snapshotListDetails = `
The command prints a warning for each node that does not respond.`

const snapshotDeleteDetails = `
The command does not ask for confirmation. It prints a warning for each node that does not respond.`
