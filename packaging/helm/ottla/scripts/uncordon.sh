# Lifts the cordon that a scale-down has left on a broker id that is in use again. Only a running broker accepts that change.
until partitions=$(kafka topics --describe); do
    echo "Waiting for the cluster"
    sleep 2
done
for ((id = FIRST_REMOVABLE_ID; id < BROKERS; id++)); do
    # A cordoned broker with replicas has not been removed: an operator is draining it.
    ! grep -Eq "Replicas: ([0-9]+,)*$id([^0-9]|$)" <<<"$partitions" || continue
    until settings=$(kafka configs --describe --entity-type brokers --entity-name "$id" 2>&1); do
        echo "Waiting for broker $id. If its pod has been running since it was decommissioned, delete the pod. $settings"
        sleep 2
    done
    if grep -q '^ *cordoned\.log\.dirs=\* ' <<<"$settings"; then
        kafka configs --alter --entity-type brokers --entity-name "$id" --delete-config cordoned.log.dirs
        echo "Lifted the cordon of broker $id."
    fi
done
