    # The paths that Deucalion adds to the API of Prometheus begin below these notes, which apply to
    # all paths.
    #
    # REQUEST HEADERS
    #
    #   - X-Deucalion-Consistency, or the parameter consistency: linearizable, bounded or local. It
    #     applies to queries, lookups of labels and series, exports, federation, consoles and remote
    #     read. Calls of the Thanos APIs take it from their gRPC metadata.
    #   - X-Deucalion-Min-Index: the X-Deucalion-Index of a write. A bounded or local read waits up
    #     to 10 seconds until the node has applied that write.
    #   - X-Deucalion-Server: a value that begins with "fallback:" marks the fallback of a load
    #     balancer. The read is then local if its body can warn of that, or if the node is in island
    #     mode. A starting node responds with 503 until it has caught up or has entered island mode,
    #     whereas it serves other local reads while it replays its log.
    #   - X-Deucalion-Fallback: the value island, together with the consistency local, also marks a
    #     fallback. A client can then choose local only with the parameter.
    #   - X-Deucalion-Retry-Status: the status that a load balancer retries. Only the requests that
    #     another node may serve get it. With 503, a query that exceeds its own timeout gets 504.
    #     With 502, an unavailable node responds with 502, and such a query keeps 503.
    #   - X-Deucalion-Progress: with the value true, a slow admin call streams its progress before
    #     its response, so that the idle timeout of a proxy does not end it.
    #
    # RESPONSE HEADERS
    #
    #   - X-Deucalion-Index: the log index of a write, or one that a read reflects.
    #   - X-Deucalion-Node: the node that responded.
    #   - X-Deucalion-Cluster: on /-/ready, the cluster ID.
    #   - X-Deucalion-Starting: while the node loads its data, the current step as JSON. Its ticks
    #     change while the start makes progress.
    #   - X-Deucalion-Warning: on an export, federation or remote read, why the node may lack recent
    #     samples. On clean_tombstones, why the call must be repeated to erase deleted series.
    #   - X-Deucalion-Note: on clean_tombstones, the user snapshots that may still hold the deleted samples.
    #   - X-Deucalion-Status: 503 if X-Deucalion-Retry-Status has replaced that status. The load
    #     balancer should restore it for its client.
    #   - Retry-After: with status 503, when to try again. Another node may be able to serve the
    #     request at once. The node closes the connection after such a response.
    #
    # REQUEST LIMITS
    #
    # Remote write, OTLP, text imports, remote read and the parameters query and match[] may have 32
    # MiB. Other parameters and bodies may have 1 MiB, unless their path names another limit. A
    # larger request gets status 413, or 400 under /api/v2.
    #
    # A write request whose decoded samples exceed 8 MiB, which is about 260,000 floats, is stored
    # in parts with the oldest samples first, so a query may see only some of them. A single
    # histogram of more than 8 MiB is rejected.
    #
    # Three limits grow with the memory limit of the node, and matter for Grafana variables with
    # very many values. Beyond the last two, a request gets status 400.
    #
    #   - Parsing a query, a selector or a remote read may take a quarter of the memory limit, and
    #     at most 1 GiB.
    #   - One regular expression may have 1/2048 of the memory limit, and at most 2 MiB, unless it
    #     is a list of plain values. At 400 MiB, that is about 4,000 host names.
    #   - The expansion of a request's regular expressions, as by {1000} or \pL, may take a quarter
    #     of the memory limit, and at most 1 GiB. It may have 800 wide classes such as [^/].
    #
    # /format_query responds with status 400 if the indentation of its result would exceed 16 MiB.
    #
    # CONNECTIONS AND TIMEOUTS
    #
    # --web.max-connections limits the connections for which a node is working on a request. Beyond
    # it, requests get status 503. Writes, queries, status calls, admin calls and all other requests
    # can each use an eighth of the limit regardless. Writes can use at most seven eighths, and
    # health checks have no limit.
    #
    # A write, an admin call or a linearizable read fails at once if the node has had no leader for
    # 10 seconds and reaches no quorum, or for 20 seconds although it reaches one. If
    # --cluster.election-timeout is above 5 seconds, these times are two and four election timeouts.
    # A read also fails at once if the node's disk is full, or if it has been behind the leader for
    # 10 seconds.
    #
    # The node aborts a read whose client is slow if writes, an erasure or a nearly full disk need
    # its memory or files. After 30 seconds of waiting for its client, a read also gives way to
    # other reads. An aborted read gets status 503, or a broken connection if its response has
    # begun.
    #
    # An admin call runs for as long as it makes progress, and fails after 10 minutes without any.
    # If the client disconnects, a tombstone cleanup continues, and any other call ends and can be
    # repeated.
    #
    # ADDITIONS TO THE PATHS OF PROMETHEUS
    #
    #   - /targets: each active target names its node. The parameter health selects the active
    #     targets that are up, down or unknown. If a node does not respond, its targets are missing,
    #     and a warning names it.
    #   - /targets?countsOnly=true leaves the lists empty, and adds activeTargetCounts, such as
    #     {"node": {"up": 98, "down": 2, "unknown": 0}} for the pool node. It also adds
    #     discoveryErrors, each with the scrapePool, the error and the nodes that report it. These
    #     are invalid targets, and the failed refreshes of a discovery that polls. A lost connection
    #     to Kubernetes or Consul appears only in the log.
    #   - /targets/relabel_steps accepts the redacted labels of a listed target. If several targets
    #     differ only in a secret, state=dropped selects one that is dropped.
    #   - /rules, /alerts and /alertmanagers return the state of the leader. During a change of the
    #     leader, they wait for up to 10 seconds, and then get status 503. The health of a rule is
    #     unknown until the new leader has evaluated its group.
    #   - /alertmanagers: an active Alertmanager has lastSend once the leader has tried to send it
    #     alerts, and lastError if no node could deliver them. The response has discoveryErrors if
    #     their discovery fails or finds none.
    #   - /status/buildinfo has features with --web.enable-rules-api, so that Grafana treats the
    #     server as Mimir.
    #   - /-/ready, and its alias /ready: the response contains "serves local reads" if the node has
    #     no quorum, but has been up to date since its start. A node with --config.source=cluster is
    #     not ready while it lacks the configuration of the cluster. After a quorum loss, the last
    #     Kubernetes pod returns 200 only to the kubelet.

    /cluster:
        get:
            tags: [cluster]
            summary: Get the cluster status
            description: Returns the leader, the quorum and the state of every member. It also works without a quorum.
            operationId: cluster
            responses:
                "403": {description: Roles are configured and the caller lacks the role read.}
                "200":
                    description: The cluster status as the responding node sees it.
                    content:
                        application/json:
                            schema:
                              type: object
                              required: [status, data]
                              properties:
                                status: {type: string, enum: [success], description: Always success.}
                                data:
                                  type: object
                                  description: Cluster status.
                                  required: [leader, cluster_id, level, voters, reachable_voters, failure_tolerance, series, senders, nodes, access, findings]
                                  properties:
                                    leader: {type: string, description: ID of the leader. Empty if the responding node knows none.}
                                    cluster_id: {type: string, description: Cluster ID. Empty until the cluster has formed.}
                                    level: {type: integer, description: Log format level in use.}
                                    held_upgrade:
                                      type: object
                                      description: Set while the log format level is held so that an upgrade can be undone.
                                      required: [level, until, release]
                                      properties:
                                        level: {type: integer, description: Level that all members support.}
                                        until: {type: string, format: date-time, description: Time at which the level rises without a confirmation. It moves while a member is down.}
                                        release: {type: string, description: The only release to which the cluster can go back.}
                                    voters: {type: integer, description: Number of voters.}
                                    reachable_voters: {type: integer, description: Number of voters that are reachable and able to vote.}
                                    failure_tolerance: {type: integer, description: Number of further voters that can fail without a loss of quorum. Also 0 without a quorum.}
                                    series:
                                      type: object
                                      description: Number of series and its limit.
                                      required: [used, top]
                                      properties:
                                        used: {type: integer, description: Number of series.}
                                        limit: {type: integer, description: Number of series at which new ones are rejected. Absent if unlimited.}
                                        limited_by: {type: string, description: ID of the node whose capacity determines the limit.}
                                        short: {type: string, description: ID of a node that is low on memory. New series are rejected while it is set.}
                                        top:
                                          type: array
                                          description: 'Metrics with the most series, largest first.'
                                          items:
                                            type: object
                                            required: [metric, series]
                                            properties:
                                              metric: {type: string, description: Metric name.}
                                              series: {type: integer, description: Number of series.}
                                              label: {type: string, description: Label with the most distinct values in a sample of these series.}
                                    findings:
                                      type: array
                                      description: 'All problems of the cluster, most severe first. The warnings of the response repeat them, except for those of the severity info.'
                                      items:
                                        type: object
                                        required: [severity, text]
                                        properties:
                                          severity: {type: string, enum: [critical, warning, info], description: How urgent the finding is.}
                                          node: {type: string, description: ID of the node whose health the finding concerns.}
                                          text: {type: string, description: The problem and its impact. The wording may change.}
                                          remedy: {type: string, description: The next step for the operator.}
                                          transient: {type: boolean, description: Set if a change of the leader can cause the finding for a moment.}
                                    removed: {type: string, description: Set if the responding node was removed from the cluster. It is then the only finding.}
                                    access:
                                      type: object
                                      description: What the caller may do on the responding node.
                                      required: [admin_api, admin_role, can_sign_in]
                                      properties:
                                        admin_api: {type: boolean, description: Whether the admin API is enabled.}
                                        admin_role: {type: boolean, description: Whether the caller may use it.}
                                        can_sign_in: {type: boolean, description: Set if the caller lacks the role and has sent no password. See /sign_in.}
                                    startup_warning: {type: string, description: What the responding node waits for until it first catches up with a leader.}
                                    files_warnings: {type: array, items: {type: string}, description: 'Differences between the flags, users, keys and certificates of the nodes, and pending restarts.'}
                                    retention_warning: {type: string, description: Set while a change of the retention hides samples.}
                                    senders:
                                      type: array
                                      description: Replicas of HA pairs that send samples with remote write.
                                      items:
                                        type: object
                                        required: [name, newest, series]
                                        properties:
                                          name: {type: string, description: Replica name.}
                                          newest: {type: integer, description: 'Timestamp of its newest sample in Unix milliseconds, even if it was deduplicated.'}
                                          series: {type: integer, description: Number of series for which it is the elected replica.}
                                    configuration:
                                      type: object
                                      description: Progress of a configuration rollout. It reflects every reload that returned before the request.
                                      required: [in_effect, agreed, nodes]
                                      properties:
                                        in_effect: {type: string, description: Hash of the agreed configuration. Empty while none is agreed.}
                                        version: {type: integer, description: Current version of the pushed configuration. Absent if there is none or no reachable node runs with --config.source=cluster.}
                                        agreed: {type: boolean, description: Whether the state of every member is agrees.}
                                        nodes:
                                          type: array
                                          description: State of each member.
                                          items:
                                            type: object
                                            required: [id, state]
                                            properties:
                                              id: {type: string, description: Node ID.}
                                              state: {type: string, enum: [agrees, differs, reload_failed, pending, unreachable], description: How the node's files relate to the configuration in effect.}
                                              version: {type: integer, description: "Version of the pushed configuration that the node runs, or 0. Absent if the node reads its own files."}
                                              detail: {type: string, description: Explanation of any state but agrees.}
                                              differences:
                                                type: array
                                                description: Sections and cluster-wide settings that differ from those in effect.
                                                items:
                                                  type: object
                                                  required: [section]
                                                  properties:
                                                    section: {type: string, description: 'Name of the section or setting.'}
                                                    items: {type: array, items: {type: string}, description: 'Up to ten jobs, static targets (as job and address) or remote_write endpoints.'}
                                                    omitted: {type: integer, description: Number of further items.}
                                                    inherited_from: {type: array, items: {type: string}, description: 'Set if the node is new and has no vote on this difference. The voters that have the value in effect.'}
                                              own:
                                                type: array
                                                description: Items that only a minority has, and machine-local ones with other settings. They do not count as differences.
                                                items:
                                                  type: object
                                                  required: [section]
                                                  properties:
                                                    section: {type: string, description: 'Name of the section or setting.'}
                                                    items: {type: array, items: {type: string}, description: 'Up to ten jobs, static targets (as job and address) or remote_write endpoints.'}
                                                    omitted: {type: integer, description: Number of further items.}
                                                    inherited_from: {type: array, items: {type: string}, description: 'Set if the node is new and has no vote on this difference. The voters that have the value in effect.'}
                                    nodes:
                                      type: array
                                      description: 'Members of the Raft configuration. An unreachable member has no attributes, and its indexes are 0.'
                                      items:
                                        type: object
                                        required: [id, role, raft_address, lag, voter, alive, http_address, version, level, leader, term, applied_index, commit_index, last_index, clock_offset_seconds]
                                        additionalProperties: {description: 'An attribute that the responding node does not know, such as one of a newer version. It is passed through unchanged.'}
                                        properties:
                                          id: {type: string, description: Node ID.}
                                          role: {type: string, enum: [leader, follower, nonvoter, unreachable], description: Raft role.}
                                          raft_address: {type: string, description: Address of the cluster port.}
                                          lag: {type: integer, description: Entries between the applied index and the highest commit index of any member.}
                                          voter: {type: boolean, description: Whether the Raft configuration lists the node as a voter.}
                                          alive: {type: boolean, description: Whether the node has responded or been heard of within the election timeout and has not exited since.}
                                          restarting: {type: boolean, description: 'Whether the node began a graceful shutdown in the last two minutes and has not returned, or has only just started.'}
                                          http_address: {type: string, description: Address of the HTTP API.}
                                          version: {type: string, description: Deucalion version.}
                                          level: {type: integer, description: Highest log format level that the node supports.}
                                          leader: {type: boolean, description: Whether the node believes that it is the leader.}
                                          term: {type: integer, description: Raft term.}
                                          applied_index: {type: integer, description: Index of the last applied log entry.}
                                          commit_index: {type: integer, description: Commit index as known to the node.}
                                          last_index: {type: integer, description: Index of the last entry in the log.}
                                          voters: {type: array, items: {type: string}, description: IDs of the voters in the Raft configuration of the node.}
                                          hears: {type: string, description: ID of the leader that the node is in contact with.}
                                          recovering: {type: string, description: Why the node does not vote. Set until it has recovered lost Raft state.}
                                          disk: {type: string, enum: [low, critical], description: Set if the node is low on disk space.}
                                          damaged: {type: string, description: Describes corrupt data on the node.}
                                          err: {type: string, description: Why the node is unreachable or has stopped taking part in Raft.}
                                          reclaiming: {type: boolean, description: Whether a node that is low on disk space expects to recover without dropping samples.}
                                          clock_offset_seconds: {type: number, description: How far the clock is ahead of the time that the nodes agree on.}
                                          clock_off: {type: boolean, description: Whether the clock offset is too large for the node to be ready.}
                                          addresses:
                                            type: array
                                            description: IP addresses of the node's machine. Set only if the cluster spans several machines.
                                            items: {type: string}
                                          adopting:
                                            type: object
                                            description: Progress of a running migration of a Prometheus data directory.
                                            required: [blocks, done, samples, newest]
                                            properties:
                                              blocks: {type: integer, description: Blocks to migrate. The write-ahead log counts as one.}
                                              done: {type: integer, description: Blocks processed so far.}
                                              refused: {type: integer, description: Processed blocks that could not be imported. The log gives the reason.}
                                              samples: {type: integer, description: Samples imported so far.}
                                              newest: {type: boolean, description: Whether the most recent hours have been imported. They are imported first.}
                                              standby: {type: boolean, description: 'Whether the directory is from the second server of an HA pair, and only fills gaps.'}
                                              ticks: {type: integer, description: Changes whenever the migration makes progress.}
                                          alert_relabeling_hash: {type: string, description: Hash of the alert_relabel_configs of the node. Absent if it has no Alertmanagers.}
                                          alertmanagers: {type: array, items: {type: string}, description: URLs of the Alertmanagers that the node has discovered.}
                                          blocks_bytes: {type: integer, description: Size of the local blocks.}
                                          bucket:
                                            type: object
                                            description: Result of the latest search for the owner record of the cluster in object storage.
                                            required: [token, found]
                                            properties:
                                              token: {type: string, description: Token of the record that the node looked for.}
                                              found: {type: boolean, description: Whether the record is in the bucket of this node.}
                                          capacity:
                                            type: object
                                            description: How many series the node can hold.
                                            properties:
                                              series: {type: integer, description: Maximum number of series. Absent if unlimited.}
                                              label_bytes: {type: integer, description: Maximum total size of all labels. Absent if unlimited.}
                                              short: {type: boolean, description: Whether the node is low on memory.}
                                              bytes: {type: integer, description: 'Maximum size of all series, counted as their labels plus 500 bytes each. If present, series and label_bytes are estimates.'}
                                              max_series: {type: integer, description: 'The value of --storage.max-series, if it is a number and bytes is present.'}
                                              returning: {type: boolean, description: Whether the node has yet to catch up after a start or a long absence.}
                                              outgrown: {type: boolean, description: Whether the node has returned to more series than it can hold.}
                                          series_offenders:
                                            type: array
                                            description: The jobs, targets and metrics whose new series the node has rejected in the last 30 seconds.
                                            items:
                                              type: object
                                              properties:
                                                job: {type: string, description: Absent if the series are of any job or of none.}
                                                metric: {type: string, description: Absent if the series are of many metrics.}
                                                target: {type: string, description: 'The selector of the target or workload that has grown. Absent if the series name none, or if many have grown.'}
                                                label: {type: string, description: 'Present only without job and metric. The label that has too many new values, job or __name__.'}
                                          catch_up:
                                            type: object
                                            description: Progress of a running snapshot catch-up.
                                            required: [snapshot, source, index, from_index, fetch_bytes, fetched_bytes, kept_bytes, started]
                                            properties:
                                              snapshot: {type: string, description: Snapshot ID.}
                                              source: {type: string, description: ID of the node that serves the snapshot.}
                                              index: {type: integer, description: Raft index of the snapshot.}
                                              from_index: {type: integer, description: 'Index of the local snapshot whose blocks are reused, or 0.'}
                                              fetch_bytes: {type: integer, description: 'Total bytes to download, or 0 if not known yet.'}
                                              fetched_bytes: {type: integer, description: Bytes downloaded so far.}
                                              kept_bytes: {type: integer, description: Bytes reused from local blocks.}
                                              started: {type: string, description: Start time in RFC 3339 format.}
                                              err: {type: string, description: Error of the last attempt.}
                                              step:
                                                type: object
                                                description: What the catch-up is doing.
                                                required: [ticks]
                                                properties:
                                                  step: {type: string, description: Name of the step.}
                                                  done: {type: integer, description: Finished units.}
                                                  total: {type: integer, description: 'All units of the step, if known.'}
                                                  unit: {type: string, description: What the step counts.}
                                                  left_ns: {type: integer, description: 'Estimated nanoseconds to the end of the step, if known.'}
                                                  ticks: {type: integer, description: Changes whenever the catch-up makes progress.}
                                          config_hash: {type: string, description: Hash of the configuration file and the files that it includes. It should be the same on all nodes.}
                                          configuration:
                                            type: object
                                            description: Hashes of the parts of the node's configuration that the cluster agrees on.
                                            required: [loaded]
                                            properties:
                                              loaded: {type: string, description: Hash of what the node's files say.}
                                              kept: {type: string, description: Hash of the earlier settings that the node uses until a majority has followed its reload.}
                                          configuration_in_effect: {type: string, description: Hash of the agreed configuration that the node has applied. Absent while it has no quorum or has not caught up.}
                                          machine_local:
                                            type: object
                                            description: The jobs (scrape_configs) and static targets (static_configs) that concern only the node's machine. The nodes need not agree on them.
                                            additionalProperties: {type: array, items: {type: string}}
                                          pushed_config:
                                            type: object
                                            description: Present if the node runs with --config.source=cluster.
                                            required: [version]
                                            properties:
                                              version: {type: integer, description: "Version that the node runs, or 0 if it has none."}
                                              override: {type: boolean, description: Set if the node runs files that were pushed without a quorum in place of that version.}
                                              error: {type: string, description: Why the node does not run the current version.}
                                          local_flags:
                                            type: object
                                            description: Flags that each node applies on its own, by name. They should be the same on all nodes.
                                            additionalProperties: {type: string}
                                          receivers: {type: array, items: {type: string}, description: "The remote-write message types that the node accepts, and otlp. They should be the same on all nodes."}
                                          requirements:
                                            type: object
                                            description: The receivers and protections of the node, such as remote_write, otlp, passwords, tls and roles.
                                            properties:
                                              "on": {type: array, items: {type: string}, description: The features that the node has.}
                                              "off": {type: array, items: {type: string}, description: The features that the node has turned off on purpose.}
                                              required: {type: array, items: {type: string}, description: The features that a node must have in one of the two lists to serve.}
                                              uninformed: {type: boolean, description: Set from a start without data until the node has caught up.}
                                          reload_error: {type: string, description: 'Why the most recent reload failed, in at most 1000 bytes and without secrets.'}
                                          reload_failed: {type: boolean, description: Set if the node's most recent reload failed.}
                                          degraded:
                                            type: array
                                            description: Conditions that keep the node from doing part of its work. Absent if there are none.
                                            items:
                                              type: object
                                              required: [reason, detail, since]
                                              properties:
                                                reason: {type: string, description: "One of disk_space, clock, unreachable, file_descriptors, series_capacity, slow_fsync, no_configuration, rules_differ, stored_rules, bucket_access, remote_write_differs, cannot_scrape, scrape_config_differs, discovery_differs, cannot_notify, cannot_remote_write, broken_link, corrupt_snapshot, corrupt_data, lacks_backlog, other_cluster and missing_feature. Later versions may add more."}
                                                detail: {type: string, description: Description of the condition for operators.}
                                                since: {type: string, format: date-time, description: Start time in RFC 3339 format.}
                                          digest:
                                            type: object
                                            description: Result of the latest consistency check.
                                            required: [index, time, result, differing]
                                            properties:
                                              index: {type: integer, description: Log index at which the data was compared.}
                                              time: {type: string, format: date-time, description: Time of the check.}
                                              result: {type: string, enum: [equal, mismatch, error, incomplete], description: Result for the whole cluster.}
                                              differing: {type: boolean, description: Whether the data of this node is unreadable or differs from that of the majority.}
                                          elections:
                                            type: array
                                            description: 'Latest leader changes that the node has seen since it started, oldest first.'
                                            items:
                                              type: object
                                              required: [time, term, leader]
                                              properties:
                                                time: {type: string, format: date-time, description: When the node saw the change.}
                                                term: {type: integer, description: Raft term.}
                                                leader: {type: string, description: ID of the new leader. Empty if the node lost contact with the leader.}
                                          external_labels: {type: object, additionalProperties: {type: string}, description: External labels in the configuration file of the node.}
                                          held_back:
                                            type: array
                                            description: Operations that crash-loop protection has quarantined.
                                            items:
                                              type: object
                                              required: [kind, name, nodes, until]
                                              properties:
                                                id: {type: string, description: Identifies the operation for /admin/cluster/quarantine/lift.}
                                                kind: {type: string, description: 'One of scrape, rule, read and write.'}
                                                name: {type: string, description: 'Identifies the operation, for example by query text or target URL.'}
                                                nodes: {type: array, items: {type: string}, description: Nodes that crashed while running it.}
                                                until: {type: string, format: date-time, description: When one node may try it again.}
                                                only_on: {type: array, items: {type: string}, description: Nodes that reject it. Absent if all nodes do.}
                                          history:
                                            type: object
                                            description: State of long-term storage.
                                            required: [local, blocks, bytes, ranges, until]
                                            properties:
                                              local:
                                                type: [array, "null"]
                                                description: Time ranges in local storage.
                                                items:
                                                  type: object
                                                  required: [from, to]
                                                  properties:
                                                    from: {type: integer, description: Start in Unix milliseconds.}
                                                    to: {type: integer, description: Exclusive end in Unix milliseconds.}
                                              blocks: {type: integer, description: Number of blocks in object storage.}
                                              bytes: {type: integer, description: Size of the blocks in object storage.}
                                              ranges:
                                                type: [array, "null"]
                                                description: Time ranges in object storage.
                                                items:
                                                  type: object
                                                  required: [from, to]
                                                  properties:
                                                    from: {type: integer, description: Start in Unix milliseconds.}
                                                    to: {type: integer, description: Exclusive end in Unix milliseconds.}
                                              until: {type: integer, description: 'End of the last uploaded range in Unix milliseconds, or 0.'}
                                              changes: {type: integer, description: Deletes and imports that the blocks in object storage do not reflect yet.}
                                              changed:
                                                type: array
                                                description: Time ranges of those deletes and imports.
                                                items:
                                                  type: object
                                                  required: [from, to]
                                                  properties:
                                                    from: {type: integer, description: Start in Unix milliseconds.}
                                                    to: {type: integer, description: Exclusive end in Unix milliseconds.}
                                              missing:
                                                type: array
                                                description: Time ranges of blocks whose samples cannot be read.
                                                items:
                                                  type: object
                                                  required: [from, to]
                                                  properties:
                                                    from: {type: integer, description: Start in Unix milliseconds.}
                                                    to: {type: integer, description: Exclusive end in Unix milliseconds.}
                                              foreign_blocks: {type: integer, description: Number of read-only blocks of other writers.}
                                              awaiting_adoption: {type: integer, description: Number of read-only blocks that a delete or the retention would change.}
                                              examined: {type: integer, description: Number of blocks that a running listing of the bucket has examined.}
                                              warnings: {type: array, items: {type: string}, description: Problems that need attention.}
                                              err: {type: string, description: Error of a failing task.}
                                          island:
                                            type: object
                                            description: 'State of island mode, the degraded mode without quorum.'
                                            properties:
                                              since: {type: string, format: date-time, description: When the node entered island mode. Absent unless it is in that mode now.}
                                              store: {type: boolean, description: Whether the node still has samples from island mode.}
                                              newest: {type: string, format: date-time, description: Time of the newest of those samples.}
                                              covers: {type: boolean, description: 'Whether the node scrapes and alerts, in island mode or as part of a cluster that commits.'}
                                              failed_scrapes: {type: integer, description: How many scrapes have failed in island mode since the node opened its local store.}
                                              oldest: {type: string, format: date-time, description: Time of the oldest of those samples.}
                                              merged_from: {type: string, format: date-time, description: The samples from this time on have been merged. Absent before the first two-hour window.}
                                              merge_steps: {type: integer, description: A number that grows while the merge makes progress.}
                                              unopened: {type: boolean, description: Whether the node has started with samples from island mode and has yet to open them.}
                                              changed: {type: string, format: date-time, description: When the samples that are not merged yet may have last changed. Absent in island mode.}
                                          island_ended: {type: string, format: date-time, description: 'When the node left island mode, if it had alerts. Reported for a minute, in which the leader fetches those alerts.'}
                                          last_end:
                                            type: object
                                            description: Set if the previous process of this node crashed.
                                            required: [run, at, doing]
                                            properties:
                                              run: {type: string, description: Random ID of the crashed process.}
                                              at: {type: string, format: date-time, description: Time of its last heartbeat.}
                                              used_bytes: {type: integer, description: Memory in use at the last heartbeat.}
                                              limit_bytes: {type: integer, description: Memory limit at the last heartbeat.}
                                              doing:
                                                type: [array, "null"]
                                                description: Operations that were running.
                                                items:
                                                  type: object
                                                  required: [id, kind, name, since]
                                                  properties:
                                                    id: {type: string, description: Operation ID as a decimal number.}
                                                    kind: {type: string, description: 'One of scrape, rule, read and write.'}
                                                    name: {type: string, description: Query text or target URL. May be truncated.}
                                                    since: {type: string, format: date-time, description: Start time.}
                                                    first: {type: boolean, description: Whether the same operation had never completed before.}
                                          directory_id: {type: string, description: Random ID of the data directory. It changes when the node is wiped.}
                                          inherited_size:
                                            type: object
                                            description: Set if the node inherits another size limit than its own. It replaces size_cutoff and purged.
                                            required: [bytes, percentage, size_cutoff, purged]
                                            properties:
                                              bytes: {type: integer, description: 'Inherited limit, or 0 for none.'}
                                              percentage: {type: number, description: 'Inherited share of the disk, or 0.'}
                                              size_cutoff: {type: integer, description: Lowest cutoff in Unix milliseconds that would satisfy the limit. The lowest 64-bit integer if the node is within it.}
                                              purged: {type: integer, description: 'Log index of the latest purge if the node has finished it, or 0.'}
                                          loopback: {type: string, description: Hash that is equal on nodes that have the same localhost. It changes with a reboot.}
                                          memory:
                                            type: object
                                            description: How the node uses its memory.
                                            required: [limit_bytes, consumers]
                                            properties:
                                              limit_bytes: {type: integer, description: 'GOMEMLIMIT, or 0 if there is no limit.'}
                                              consumers:
                                                type: array
                                                description: The parts of the node that hold memory.
                                                items:
                                                  type: object
                                                  required: [name, bytes]
                                                  properties:
                                                    name: {type: string, description: 'Name of the consumer, as in deucalion_memory_used_bytes.'}
                                                    bytes: {type: integer, description: Memory that the consumer holds or has reserved.}
                                                    allowance_bytes: {type: integer, description: 'Memory that the consumer may currently hold. Allowances overlap. Absent if unlimited, and for "other".'}
                                          remote_write:
                                            type: array
                                            description: The remote_write endpoints in the node's configuration file.
                                            items:
                                              type: object
                                              required: [id, position, timeout_ns]
                                              properties:
                                                id: {type: string, description: Hash that is equal on all nodes that have the endpoint.}
                                                position: {type: string, description: Hash of the key under which the node records the position of the endpoint.}
                                                timeout_ns: {type: integer, description: The remote_timeout of the endpoint.}
                                                relabeling: {type: string, description: Hash of the write_relabel_configs of the endpoint.}
                                                loaded_at: {type: string, format: date-time, description: When the node first loaded the endpoint. A new endpoint gets the samples from then on.}
                                                kept: {type: boolean, description: Set for an agreed endpoint that the node has kept from before a reload. It is listed only while endpoints are probed.}
                                                in_doubt: {type: boolean, description: Set while the node asks all nodes to probe their endpoints.}
                                                probe: {type: string, description: "Outcome of the node's latest empty request: passed, rejected or failed. Absent unless an endpoint is in doubt."}
                                                probe_status: {type: integer, description: "HTTP error status of that request, other than 429. With 400, 409, 413 or 422 the probe is passed, but ranks below one without an error."}
                                                log_start: {type: integer, description: Index of the oldest Raft log entry that the node could send to the endpoint.}
                                          repairs: {type: boolean, description: Set while the node is about to restart to repair corrupt data.}
                                          files:
                                            type: object
                                            description: The node's flags, users, keys and certificates. Absent unless deucalion.args lies beside --web.config.file.
                                            properties:
                                              generation: {type: string, description: 'Generation of the cluster directory that the files come from, such as 7-k3vq2m5a. It should be the same on all nodes.'}
                                              edited: {type: array, items: {type: string}, description: Files that differ from that generation.}
                                              restart_pending: {type: boolean, description: Set if the flags have changed since the start.}
                                          restart:
                                            type: object
                                            description: The process of the node, as a rolling restart sees it.
                                            required: [run]
                                            properties:
                                              run: {type: string, description: Random ID that changes with each start of the node.}
                                              starting: {type: boolean, description: Set until the node has started all its components.}
                                              not_ready: {type: string, description: Why the node is not ready. Absent if it is ready.}
                                              announced: {type: boolean, description: 'Set while the node checks whether it may restart, and from then on if it may.'}
                                              stopping: {type: boolean, description: Set once it is certain that the process ends.}
                                              in_place: {type: boolean, description: 'Set if the process executes itself again for a restart, instead of exiting.'}
                                          roles_hash: {type: string, description: Hash of the roles that the node enforces. Absent without --web.roles.file. It should be the same on all nodes.}
                                          ruler_started: {type: string, format: date-time, description: 'When the process started. If all nodes have started during an outage, the missed rule evaluations are not run.'}
                                          rules_hash: {type: string, description: Hash of the rules that the node has loaded. It should be the same on all nodes.}
                                          scrape: {type: boolean, description: Set while the node takes a share of the scrape targets.}
                                          scrape_local: {type: boolean, description: Set while the node scrapes the localhost targets of its machine despite a wrong clock.}
                                          scrape_members:
                                            type: object
                                            description: The committed set of the nodes that share the scrape targets, as far as the node has applied it.
                                            required: [version]
                                            properties:
                                              version: {type: integer, description: Number of changes of the set.}
                                              nodes: {type: array, items: {type: string}, description: IDs of the nodes.}
                                              shares: {type: object, additionalProperties: {type: integer}, description: 'By ID, how many 64ths of its targets a returning node has. Other nodes are omitted.'}
                                          scrape_state:
                                            type: object
                                            description: The scrape jobs of the node, and the scrapes that it leaves to other nodes.
                                            properties:
                                              declined_hash: {type: string, description: Hash of the targets and jobs that the node leaves to other nodes.}
                                              cannot_commit: {type: boolean, description: Set while the scrapes of the node fail to commit.}
                                              backlogged: {type: boolean, description: Set while first scrapes wait for their turn.}
                                              overloaded: {type: boolean, description: Set while the node lacks CPU time.}
                                              isolated: {type: boolean, description: Set while the node hears from no majority of the voters.}
                                              jobs_hash: {type: string, description: Hash of the settings that determine which samples the scrape jobs of the node store.}
                                              sources_hash: {type: string, description: Hash of the labels and URLs of the targets of the node.}
                                              spreads: {type: boolean, description: Set if the node is configured to divide the targets among all nodes.}
                                          settings:
                                            type: object
                                            description: Values of the cluster-wide settings as this node is configured.
                                            required: [retention_time_ns, retention_size_bytes, bucket, bucket_retention_ns, out_of_order_window_ns, max_exemplars]
                                            properties:
                                              retention_time_ns: {type: integer, description: Local retention time. 0 means no limit.}
                                              retention_size_bytes: {type: integer, description: Local retention size. 0 means no limit.}
                                              retention_percentage: {type: number, description: Set if the retention size is configured as a share of the disk.}
                                              retention_policy: {type: string, description: 'Hash of the retention policy file, or none if it has no rules. Absent without a file.'}
                                              default_rule_ns: {type: integer, description: 'Retention of the series without a rule, if a longer rule extends retention_time_ns.'}
                                              bucket_default_rule_ns: {type: integer, description: The same for bucket_retention_ns.}
                                              undo_window_ns: {type: integer, description: Undo window of the retention. Negative if it is disabled.}
                                              bucket: {type: boolean, description: Whether object storage is configured.}
                                              bucket_retention_ns: {type: integer, description: Retention time in object storage. 0 means no limit.}
                                              out_of_order_window_ns: {type: integer, description: Out-of-order time window.}
                                              max_exemplars: {type: integer, description: Maximum number of stored exemplars.}
                                              exemplar_capacity: {type: integer, description: Number of exemplars that fit in the memory of the node. Absent if there is no memory limit.}
                                              replica_labels: {type: array, items: {type: string}, description: Labels that identify the replicas of an HA pair.}
                                          settings_differences:
                                            type: array
                                            description: Settings whose value on this node is not the one in effect.
                                            items:
                                              type: object
                                              required: [setting, value, in_effect]
                                              properties:
                                                setting: {type: string, description: Name of the flag or configuration field.}
                                                value: {type: string, description: Value on this node.}
                                                in_effect: {type: string, description: Cluster-wide value.}
                                                inherited_from: {type: array, items: {type: string}, description: 'Set if the node is new and has no vote on this difference. The voters that have the value in effect.'}
                                          size_cutoff: {type: integer, description: Set if the node exceeds its retention size. The lowest cutoff in Unix milliseconds that would satisfy it.}
                                          purged:
                                            type: object
                                            description: Set once the node has rewritten its blocks to free the space of expired samples.
                                            required: [index, size_cutoff]
                                            properties:
                                              index: {type: integer, description: Log index of the purge.}
                                              size_cutoff: {type: integer, description: 'Like size_cutoff, but measured after the purge. The lowest 64-bit integer if the node is within its limit.'}
                                          min_free_bytes: {type: integer, description: Value of --storage.min-free on this node.}
                                          default_out_of_order_window_ns: {type: integer, description: The out-of-order time window that this node uses if its configuration has none.}
                                          upgrade_undo_window_ns: {type: integer, description: Value of --cluster.upgrade-undo-window on this node.}
                                          space_request:
                                            type: object
                                            description: Set if the node's disk is low or about to be. The leader then removes expired and hidden samples.
                                            required: [max_bytes, cutoff, purged]
                                            properties:
                                              max_bytes: {type: integer, description: Total size of blocks at which the node has enough free space.}
                                              cutoff: {type: integer, description: Lowest cutoff in Unix milliseconds that would reduce its blocks to that size.}
                                              purged: {type: integer, description: 'Log index of the latest purge that the node has finished, or 0.'}
                                              block_ends: {type: array, items: {type: integer}, description: Cutoffs in Unix milliseconds at which its oldest blocks are dropped.}
                                              above_min_free: {type: boolean, description: Set if the disk is low only because the node has a higher --storage.min-free than a majority.}
                                              linked_by: {type: string, description: 'Names the files, such as user snapshots, that would keep the blocks before the cutoff on the disk.'}
                                          snapshot_time: {type: string, format: date-time, description: Time of the newest Raft snapshot. A time in the year 1 means that there is none.}
                                          targets: {type: string, description: Hash of the scrape targets that the node has discovered.}
                                          waiting_targets: {type: integer, description: Number of targets whose first scrape on this node waits for its turn.}
                                warnings: {type: array, items: {type: string}, description: 'Problems and their remedies, such as missing voters, differing settings or an undecodable attribute.'}
                            example:
                              status: success
                              warnings:
                                - '2 of 3 voters are available (unavailable: n3): one more failure stops all writes; restart or replace the missing nodes, or remove those that will not return: deucalion remove-peer --id=n3'
                              data:
                                leader: n1
                                cluster_id: 5f0c2a9d41b7e836
                                access: {admin_api: true, admin_role: true, can_sign_in: false}
                                level: 9
                                voters: 3
                                reachable_voters: 2
                                failure_tolerance: 0
                                findings:
                                  - severity: warning
                                    text: '2 of 3 voters are available (unavailable: n3): one more failure stops all writes'
                                    remedy: 'restart or replace the missing nodes, or remove those that will not return: deucalion remove-peer --id=n3'
                                series:
                                  used: 120000
                                  limit: 900000
                                  limited_by: n2
                                  top: [{metric: http_request_duration_seconds_bucket, series: 42000, label: path}]
                                senders: [{name: prometheus-a, newest: 1767268800000, series: 80000}]
                                nodes:
                                  - id: n1
                                    role: leader
                                    raft_address: '10.0.0.1:9190'
                                    lag: 0
                                    voter: true
                                    alive: true
                                    http_address: '10.0.0.1:9090'
                                    version: 0.1.0
                                    level: 9
                                    leader: true
                                    term: 4
                                    applied_index: 412
                                    commit_index: 412
                                    last_index: 412
                                    clock_offset_seconds: 0
                                    voters: [n1, n2, n3]
                                    hears: n1
                                    blocks_bytes: 734003200
                                    capacity: {series: 1800000}
                                    elections: [{time: '2026-01-01T11:00:00Z', term: 4, leader: n1}]
                                    external_labels: {cluster: eu1}
                                    scrape: true
                                    settings:
                                      retention_time_ns: 1296000000000000
                                      retention_size_bytes: 0
                                      bucket: false
                                      bucket_retention_ns: 0
                                      out_of_order_window_ns: 0
                                      max_exemplars: 0
                                    snapshot_time: '2026-01-01T11:45:00Z'
                                  - id: n2
                                    role: follower
                                    raft_address: '10.0.0.2:9190'
                                    lag: 2
                                    voter: true
                                    alive: true
                                    http_address: '10.0.0.2:9090'
                                    version: 0.1.0
                                    level: 9
                                    leader: false
                                    term: 4
                                    applied_index: 410
                                    commit_index: 410
                                    last_index: 412
                                    clock_offset_seconds: 0
                                    voters: [n1, n2, n3]
                                    hears: n1
                                    capacity: {series: 900000}
                                    scrape: true
                                  - id: n3
                                    role: unreachable
                                    raft_address: '10.0.0.3:9190'
                                    lag: 0
                                    voter: true
                                    alive: false
                                    http_address: ''
                                    version: ''
                                    level: 0
                                    leader: false
                                    term: 0
                                    applied_index: 0
                                    commit_index: 0
                                    last_index: 0
                                    clock_offset_seconds: 0
                                    err: 'dial tcp 10.0.0.3:9190: connect: connection refused'
    /admin/cluster/transfer_leader:
        post:
            tags: [cluster]
            summary: Transfer the Raft leadership
            operationId: transferLeader
            parameters:
                - {name: id, in: query, required: false, schema: {type: string}, description: ID of the next leader. Defaults to the most up-to-date healthy voter.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: The leadership was transferred. data names the new leader.}
                "404": {description: No member has this ID.}
                "409": {description: The request is unsafe in the current state of the cluster. Nothing was changed.}
                "503": {description: There is no leader.}
    /admin/backup/begin:
        post:
            tags: [admin]
            summary: Ask for the turn to take the scheduled backup, or renew it
            operationId: beginBackup
            parameters:
                - {name: turn, in: query, required: true, schema: {type: string}, description: 'A random ID of this run. A turn expires unless the call is repeated within five minutes.'}
            responses:
                "403": {description: Roles are configured and the caller lacks the role backup.}
                "200": {description: 'data.granted says whether to take the backup, and data.reason why not. data.previous names the last scheduled backup. data.self_contained is the value of --backup.self-contained, if the node has been given that flag.'}
                "400": {description: 'The ID is invalid, or the node has no --backup.interval.'}
                "503": {description: There is no leader.}
    /admin/backup/end:
        post:
            tags: [admin]
            summary: Record a verified backup, and release the turn
            operationId: endBackup
            parameters:
                - {name: turn, in: query, schema: {type: string}, description: The ID of a scheduled run.}
                - {name: name, in: query, schema: {type: string}, description: The name of the backup. A failed run omits it.}
                - {name: cluster_id, in: query, schema: {type: string}, description: The cluster that was backed up. Required with name.}
                - {name: duration, in: query, schema: {type: string}, description: 'The time since the backup began, such as 90s. Required with name.'}
                - {name: pruning_failed, in: query, schema: {type: boolean}, description: Whether the run has failed to remove old backups.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role backup.}
                "200": {description: The change is committed.}
                "400": {description: A parameter is missing or invalid.}
                "503": {description: There is no leader.}
    /admin/cluster/confirm_upgrade:
        post:
            tags: [cluster]
            summary: Raise the log format level, after which the upgrade cannot be undone
            operationId: confirmUpgrade
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'The cluster uses the highest level. data has that level, whether this call has raised it, and a log index at which it is in effect.'}
                "409": {description: A member is down or is not upgraded. Nothing was changed.}
                "503": {description: There is no leader.}
    /admin/cluster/remove_peer:
        post:
            tags: [cluster]
            summary: Remove a node from the cluster
            operationId: removePeer
            parameters:
                - {name: id, in: query, required: true, schema: {type: string}, description: ID of the node to remove.}
                - {name: force, in: query, schema: {type: boolean}, description: 'Removes the node even if it is the last voter that has a setting in effect. The values of the other nodes then take effect, which can delete samples.'}
                - {name: if_unreachable, in: query, schema: {type: boolean}, description: Refuses with 409 if the node is running.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: The removal is committed. With force, data.released lists the settings that only this node had. The values of the other nodes count from now on.}
                "404": {description: No member has this ID.}
                "409": {description: The request is unsafe in the current state of the cluster. Nothing was changed.}
                "503": {description: There is no leader.}
    /admin/cluster/restart_node:
        post:
            tags: [cluster]
            summary: Restart one node, unless that would cost the quorum
            description: Needs no leader. Returns before the node has stopped.
            operationId: restartNode
            parameters:
                - {name: id, in: query, required: true, schema: {type: string}, description: ID of the node to restart.}
                - {name: run, in: query, required: true, schema: {type: string}, description: 'The run to end, from restart.run in /cluster. The request has no effect on another run, so it can be retried.'}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "204": {description: The run is ending or has ended.}
                "404": {description: No member has this ID.}
                "409": {description: 'The restart would cost the quorum, another node is restarting, or the node cannot restart on request. Nothing was changed.'}
                "503": {description: The node does not respond.}
    /import/prometheus:
        post:
            tags: [remote]
            summary: Write samples in the text format or OpenMetrics
            description: Needs --web.enable-remote-write-receiver. The body is OpenMetrics if its last line or the Content-Type says so. It may be compressed with gzip, and is limited to 32 MiB. It can also be sent with PUT. GET gets status 405. Samples without a timestamp get the time of the request, so a retry stores them a second time.
            operationId: importText
            requestBody: {content: {text/plain: {schema: {type: string}}, application/openmetrics-text: {schema: {type: string}}}}
            responses:
                "403": {description: Roles are configured and the caller lacks the role write.}
                "204": {description: All samples are committed.}
                "400": {description: 'A line is invalid and nothing was stored, or the cluster has rejected some samples and stored the others.'}
                "413": {description: The body is too large.}
                "503": {description: The samples are not known to be committed. Retry.}
    /export:
        get:
            tags: [query]
            summary: Stream stored samples as JSON lines
            description: |
                The export includes long-term storage, and has no external labels. The parameters can also be posted as a form. A series can have several lines, with these fields, of which the first three are those of VictoriaMetrics:

                - metric: the labels.
                - timestamps: Unix milliseconds.
                - values: numbers, "Infinity", "-Infinity", "NaN", or null for a stale marker.
                - histograms: native histograms, in place of values. Each is a Histogram message of remote write 2.0, in Base64.
                - start_timestamps: Unix milliseconds, if the samples have them.
                - nan: the bits of this line's "NaN" in hexadecimal, unless they are those that Prometheus scrapes.
                - more: true in every line but the last.
                - error: set in a last line if the export was canceled.
            operationId: exportSamples
            parameters:
                - {name: 'match[]', in: query, required: true, schema: {type: array, items: {type: string}}, description: Series selectors.}
                - {name: start, in: query, schema: {type: string}, description: Time of the oldest sample.}
                - {name: end, in: query, schema: {type: string}, description: Time of the newest sample.}
                - {name: after, in: query, schema: {type: string}, description: 'To resume, the field metric of the last line that was received.'}
                - {name: after_timestamp, in: query, schema: {type: integer}, description: The last timestamp of that line.}
                - {name: format, in: query, schema: {type: string, enum: [json]}, description: Any other format is refused.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role read.}
                "200": {description: 'Lines sorted by series and time, with "more":true in all but the last. The export is complete only if an empty line follows them.', content: {application/stream+json: {schema: {type: string}}}}
                "400": {description: A parameter is invalid.}
    /sign_in:
        get:
            tags: [status]
            summary: Make a browser ask for an administrator's password
            operationId: signIn
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "204": {description: The caller has the role admin.}
                "401": {description: The caller has sent no valid password.}
    /status/active_queries:
        get:
            tags: [status]
            summary: List the running and waiting queries of all nodes
            description: Needs no quorum and no query slot. Lists up to 1,000 queries per node, running and older ones first.
            operationId: activeQueries
            responses:
                "500": {description: The node has neither roles nor --web.enable-admin-api.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200":
                    description: warnings names each node whose queries are missing.
                    content:
                        application/json:
                            schema:
                                type: object
                                properties:
                                    data:
                                        type: array
                                        items:
                                            type: object
                                            properties:
                                                id: {type: string, description: Unique across nodes and restarts.}
                                                node: {type: string}
                                                kind: {type: string, description: 'The HTTP path, the gRPC method, "rule" or "backfill".'}
                                                query: {type: string, description: 'The expression or selectors, truncated after 4 KiB. A truncated text ends with a hash of the whole.'}
                                                rule: {type: string, description: Only for rules.}
                                                rule_group: {type: string, description: Only for rules.}
                                                start: {type: integer, description: 'Unix milliseconds, or 0 if unknown.'}
                                                end: {type: integer, description: 'Unix milliseconds, or 0 if unknown.'}
                                                step: {type: integer, description: 'Milliseconds, or 0.'}
                                                state: {type: string, enum: [running, waiting, canceling]}
                                                waiting_for: {type: string, enum: [slot, memory]}
                                                age_seconds: {type: number}
                                                duration: {type: string, description: 'The age as text, such as 1.250s.'}
                                                memory_bytes: {type: integer, description: Reserved memory.}
                                                remote_addr: {type: string, description: The same as in caller.}
                                                caller:
                                                    type: object
                                                    description: Unknown fields are omitted. Values are truncated after 128 bytes.
                                                    properties:
                                                        user: {type: string, description: The authenticated user or certificate name.}
                                                        remote_addr: {type: string}
                                                        forwarded_for: {type: string, description: The last X-Forwarded-For header.}
                                                        user_agent: {type: string}
                                                        grafana_user: {type: string, description: The X-Grafana-User header.}
                                                        dashboard: {type: string, description: The X-Dashboard-Uid header.}
                                                        panel: {type: string, description: The X-Panel-Id header.}
    /status/top_queries:
        get:
            tags: [status]
            summary: Rank the recently finished queries and rules of all nodes
            description: Needs no quorum and no query slot.
            operationId: topQueries
            parameters:
                - {name: topN, in: query, required: false, schema: {type: integer, default: 20}, description: Length of each ranking. Higher values than 100 count as 100.}
                - {name: maxLifetime, in: query, required: false, schema: {type: string, default: 10m}, description: 'Period to cover, as a duration or in seconds. Higher values than 1h count as 1h.'}
            responses:
                "500": {description: The node has neither roles nor --web.enable-admin-api.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "400": {description: A parameter is invalid.}
                "200":
                    description: >-
                        data has the topN and maxLifetime in effect, and the rankings topBySumCpu, topByPeakMemory and topByCount.
                        Each element has timeRangeSeconds, count, sumCpuSeconds, sumDurationSeconds, peakMemoryBytes and lastSeen (RFC 3339),
                        and the kind, query, rule, rule_group and caller of the last execution, as in /status/active_queries.
                        warnings names each node whose queries are missing.
    /admin/queries/cancel:
        post:
            tags: [admin]
            summary: Cancel an active query on any node
            description: Needs no quorum. The query's client gets status 422 with the errorType canceled.
            operationId: cancelQuery
            parameters:
                - {name: id, in: query, required: true, schema: {type: string}, description: An ID from /status/active_queries.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data describes the query as in /status/active_queries. It may not have stopped yet.}
                "400": {description: The ID is missing or malformed.}
                "404": {description: No active query has this ID.}
                "503": {description: The node that runs the query has not responded.}
    /admin/cluster/quarantine:
        get:
            tags: [cluster]
            summary: List the quarantined scrapes, rules, reads and writes
            operationId: listQuarantine
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data.work lists the quarantined operations in the form of held_back in /cluster.}
    /admin/cluster/quarantine/lift:
        post:
            tags: [cluster]
            summary: Lift a quarantine on all nodes
            description: Needs no quorum. Provide either id or all.
            operationId: liftQuarantine
            parameters:
                - {name: id, in: query, required: false, schema: {type: string}, description: ID of the quarantined operation.}
                - {name: all, in: query, required: false, schema: {type: boolean}, description: Lift every quarantine.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data.work lists the operations that may run again. Every node has persisted the lift.}
                "400": {description: Neither or both of id and all were provided.}
                "404": {description: No quarantined operation has this ID.}
                "503": {description: 'The nodes named in the error have not confirmed the lift. It is in effect on the others, and an unreachable node follows when it reconnects.'}
    /status/deny_rules:
        get:
            tags: [status]
            summary: List the deny rules that are in force
            operationId: denyRules
            parameters:
                - {name: counts, in: query, required: false, schema: {type: boolean}, description: 'Add the field denied, with the samples or queries that the rule has denied on all live nodes since their start.'}
            responses:
                "403": {description: Roles are configured and the caller lacks the role read.}
                "200": {description: 'data lists the id, selector, query, pattern, dashboard, reason, added_by, added and expires of each rule, oldest first. added_by is empty unless the caller has the role admin.'}
    /admin/deny_rules/add:
        post:
            tags: [admin]
            summary: Drop incoming samples or refuse queries on all nodes
            description: Provide one of selector, query, pattern and dashboard. The rule replaces one with the same value. A refused query gets status 422 and the errorType denied.
            operationId: addDenyRule
            parameters:
                - {name: selector, in: query, required: false, schema: {type: string}, description: Series selector whose samples are dropped.}
                - {name: query, in: query, required: false, schema: {type: string}, description: 'A whole query, in any layout or as the lists of queries show it.'}
                - {name: pattern, in: query, required: false, schema: {type: string}, description: Regular expression that matches any part of the text of a query.}
                - {name: dashboard, in: query, required: false, schema: {type: string}, description: Value of the header X-Dashboard-Uid.}
                - {name: for, in: query, required: false, schema: {type: string, default: 1h}, description: 'Time until the rule expires, from 1s to 30d.'}
                - {name: reason, in: query, required: false, schema: {type: string}, description: Explanation that every reader can see.}
                - {name: allow_all, in: query, required: false, schema: {type: boolean}, description: Confirm a rule that would get status 428.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data is the rule, which all live nodes enforce. The warnings name the other nodes. Unless the rule has a selector, data.matches.total counts the recent queries that it matches, and data.matches.queries lists the query, count and cpu_seconds of the ten most expensive.'}
                "400": {description: 'The rule is invalid, the pattern reads as PromQL, or the list is full.'}
                "428": {description: 'The rule matches everything, or uses an external or replica label, and allow_all is not true.'}
                "503": {description: The rule is not known to be committed. It is safe to repeat the call.}
    /admin/deny_rules/remove:
        post:
            tags: [admin]
            summary: Remove a deny rule from all nodes
            operationId: removeDenyRule
            parameters:
                - {name: id, in: query, required: true, schema: {type: string}, description: ID of the rule.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data is the rule, which no live node enforces any longer.'}
                "404": {description: No rule in force has this ID.}
    /admin/cluster/digest:
        post:
            tags: [cluster]
            summary: Run a consistency check across all nodes
            operationId: digest
            parameters:
                - {name: start, in: query, required: false, schema: {type: string}, description: 'Start of the time range, as an RFC 3339 or Unix timestamp. Repeat start and end to check several ranges.'}
                - {name: end, in: query, required: false, schema: {type: string}, description: End of the time range.}
                - {name: partial, in: query, required: false, schema: {type: boolean}, description: 'Compare only the newest blocks of the range, with about 20 billion samples. data.ranges has the part that was compared, and data.partial is true if older samples remain.'}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data has the digest that each node computed at the same log index, and whether the digests are equal.'}
    /admin/bucket/blocks:
        get:
            tags: [admin]
            summary: List the blocks in object storage
            operationId: bucketBlocks
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data lists the owner, time range, labels and state of each block.'}
                "400": {description: Object storage is not configured on this node.}
    /admin/bucket/adopt:
        post:
            tags: [admin]
            summary: Adopt blocks of other writers
            description: The cluster may rewrite and delete adopted blocks. Without block and match, all read-only blocks that the cluster queries are adopted.
            operationId: bucketAdopt
            parameters:
                - {name: block, in: query, required: false, schema: {type: array, items: {type: string}}, description: ULIDs of the blocks to adopt.}
                - {name: match, in: query, required: false, schema: {type: string}, description: A selector on the external labels of the blocks to adopt.}
                - {name: discard_deletes, in: query, required: false, schema: {type: boolean}, description: Discard the deletes inherited from earlier clusters instead of confirming them.}
                - {name: dry_run, in: query, required: false, schema: {type: boolean}, description: Return the plan and change nothing.}
                - {name: plan, in: query, required: false, schema: {type: string}, description: The plan ID from a dry run. The call fails if the plan has changed since.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data describes the adoption plan.}
                "400": {description: 'A block cannot be adopted, or the plan has changed. Nothing was adopted.'}
    /admin/bucket/forget:
        post:
            tags: [admin]
            summary: Forget a block whose objects are lost
            operationId: bucketForget
            parameters:
                - {name: block, in: query, required: true, schema: {type: string}, description: ULID of the block.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data describes the block. Queries for its time range now succeed without it.}
                "400": {description: The block is unknown or still exists.}
    /admin/bucket/inherit:
        post:
            tags: [admin]
            summary: Inherit the deletes in a backup of an earlier cluster
            operationId: bucketInherit
            parameters:
                - {name: source, in: query, required: true, schema: {type: string}, description: ID of the cluster that made the backup.}
                - {name: deletes, in: query, required: true, schema: {type: string}, description: JSON array of the deletes in the manifest of the backup.}
            responses:
                "413": {description: The form exceeds 32 MiB.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: data.inherited is the number of deletes that the cluster lacked. They now hide samples in the blocks of earlier clusters.}
                "400": {description: A parameter is missing or invalid.}
    /admin/bucket/verify:
        post:
            tags: [admin]
            summary: Verify the checksums of a block
            operationId: bucketVerify
            parameters:
                - {name: block, in: query, required: true, schema: {type: string}, description: ULID of the block.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data.fault describes the corruption, and is absent for an intact block.'}
                "503": {description: The block could not be read. Retry later.}
    /status/tsdb:
        get:
            tags: [status]
            summary: Get cardinality statistics
            description: With any parameter other than limit, it counts the series on the node that have a sample in the time range.
            operationId: status-tsdb
            parameters:
                - {name: limit, in: query, required: false, schema: {type: integer, minimum: 1, maximum: 10000, default: 10}, description: Maximum length of each list.}
                - {name: topN, in: query, required: false, schema: {type: integer, minimum: 1, maximum: 10000}, description: VictoriaMetrics's name for limit.}
                - {name: 'match[]', in: query, required: false, schema: {type: array, items: {type: string}}, description: Series selectors. The default is all series.}
                - {name: start, in: query, required: false, schema: {type: string}, description: 'RFC 3339 or Unix seconds, inclusive. The default is an hour before end.'}
                - {name: end, in: query, required: false, schema: {type: string}, description: 'RFC 3339 or Unix seconds, inclusive. The default is the newest sample.'}
                - {name: date, in: query, required: false, schema: {type: string, format: date}, description: 'A day in UTC, instead of start and end.'}
                - {name: focusLabel, in: query, required: false, schema: {type: string}, description: The label of seriesCountByFocusLabelValue. Series without it have an empty name.}
                - {name: sortBy, in: query, required: false, schema: {type: string, enum: [series, churn, bytes]}, description: The order of seriesCountByMetricName and seriesCountByFocusLabelValue.}
            responses:
                "200":
                    description: 'The parameters other than limit add totalSeries, totalLabelValuePairs, seriesCountByLabelName, seriesCountByFocusLabelValue and warnings to data. They add newSeriesPerHour and estimatedBytes to data, to each metric and to each value of the focus label. headStats then describes the selected series and the counted range.'
                    content: {application/json: {schema: {anyOf: [{$ref: '#/components/schemas/StatusTSDBOutputBody'}, {type: object}]}}}
                "400": {description: A parameter is invalid.}
                "403": {description: Roles are configured and the caller lacks the role read.}
                "422": {description: The count needs more memory than the node has for queries.}
                "504": {description: The count took longer than --query.timeout.}
    /status/retention:
        get:
            tags: [status]
            summary: Get the retention in effect
            operationId: retentionPolicy
            responses:
                "403": {description: Roles are configured and the caller lacks the role read.}
                "200": {description: 'data.policy and data.node_policy are the hashes of the policy in effect and of this node''s file, or none. data.paused is true while no majority has the policy in effect, and data.warnings describes such problems. data.rules lists match, retention and, once there is one, the cutoff in milliseconds. The last rule has an empty match and applies to all other series. data.limits has the size_bytes in effect and, with a bucket, the time limits nodes and bucket. data.undo_window is the length of the undo window. data.hidden is set while one is open, until data.hidden.until. data.hidden.changes describes the shortened settings. data.hidden.rules lists match, the estimated samples, series, local_bytes and bucket_bytes, and min_time, max_time and removed_from in milliseconds. data.hidden.incomplete says why samples may be missing from the count.'}
    /admin/tsdb/delete_series/preview:
        post:
            tags: [admin]
            summary: Count the samples that delete_series would remove
            description: A dry run, which changes nothing. It is a linearizable read of the node and of object storage.
            operationId: previewDeleteSeries
            parameters:
                - {name: 'match[]', in: query, required: true, schema: {type: array, items: {type: string}}, description: Series selectors.}
                - {name: start, in: query, required: false, schema: {type: string}, description: 'RFC 3339 or Unix seconds, inclusive.'}
                - {name: end, in: query, required: false, schema: {type: string}, description: 'RFC 3339 or Unix seconds, inclusive.'}
            responses:
                "200": {description: 'data has the numbers of series and samples, their min_time and max_time (Unix milliseconds, or 0 without samples), the labels of up to 20 series as examples, and warnings. matches_everything is true if no sample would be left in the time range, unless the selectors name their metrics and other series exist at other times. hidden_max_time is set if a change of the retention may hide uncounted samples in the range, up to that time. more_samples is true if the count has stopped at a billion samples. samples is then a lower bound, and max_time an upper bound.'}
                "400": {description: delete_series would reject these parameters.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "422": {description: 'The count needs more memory than the node has for queries, or a block is corrupt.'}
                "503": {description: 'There is no quorum, or object storage cannot be read.'}
                "504": {description: The count has made no progress for 10 minutes.}
    /admin/rules/backfill:
        post:
            tags: [admin]
            summary: Backfill recording rules over the first slice of a time range
            description: Evaluates up to two days and imports the missing samples. Repeat the call with data.next as start and data.end as end, both converted to seconds, and with data.state as state, until next is after end. A call can be repeated on any node.
            operationId: backfillRules
            parameters:
                - {name: start, in: query, required: true, schema: {type: string}, description: 'An age such as 30d, a UTC date, RFC 3339 or Unix seconds.'}
                - {name: end, in: query, required: false, schema: {type: string}, description: 'Like start, and inclusive. The default is now.'}
                - {name: rules, in: query, required: false, schema: {type: array, items: {type: string}}, description: 'The text of each rule file, usually sent in a form. Without any, namespace or group selects from the stored groups and rule_files.'}
                - {name: filename, in: query, required: false, schema: {type: array, items: {type: string}}, description: The name of each file in rules.}
                - {name: namespace, in: query, required: false, schema: {type: array, items: {type: string}}, description: Selects the groups of these namespaces or rule files.}
                - {name: group, in: query, required: false, schema: {type: array, items: {type: string}}, description: Selects the groups with these names.}
                - {name: id, in: query, required: false, schema: {type: array, items: {type: string}}, description: 'Selects single groups, each as a JSON object with namespace and name.'}
                - {name: state, in: query, required: false, schema: {type: string}, description: 'The opaque data.state of the previous slice. Without it, the checks and the repair treat this slice as the first.'}
            responses:
                "200": {description: 'data has start, end and next in Unix milliseconds, a fingerprint of the cluster and the rules, a revision that changes with every delete and retention policy, and warnings. data.rules has the namespace, group and record of each rule, its interval in milliseconds, its written, existing, differing and expired samples, its failed evaluations, and the first error. If existing samples differ, data.repair of the last slice has the shell commands that delete those which were provably computed from incomplete history (deletes), a text and --dry-run commands (previews) for each other case (decisions), and the start of the backfill that must follow a delete.'}
                "400": {description: 'The rules or times are invalid, the range is older than the retention, or the rules read an unselected rule that lacks history.'}
                "413": {description: 'A rule file exceeds 1 MiB, all of them 4 MiB, or the form 32 MiB.'}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "422": {description: 'A single evaluation needs too much memory, a query was canceled, or a block is corrupt.'}
                "503": {description: 'There is no quorum, another import is running, or the input may be incomplete.'}
    /status/metric_names_stats:
        get:
            tags: [status]
            summary: List the metrics with their last use on any node
            description: Unlike in VictoriaMetrics, the fields of the response are inside data, and the uses are not counted.
            operationId: metricUsage
            parameters:
                - {name: match_pattern, in: query, required: false, schema: {type: string}, description: A regular expression that must match a part of the name.}
                - {name: le, in: query, required: false, schema: {type: integer}, description: 0 lists only the metrics without a recorded use.}
                - {name: unused_for, in: query, required: false, schema: {type: string}, description: 'Lists only the metrics without a use in this time, such as 30d, and in the hour before.'}
                - {name: limit, in: query, required: false, schema: {type: integer, default: 1000}, description: The maximum number of records. 0 means no limit.}
            responses:
                "200": {description: 'data.records lists metricName, seriesCount and lastQueryRequestTimestamp (Unix seconds, 0 if unused, null if unknown), unused metrics first and then by series. data.statsCollectedSince is in Unix seconds, or null until all nodes record. data.statsCollectedRecordsTotal counts all metrics, and data.matchedRecordsTotal those that pass the filters. data.remoteWrite is true if remote_write is configured. If data.complete is false, data.warnings has the reasons, and le and unused_for match nothing.'}
                "400": {description: A parameter is invalid.}
                "403": {description: Roles are configured and the caller lacks the role read.}
    /status/metric_names_stats/drop_rules:
        get:
            tags: [status]
            summary: Get the metric_relabel_configs that drop metrics
            description: It changes nothing. A long list can be sent as a form with POST.
            operationId: metricDropRules
            parameters:
                - {name: 'metric[]', in: query, required: true, schema: {type: array, items: {type: string}}, description: Exact metric names.}
            responses:
                "413": {description: The form exceeds 4 MiB.}
                "200": {description: 'data.yaml is a part of a scrape job. data.warnings names the metrics that are used, do not exist or cannot be dropped this way. It also tells if usage has been recorded for less than 30 days.'}
                "400": {description: 'There is no name, a name is empty, not UTF-8 or longer than 4 KiB, or all names exceed 1 MiB.'}
                "403": {description: Roles are configured and the caller lacks the role read.}
    /admin/retention/preview:
        post:
            tags: [admin]
            summary: Estimate the effect of a retention policy
            description: Reads the indexes of the local blocks and of those in object storage. It changes nothing.
            operationId: previewRetention
            requestBody:
                required: true
                content:
                    application/yaml: {schema: {type: string}}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data.rules lists each rule with its matched_series (absent for the last one), the number of series that would lose samples, and the local_bytes and bucket_bytes of those samples. data.warnings names probable mistakes, and data.limits is as in /status/retention.'}
                "400": {description: The policy is invalid. The error names the line and the reason.}
                "503": {description: 'There is no quorum, or another preview is running on this node. Retry later.'}
    /config/v1/rules:
        get:
            tags: [rules]
            summary: List the stored rule groups
            operationId: listStoredRuleGroups
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: subtype, in: query, required: false, schema: {type: string}, description: 'Grafana sends mimir, which adds the groups of the rule files of the leader, puts group labels on each rule, and makes local the default consistency in island mode and on the last Kubernetes pod.'}
            responses:
                "200": {description: A mapping from each namespace to its groups., content: {application/yaml: {schema: {type: object}}}}
                "403": {description: Roles are configured and the caller lacks the role read or rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: There is no quorum. Use consistency=local to read the state of this node.}
    /config/v1/rules/{namespace}:
        get:
            tags: [rules]
            summary: List the stored rule groups of a namespace
            operationId: getRuleNamespace
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: subtype, in: query, required: false, schema: {type: string}, description: 'Grafana sends mimir, which adds the groups of the rule files of the leader, puts group labels on each rule, and makes local the default consistency in island mode and on the last Kubernetes pod.'}
                - {name: namespace, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
            responses:
                "200": {description: A mapping from the namespace to its groups. It is empty if there are none., content: {application/yaml: {schema: {type: object}}}}
                "403": {description: Roles are configured and the caller lacks the role read or rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: There is no quorum. Use consistency=local to read the state of this node.}
        post:
            tags: [rules]
            summary: Create or replace a rule group
            description: The body is one group, in YAML or JSON.
            operationId: setRuleGroup
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: namespace, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
            requestBody:
                required: true
                content:
                    application/yaml: {schema: {type: object, required: [name, rules]}}
            responses:
                "202": {description: The group is committed.}
                "400": {description: The group is invalid or exceeds a limit. The text names the line and the reason.}
                "413": {description: The body exceeds 1 MiB.}
                "403": {description: Roles are configured and the caller lacks the role rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: 'There is no quorum, or a node has yet to be upgraded. The change may or may not take effect.'}
        delete:
            tags: [rules]
            summary: Delete all rule groups of a namespace
            operationId: deleteRuleNamespace
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: namespace, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
            responses:
                "202": {description: The deletion is committed.}
                "404": {description: The namespace has no groups.}
                "403": {description: Roles are configured and the caller lacks the role rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: 'There is no quorum, or a node has yet to be upgraded. The change may or may not take effect.'}
    /config/v1/rules/{namespace}/{group}:
        get:
            tags: [rules]
            summary: Get a stored rule group
            operationId: getRuleGroup
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: subtype, in: query, required: false, schema: {type: string}, description: 'Grafana sends mimir, which adds the groups of the rule files of the leader, puts group labels on each rule, and makes local the default consistency in island mode and on the last Kubernetes pod.'}
                - {name: namespace, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
                - {name: group, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
            responses:
                "200": {description: The group., content: {application/yaml: {schema: {type: object}}}}
                "404": {description: The group does not exist.}
                "403": {description: Roles are configured and the caller lacks the role read or rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: There is no quorum. Use consistency=local to read the state of this node.}
        delete:
            tags: [rules]
            summary: Delete a stored rule group
            operationId: deleteRuleGroup
            servers: [{url: ../..}, {url: ../../prometheus}]
            parameters:
                - {name: namespace, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
                - {name: group, in: path, required: true, schema: {type: string}, description: 'Percent-encoded. A slash is %2F, the name "." is %2E, and + stands for itself.'}
            responses:
                "202": {description: The deletion is committed.}
                "404": {description: The group does not exist.}
                "403": {description: Roles are configured and the caller lacks the role rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: 'There is no quorum, or a node has yet to be upgraded. The change may or may not take effect.'}
    /rule_groups:
        get:
            tags: [rules]
            summary: List the stored rule groups as JSON
            operationId: listRuleGroupsJSON
            responses:
                "200": {description: 'data lists the groups, each with its namespace and the fields of a group in a rule file.'}
                "403": {description: Roles are configured and the caller lacks the role read or rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: There is no quorum. Use consistency=local to read the state of this node.}
        post:
            tags: [rules]
            summary: Set and delete stored rule groups atomically
            operationId: changeRuleGroups
            description: Used by deucalion rules sync. set lists groups in the format of the GET response, and delete lists objects with a namespace and a name.
            requestBody:
                required: true
                content:
                    application/json: {schema: {type: object, properties: {set: {type: array, items: {type: object}}, delete: {type: array, items: {type: object}}}}}
            responses:
                "200": {description: The change is committed.}
                "400": {description: A group is invalid or a limit is exceeded. Nothing was changed.}
                "413": {description: The body exceeds 20 MiB.}
                "403": {description: Roles are configured and the caller lacks the role rules.}
                "501": {description: The node runs without --web.enable-rules-api.}
                "503": {description: 'There is no quorum, or a node has yet to be upgraded. The change may or may not take effect.'}
    /rule_sources:
        get:
            tags: [rules]
            summary: List the stored rule groups of the node that evaluates rules
            operationId: ruleSources
            responses:
                "200": {description: 'data.stored lists the namespace and name of each stored group, and an error if the node cannot load it. All other groups in /rules come from rule files.'}
                "403": {description: Roles are configured and the caller lacks the role read.}
                "503": {description: No node evaluates rules.}
    /admin/config/history:
        get:
            tags: [admin]
            summary: List the versions of the pushed configuration
            operationId: configHistory
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data lists the stored versions, the current one first, each with version, time, user, request, origin, rollback_of, changed, changed_count and, if it lacks some of the changed files, removed.'}
                "503": {description: There is no quorum.}
    /admin/config/override:
        post:
            tags: [admin]
            summary: Run files on this node without a quorum
            description: Used by deucalion config push --without-quorum. The node keeps the files until the next push, and does not store them in the cluster. It need not be ready.
            operationId: overrideConfig
            requestBody:
                required: true
                content:
                    application/json: {schema: {type: object, properties: {files: {type: object, additionalProperties: {type: string, format: byte}}}}}
            responses:
                "413": {description: 'The body exceeds 16 MiB, which is enough for 8 MiB of files.'}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'The node data.node runs the files in place of the version data.replaces. data.members lists all nodes, and whether each is alive.'}
                "400": {description: 'The files are invalid, the node has a quorum, or it reads its own files. Nothing was changed.'}
    /admin/config/override/preview:
        post:
            tags: [admin]
            summary: Check files that this node is to run without a quorum
            operationId: previewConfigOverride
            requestBody:
                required: true
                content:
                    application/json: {schema: {type: object, properties: {files: {type: object, additionalProperties: {type: string, format: byte}}}}}
            responses:
                "413": {description: 'The body exceeds 16 MiB, which is enough for 8 MiB of files.'}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: The response that /admin/config/override would have. Nothing was changed.}
                "400": {description: 'The files are invalid, the node has a quorum, or it reads its own files. Nothing was changed.'}
    /admin/config/preview:
        post:
            tags: [admin]
            summary: Compare files with the pushed configuration
            description: Used by deucalion config diff. It also checks the files on all live nodes, and changes nothing.
            operationId: previewConfig
            requestBody:
                required: true
                content:
                    application/json: {schema: {type: object, properties: {files: {type: object, additionalProperties: {type: string, format: byte}}}}}
            responses:
                "413": {description: 'The body exceeds 16 MiB, which is enough for 8 MiB of files.'}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data.version is the current version, and data.files lists the differences with secrets redacted. data.rejection says why a push would fail.'}
                "400": {description: 'prometheus.yml is invalid, or the files are not those that it names.'}
                "503": {description: There is no quorum.}
    /admin/config/push:
        post:
            tags: [admin]
            summary: Push or roll back the configuration
            description: Checks the files on all live nodes, stores them as a new version, and waits until those nodes run it. A request with the same id can be repeated on any node.
            operationId: pushConfig
            requestBody:
                required: true
                content:
                    application/json:
                        schema:
                            type: object
                            required: [id]
                            properties:
                                id: {type: string, description: A random string of at most 64 bytes.}
                                base: {type: integer, description: 'The current version, or 0 if there is none.'}
                                files: {type: object, additionalProperties: {type: string, format: byte}, description: 'prometheus.yml and the files that it names, by relative path.'}
                                rollback_to: {type: integer, description: A stored version whose files to push in place of files.}
            responses:
                "413": {description: 'The body exceeds 16 MiB, which is enough for 8 MiB of files.'}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'The files are stored as data.version. data.nodes has the state of each member, which is running, away, failed or uses_files. The last two mean that the push is incomplete.'}
                "400": {description: The files are invalid or too large. Nothing was changed.}
                "409": {description: base is not the current version.}
                "503": {description: There is no quorum. The version may or may not be stored. Repeat the request.}
    /admin/rule_groups/restore:
        post:
            tags: [admin]
            summary: Add the rule groups of a backup
            operationId: restoreRuleGroups
            description: Used by deucalion restore. Groups that already exist are kept. It does not need --web.enable-rules-api.
            requestBody:
                required: true
                content:
                    application/json: {schema: {type: object, properties: {set: {type: array, items: {type: object}}}}}
            responses:
                "413": {description: The body exceeds 20 MiB.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "204": {description: The missing groups are committed.}
                "400": {description: A group is invalid or a limit is exceeded. Nothing was changed.}
    /admin/tsdb/import:
        post:
            tags: [admin]
            summary: Import TSDB blocks
            description: Imports up to 1,024 blocks of any size in a tar archive. Existing samples take precedence. All live nodes have the blocks when the request returns.
            operationId: importBlocks
            parameters:
                - {name: dedup, in: query, required: false, schema: {type: string, enum: [auto, always, never], default: auto}, description: 'Whether the blocks are from a second HA replica, and only fill the gaps in the existing samples. auto requires proof of that.'}
                - {name: batch, in: query, required: false, schema: {type: boolean}, description: 'Whether the archive is one part of a larger import. It then succeeds even if all its blocks are skipped.'}
                - {name: second_replica, in: query, required: false, schema: {type: boolean}, description: 'With batch, whether an earlier part was deduplicated as a second HA replica.'}
                - {name: verified, in: query, required: false, schema: {type: boolean}, description: 'With batch, whether the caller applies the retention and compares the result with its samples, as deucalion restore does. The node then does not check the default retention.'}
                - {name: accept_gaps, in: query, required: false, schema: {type: boolean}, description: 'Whether to import the other samples if some conflict with stored values, are invalid histograms, or are only in downsampled blocks.'}
                - {name: accept_default_retention, in: query, required: false, schema: {type: boolean}, description: 'Whether to import the other samples if some are older than 15 days, and the cluster has no retention set.'}
                - {name: accept_size_limit, in: query, required: false, schema: {type: boolean}, description: 'Whether to import the blocks although the size limit then drops the oldest samples, imported or stored.'}
            requestBody:
                required: true
                content:
                    application/x-tar: {schema: {type: string, format: binary}}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: "data summarizes the import. data.expired counts the samples that were left out because they are older than the retention, and data.warnings describes them. data.expired_by_policy counts the imported samples that the retention policy removes. data.expected_cutoff is the time in milliseconds before which a size limit has dropped or is about to drop all samples. data.deduplicated counts the samples that were left out in favor of another HA replica. data.conflicts counts the samples that were ignored although their value differs from the earlier one. data.invalid counts the histograms that were left out because a write would reject them."}
                "400": {description: 'The archive or one of its blocks is invalid, there are too many blocks, or samples would be lost without one of the accept parameters, which the error names. Nothing was imported.'}
                "422": {description: 'The blocks were imported, but the cluster has grown meanwhile, so the size limit drops some of their samples.'}
                "503": {description: 'There is no quorum, or not enough free disk space. Retry later.'}
    /admin/tsdb/snapshots:
        get:
            tags: [admin]
            summary: List the user snapshots of all nodes
            description: Needs no quorum. A warning names each node that has not responded.
            operationId: listSnapshots
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data lists the name, the state (creating, kept, removed or deleting) and the nodes of each snapshot.'}
    /admin/tsdb/snapshots/delete:
        post:
            tags: [admin]
            summary: Delete a user snapshot on all nodes
            description: A node that does not respond deletes its copy when it returns. That needs a quorum, but deleting the other copies does not.
            operationId: deleteSnapshot
            parameters:
                - {name: name, in: query, required: true, schema: {type: string}, description: Name of the snapshot.}
            responses:
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "200": {description: 'data.nodes lists the nodes that have removed a copy. A warning names each node that has not responded.'}
                "400": {description: The name is missing or invalid.}
                "404": {description: No node has the snapshot.}
                "503": {description: 'A node has not responded, and the cluster could not record the deletion for it. Repeat the call later.'}
    /admin/tsdb/partitions:
        get:
            tags: [admin]
            summary: List the time partitions that have samples
            description: Used by deucalion backup.
            operationId: partitions
            parameters:
                - {name: since, in: query, required: false, schema: {type: integer}, description: A log index. Partitions that have changed after it are marked.}
                - {name: rule_groups, in: query, required: false, schema: {type: boolean}, description: Whether to add the stored rule groups as data.rule_groups.}
                - {name: config, in: query, required: false, schema: {type: boolean}, description: 'Whether to add the pushed configuration, without its secrets, as data.config.'}
                - {name: deletes, in: query, required: false, schema: {type: boolean}, description: 'Whether to add the deletes after since that the nodes still know as data.deletes. data.all_deletes_known is true if there were no others.'}
                - {name: partitions, in: query, required: false, schema: {type: boolean, default: true}, description: Whether to list the partitions.}
                - {name: start, in: query, required: false, schema: {type: string}, description: Start of the time range that data.long_term describes.}
                - {name: end, in: query, required: false, schema: {type: string}, description: 'End of that time range, inclusive.'}
            responses:
                "403": {description: Roles are configured and the caller lacks the role backup.}
                "200": {description: 'data lists the two-hour partitions, and the log index at which the list was made. data.retention has the cutoff in milliseconds, bucket, bucket_retention_ns, longest_ns (how far back queries reach), size_bytes (the size limit), undo_window_ns and, while an undo window hides samples, undo_until in milliseconds. data.retention_chosen is true if a flag or the configuration file sets the retention time to the default of 15d, and data.retention_pending if that default awaits the first push. data.excluded describes blocks in long-term storage that queries leave out, and data.unlisted is true until the cluster has listed a bucket. data.long_term.config_file is the path of the bucket file on the node.'}
    /admin/tsdb/restore_metadata:
        post:
            tags: [admin]
            summary: Add the exemplars and metadata of a backup
            description: Used by deucalion restore. The body is a remote write 1.0 request without samples. The remote-write receiver need not be enabled.
            operationId: restoreMetadata
            requestBody:
                required: true
                content:
                    application/x-protobuf: {schema: {type: string, format: binary}}
            responses:
                "413": {description: The body exceeds 32 MiB.}
                "403": {description: Roles are configured and the caller lacks the role admin.}
                "204": {description: The request was committed.}
                "400": {description: The request is malformed or has samples.}
                "503": {description: There is no quorum. Retry later.}
    /admin/tsdb/export:
        get:
            tags: [admin]
            summary: Export a time range as a TSDB block
            description: Used by deucalion backup.
            operationId: exportBlock
            parameters:
                - {name: start, in: query, required: true, schema: {type: string}, description: Start of the time range.}
                - {name: end, in: query, required: true, schema: {type: string}, description: 'End of the time range, exclusive.'}
                - {name: long_term, in: query, required: false, schema: {type: boolean}, description: Whether to include the samples in long-term storage.}
            responses:
                "503": {description: Long-term storage cannot be read. Retry later.}
                "403": {description: Roles are configured and the caller lacks the role backup.}
                "200": {description: A tar archive of the block., content: {application/x-tar: {schema: {type: string, format: binary}}}}
                "204": {description: The time range has no samples.}
