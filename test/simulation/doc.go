// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simulation simulates hours of operation of a whole cluster in minutes, together with
// clients, scrape targets, an Alertmanager, and a network and disks that fail. It uses simulated
// time (testing/synctest), which advances whenever all goroutines are blocked.
//
// A run is a sequence of faults, chosen by a seed. Test names call a run a "life". RUN selects any
// test, and TestLife is a single run of TestLives:
//
//	make test-simulation RUN='^TestLives$' RUNS=10
//	make test-simulation RUN='^TestLife$' SEED=7 DEUCALION_SIMULATION_FAULTS=3,17
//
// # What a seed controls
//
// The seed chooses the faults, the workload and the network latencies. It also seeds the generators
// from which the nodes, Raft and memberlist draw their jitter. Every run uses one thread.
//
// The seed does not control the order of goroutines, the choice among the ready cases of a select,
// map iteration order, hash seeds, or the IDs that come from crypto/rand. These decide which node
// draws which random number, so two runs of one seed can differ even in their first leader.
//
// # Findings
//
// A failure is a bug in the product or in the test, even if the next run passes. Do not pin its
// seed, which would be no regression test. Turn the finding into a fixed scenario:
//
//  1. Keep the output, and repeat the command that it prints until you know the cause.
//     DEUCALION_SIMULATION_LOG=yes adds the logs of the nodes.
//  2. Write a test that forces the situation, asserts that it has arisen, and checks the outcome.
//     Choose nodes by role, not by name. Copy TestRolloutEndsTargetsWhileVoterIsDown, or
//     TestStallKeepsQueuedScrapes for crashes and partitions. If the bug needs a certain order of
//     goroutines, write a unit test instead, like TestBatchOnLaggingNode in package fsm.
//  3. Check that the test fails every time without the fix, and passes "make stress" with it.
//
// # Tests
//
//   - TestLives injects partitions, crashes, power loss, and disk and clock faults. In between come
//     slow faults: slow or paused disks and starved CPUs on one node or all, large packets that
//     vanish while heartbeats pass, and connections that a firewall has forgotten.
//   - TestMixedFaults is a fixed scenario with the load and the checks of TestLives. Its partitions
//     last until the leader is replaced.
//   - TestFleet gives an ordinary installation one fault at a time. Its intervals range from 10 seconds
//     to an hour, and it has slow, serial and dead exporters. The same fleet and its checker run beside
//     all scenarios with targets, except those that roll back disks or change versions or files.
//     It includes a remote-write sender with rules on its series, and a federating reader.
//   - The TestFleetOutage tests give the fleet one outage: of a rack, all links, the link between two
//     sites, one port, or the disk space. Targets die and start meanwhile. The stored samples, all
//     readers, the recorded results and the notifications are compared with what the exporters served.
//   - TestOnCall compares the notifications of the cluster with those of an HA pair under the same
//     faults, and of an undisturbed Prometheus. TestShippedAlerts lists what each fault sends.
//   - The TestForwarding tests give slow and rejecting remote-write endpoints outages and failovers.
//   - TestEndpointGetsTheOutage compares the cluster with Prometheus's own receiver after island mode.
//   - TestLongOutage merges an outage of three days into a cluster at its size limit, with little free
//     space and with an election.
//   - The TestPatience tests are fixed scenarios for the slow faults, a silent leader, and a follower
//     that accepts no connections. They bound the elections, and require that a cluster which cannot
//     commit replaces its leader or is not ready.
//   - TestOverloadKeepsTheLeader stalls a leader whose followers have used up their CPU quota.
//   - TestColdStartWithLittleCPU charges time for each new series, so that the first scrapes take
//     several intervals. The cluster must keep its leader, its targets, its writes and its rules.
//   - TestOutages repeatedly loses quorum for minutes. Set DEUCALION_SIMULATION_OUTAGES=yes to
//     reproduce one of its runs.
//   - TestLowDisks keeps one, two or all disks low or critical for minutes, also on a single node,
//     and restarts a node meanwhile. Alerts must keep firing, end and page before space returns.
//   - TestGrayFailures half breaks one node at a time; see below.
//   - TestFiveNodeGrayFailures and TestFiveNodeOutages are fixed scenarios that three nodes cannot
//     have, such as two faults with a quorum, or two survivors without one. TestOutages and
//     TestGrayFailures also run on five nodes, with DEUCALION_SIMULATION_NODES=5.
//   - TestStoredRules changes the groups of the rules API during the faults of TestLives and
//     TestOutages.
//   - TestListsDuringFailover polls the lists of rules, alerts and targets while the leader changes.
//   - TestDisksGoBack rolls disks back to earlier states.
//   - TestHistory simulates days with a local retention of hours and a failing object storage. It
//     checks every query result against a model, even after all disks were rolled back by days.
//   - TestOwnership adds other writers to the bucket, and misconfigured nodes.
//   - TestRetentionPolicy changes the policy files of some nodes during faults and quorum losses.
//   - TestRetentionMistakes reverts wrong policies, in time or too late, between deletes, size limits
//     and backups. It ends with restores into the same bucket, a new one and none.
//   - TestRetentionChanges shortens the retention time, the bucket's retention and the policy, alone
//     and stacked, and adds and wipes nodes that have default settings. Queries must follow each
//     change, a revert within the undo window must return every sample, and a later one none.
//   - TestRollingUpgrade raises the log format level of one node at a time, under faults, with
//     a new retention policy and changes of rule groups.
//   - TestRollout changes the configuration node by node, with reloads, restarts, crashes and a
//     straggler. It compares the series, stale markers and notifications with a model of one
//     Prometheus that is reloaded once.
//   - The TestBucket tests are fixed scenarios for lost objects, expiry and the grace period.
//   - TestRandomWalk takes random steps on three nodes, with and without a bucket: writes, imports,
//     deletes, cleanups, user snapshots, retention changes, backups, restores, crashes and absences.
//     After each, it compares every node with a model. Prometheus's TSDB reads the snapshots.
//   - TestRandomWalkOfAbsences takes mostly the steps of absences, on five nodes. Up to two at a time
//     are paused, partitioned or down, or lose their log or disk. They load snapshots slowly, are
//     interrupted, and often become the leader. A node must have every acknowledged sample as soon as
//     it is ready. Both walks also have the faults of "Random walks" below.
//   - TestAgeing runs a steady load for two years on small disks, skipping the idle time, and compares
//     the costs of the second month and the last. It measures its process, so it must run alone. It
//     ends with a backup, and a restore into an empty cluster.
//   - TestAgeingTinyServer backs up and restores a single node after three years: with a long
//     retention time, with a retention policy, and with a bucket. It compares every sample.
//   - The TestOperations tests run one table of the operations that grow with the data: with slow reads,
//     with repeated kills, and with 10 and 100 old blocks. Add a row for each new such operation.
//
// # Invariants
//
//   - Every acknowledged sample is stored, and no sample is stored that was never sent.
//   - Reads are linearizable, each term has at most one leader, and all nodes have the same data.
//   - Each alert is delivered once.
//   - No rule evaluation is missed and targets are scraped, except briefly after a quorum loss.
//   - Within 20 seconds of the last fault, the cluster has a leader, no node is in island mode, and
//     every node commits. TestLives and TestOutages also check that between faults.
//   - The cluster is healthy a few minutes after the last fault.
//
// # Gray failures
//
// A run of TestGrayFailures is a sequence of phases. In each, the leader, a follower or all nodes
// have one fault for two minutes: wrong credentials, a firewall, empty discovery, other rules, slow
// fsync, no access to the bucket, or a broken link. Every run has all phases, in the order of its
// seed. A regular expression selects phases by name:
//
//	make test-simulation RUN=TestGrayFailures DEUCALION_SIMULATION_GRAY='fsync on the leader|cut link'
//
// The cluster has 30 seconds to work around a fault. These invariants hold in each phase:
//
//   - From the next interval on, every target and rule has a sample at least every 1.5 intervals.
//     After kill -9 and during a rolling reload, that holds without any time to recover.
//   - Every alert is delivered and keeps its state, and remote write loses no sample.
//   - Healthy nodes accept writes and reads, and the faulty node reports why it is degraded.
//   - Leadership changes at most once, and only if the leader has the fault or the rules change.
//   - A fault of all nodes moves only failing targets. Without a fault, no request is sent twice.
//
// # Random walks
//
// In both walks, these faults combine with the other steps and with the returns of absent nodes:
//
//   - Half of the machines have a disk that holds little more than their data. All files count. An
//     absent node can miss more log than its disk holds. It must become ready, and no disk may fill up.
//   - A bit flips in the chunks or the index of a block, often on the leader. The node's queries return
//     the model's samples or, until the repair, an error. It repairs itself with at most one restart,
//     and the others catch up meanwhile. Any other repair, exit or digest mismatch fails the walk.
//   - The link between two nodes breaks or flaps. Both must serve again, after at most two elections.
//   - The nodes send floats, counter and gauge histograms and stale markers to Prometheus's own
//     receiver, through failovers and outages of the receiver. It must get every sample that a TSDB
//     head accepts, unless no live node can have had the backlog. The nodes must count the samples
//     that it refuses, and drop none without a cause.
//
// # Real and simulated parts
//
// Each node is a server.Server, which starts, reloads and stops as in the deucalion command. It
// reads a prometheus.yml and a retention policy file from the disk, serves HTTP on the simulated
// network, and evaluates rules and queries with its own engine. process.serverConfig has the
// differences from the defaults of the flags.
//
// The network, the files of the Raft log, the free disk space, the wall clock, service discovery
// and the object storage are replaced, so that faults can be injected into them. A node without
// CPU time is simulated by pausing its network I/O; computing takes no simulated time.
//
// These parts are not real:
//
//   - Only the TestOperations tests connect to the HTTP server. Other clients call the API's handler
//     or the components directly, so the faults of the network do not reach them.
//   - Alerts and remote write use an HTTP client without keep-alives, and not the configured one.
//   - A killed node shuts down in the background, without a network, while its successor uses a copy
//     of its files. A node with a fatal error keeps running until the scenario restarts it.
//   - All nodes share one process. So there is no memory limit, CPU quota or tracing, the runtime
//     section of the configuration has no effect, and the metrics of the process are missing.
//   - No run uses the parsing of flags, signals, TLS, roles, Kubernetes, a pushed configuration, the
//     bucket's configuration file, or remote_read endpoints.
package simulation
