# Fails if the new values would remove a broker that has replicas, or change the controllers.
if ! partitions=$(kafka-topics --bootstrap-server "$BOOTSTRAP_SERVERS" --command-config "$profile" --describe) ||
    ! quorum=$(kafka-metadata-quorum --bootstrap-server "$BOOTSTRAP_SERVERS" --command-config "$profile" describe --replication); then
    echo "Cannot check the replicas, because the cluster does not respond. If this change removes no broker, repeat it with --no-hooks."
    exit 1
fi

voters=$(awk '$NF == "Leader" || $NF == "Follower" { print $1 }' <<<"$quorum" | sort -n | xargs)
if [[ $voters != "$VOTER_IDS" ]]; then
    echo "The controllers are [$voters], but the new values have [$VOTER_IDS]. Restore controllers.replicas and controllers.dedicated."
    exit 1
fi

awk -v brokers="$BROKERS" '
    $3 == "Partition:" && match($0, /Replicas: [0-9,]+/) {
        split(substr($0, RSTART + 10, RLENGTH - 10), replicas, ",")
        for (i in replicas) if (replicas[i] + 0 >= brokers + 0 && !count[replicas[i]]++) example[replicas[i]] = $2 "-" $4
    }
    END {
        for (id in count) {
            printf "Broker %d still has replicas (%d, such as %s). Run `ottla cluster decommission %d` first.\n", id, count[id], example[id], id
            failed = 1
        }
        exit failed
    }' <<<"$partitions"
echo "All replicas are on the first $BROKERS brokers."
