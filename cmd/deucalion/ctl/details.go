// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

// These are the values of cli.Command.Details for the commands of this package.

const needsNoNode = `
The command needs no running node.`

const bucketListDetails = `
These states mark the blocks that are about to be deleted:

  - A "superseded", "deleted" or "expired" block is not queried, and will be removed.
  - A block that is "marked for deletion" was marked by another writer.
  - A "disputed" block has a deletion mark that may be a mistake. Remove it from the bucket, or keep
    it with "deucalion bucket adopt --block=ULID", which can bring back deleted samples.`

const cleanTombstonesDetails = `
The cleanup continues if the command is interrupted. The command exits with 1 if copies of deleted
series are left, as on a node that is down.`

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
JSON output needs --dry-run or --yes.`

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
temporary directory is writable.`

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

const retentionPreviewDetails = `
With --free-space, the command needs no admin API, and also considers the voters whose disks are
about to be low. It prints no retention while a user snapshot or another hard link would keep the
oldest blocks on the disk.`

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
