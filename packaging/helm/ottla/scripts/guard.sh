# Decommissions the brokers that the new values remove. Fails if one of them keeps a replica, or if the controllers would change.
unavailable() {
    echo "Cannot check the replicas, because the cluster does not respond. If this change removes no broker, repeat it with --no-hooks." >&2
    exit 1
}

# Prints the id of each removed broker that has replicas, their number, and one of them.
holders() {
    kafka topics --describe | awk -v brokers="$BROKERS" '
        $3 == "Partition:" && match($0, /Replicas: [0-9,]+/) {
            split(substr($0, RSTART + 10, RLENGTH - 10), replicas, ",")
            for (i in replicas) if (replicas[i] + 0 >= brokers + 0 && !count[replicas[i]]++) example[replicas[i]] = $2 "-" $4
        }
        END { for (id in count) print id, count[id], example[id] }'
}

held=$(holders) || unavailable
quorum=$(kafka-metadata-quorum --bootstrap-server "$BOOTSTRAP_SERVERS" --command-config "$profile" describe --replication) || unavailable

# This comes first, so that no voter is ever drained.
voters=$(awk '$NF == "Leader" || $NF == "Follower" { print $1 }' <<<"$quorum" | sort -n | xargs)
if [[ $voters != "$VOTER_IDS" ]]; then
    echo "The controllers are [$voters], but the new values have [$VOTER_IDS]. Restore controllers.replicas and controllers.dedicated."
    exit 1
fi

if [[ $DRAIN == true ]]; then
    registered=$(kafka cluster list-endpoints --include-fenced-brokers) || unavailable
    # A broker that is not a pod of this release is left alone. One that is no longer registered can still have replicas.
    leaving=$(awk -v brokers="$BROKERS" -v pods="$BROKER_PODS" -v held="$(cut -d ' ' -f 1 <<<"$held" | xargs)" '
        BEGIN { split(held, ids, " "); for (i in ids) leaves[ids[i]] = 1 }
        $1 ~ /^[0-9]+$/ && $1 + 0 >= brokers + 0 { leaves[$1] = index($2, pods "-" $1 ".") == 1 }
        END { for (id in leaves) if (leaves[id]) print id }' <<<"$registered" | sort -n | xargs)
    if [[ $leaving ]]; then
        echo "Decommissioning the brokers [$leaving]. The cluster continues if this Job ends first."
        ottla cluster decommission "${leaving// /,}" --yes
        held=$(holders) || unavailable
    fi
fi

if [[ $held ]]; then
    awk '{ printf "Broker %d still has replicas (%d, such as %s). Run `ottla cluster decommission %d` first.\n", $1, $2, $3, $1 }' <<<"$held"
    exit 1
fi
echo "All replicas are on the first $BROKERS brokers."
