    /cluster:
        get:
            tags: [cluster]
            summary: Who leads, and how each node is
            description: Answers without a leader, too. warnings say what is wrong and what to do.
            operationId: cluster
            responses:
                "200": {description: 'data has leader, cluster_id, level, voters, series (used, limit, limited_by, short, top), senders (name, newest, series) and nodes, each with its role, addresses, index, lag, disk, clock, settings, settings_differences (setting, value, in_effect), last_end, held_back and history.'}
    /admin/cluster/transfer_leader:
        post:
            tags: [cluster]
            summary: Move the leadership
            operationId: transferLeader
            parameters:
                - {name: id, in: query, required: false, schema: {type: string}, description: 'The next leader. Without it, the node that is furthest.'}
            responses:
                "200": {description: data has the new leader.}
                "404": {description: No member has this id.}
                "409": {description: It would do harm as things are. Nothing was done.}
                "503": {description: There is no leader.}
    /admin/cluster/remove_peer:
        post:
            tags: [cluster]
            summary: Remove a node
            operationId: removePeer
            parameters:
                - {name: id, in: query, required: true, schema: {type: string}, description: The node.}
            responses:
                "200": {description: The node is no member any more.}
                "404": {description: No member has this id.}
                "409": {description: It would do harm as things are. Nothing was done.}
                "503": {description: There is no leader.}
    /admin/cluster/digest:
        post:
            tags: [cluster]
            summary: Compare the data of all nodes
            operationId: digest
            parameters:
                - {name: start, in: query, required: false, schema: {type: string}, description: 'Beginning of the range, as in queries. Both may be given several times.'}
                - {name: end, in: query, required: false, schema: {type: string}, description: End of the range.}
            responses:
                "200": {description: 'data tells what each node found at one index of the log, and whether they are equal.'}
    /admin/bucket/blocks:
        get:
            tags: [admin]
            summary: List the blocks in object storage
            operationId: bucketBlocks
            responses:
                "200": {description: 'data has the owner, time range, labels and state of each block.'}
                "400": {description: This node has no object storage.}
    /admin/bucket/adopt:
        post:
            tags: [admin]
            summary: Let the cluster rewrite and delete blocks of other writers
            description: Without block and match, it adopts all read-only blocks that the cluster reads.
            operationId: bucketAdopt
            parameters:
                - {name: block, in: query, required: false, schema: {type: array, items: {type: string}}, description: ULIDs of the blocks to adopt.}
                - {name: match, in: query, required: false, schema: {type: string}, description: A selector on the external labels of the blocks to adopt.}
                - {name: discard_deletes, in: query, required: false, schema: {type: boolean}, description: Discard the deletes inherited from earlier clusters instead of confirming them.}
                - {name: dry_run, in: query, required: false, schema: {type: boolean}, description: Return the plan and change nothing.}
                - {name: plan, in: query, required: false, schema: {type: string}, description: The id from a dry run. The call fails if the plan has changed since.}
            responses:
                "200": {description: data has the plan.}
                "400": {description: 'A block cannot be adopted, or the plan has changed. Nothing was adopted.'}
    /admin/bucket/forget:
        post:
            tags: [admin]
            summary: Give up a block whose objects are gone
            operationId: bucketForget
            parameters:
                - {name: block, in: query, required: true, schema: {type: string}, description: ULID of the block.}
            responses:
                "200": {description: data describes the block. Queries of its range now succeed without it.}
                "400": {description: The block is unknown or still exists.}
    /admin/bucket/verify:
        post:
            tags: [admin]
            summary: Check one block against its checksums
            operationId: bucketVerify
            parameters:
                - {name: block, in: query, required: true, schema: {type: string}, description: ULID of the block.}
            responses:
                "200": {description: 'data.fault describes the corruption, and is absent for an intact block.'}
                "503": {description: The block could not be read. Try again.}
    /admin/tsdb/import:
        post:
            tags: [admin]
            summary: Add blocks
            description: What is there already stays. All nodes have the blocks when this answers.
            operationId: importBlocks
            requestBody:
                required: true
                content:
                    application/x-tar: {schema: {type: string, format: binary}}
            responses:
                "200": {description: "data has what was imported. data.expired counts the samples that were left out because they are older than the retention, and data.warnings names their blocks."}
                "400": {description: A block holds what cannot be stored. Nothing was imported.}
                "503": {description: 'No majority, or no room on a disk. Try again.'}
    /admin/tsdb/partitions:
        get:
            tags: [admin]
            summary: Which times have samples
            description: For backups.
            operationId: partitions
            parameters:
                - {name: since, in: query, required: false, schema: {type: integer}, description: An index of the log. What has changed after it is marked.}
            responses:
                "200": {description: 'data has the spans of two hours, and the index that they are of.'}
    /admin/tsdb/export:
        get:
            tags: [admin]
            summary: The samples of a time range as a block
            description: For backups.
            operationId: exportBlock
            parameters:
                - {name: start, in: query, required: true, schema: {type: string}, description: Beginning of the range.}
                - {name: end, in: query, required: true, schema: {type: string}, description: 'End of the range, exclusive.'}
            responses:
                "200": {description: A tar of the block., content: {application/x-tar: {schema: {type: string, format: binary}}}}
                "204": {description: There are no samples.}
