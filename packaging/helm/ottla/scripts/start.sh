# Derives the node's identity from its pod, and starts it.
ordinal=${POD_NAME##*-}
id=$((FIRST_NODE_ID + ordinal))
host=$POD_NAME.$POD_DOMAIN
roles= listeners= advertised= options=()

if [[ $COMPONENT == broker ]]; then
    roles+=,broker
    listeners+=,CLIENT://:9092,INTERNAL://:9094
    advertised+=,CLIENT://$host:9092,INTERNAL://$host:9094
fi
if ((ordinal < VOTERS)); then
    roles+=,controller
    listeners+=,CONTROLLER://:9093
    advertised+=,CONTROLLER://$host:9093
fi
if [[ -v EXTERNAL_ADDRESSES ]]; then
    read -ra addresses <<<"$EXTERNAL_ADDRESSES"
    listeners+=,EXTERNAL://:9095
    advertised+=,EXTERNAL://${addresses[id]:?external.addresses has no entry for this broker}
elif [[ -v EXTERNAL_HOST ]]; then
    external=${EXTERNAL_HOST//'{id}'/$id}
    [[ $external != *:* ]] || external=[$external]
    listeners+=,EXTERNAL://:9095
    advertised+=,EXTERNAL://$external:${EXTERNAL_PORT:-$((FIRST_NODE_PORT + id))}
fi
if [[ -v RACK ]]; then
    : "${RACK:?the pod lacks the label that racks.label names. Kubernetes 1.35 and later copy the zone label from the node}"
    options+=(--override "broker.rack=$RACK")
fi

if [[ -v SUPER_USERS ]]; then
    jaas='org.apache.kafka.common.security.plain.PlainLoginModule required'
    index=0
    for user in $SUPER_USERS; do
        variable=SECRET_PASSWORD_$index
        password=${!variable}
        if [[ -z $password || $password == *[$'\r\n']* || $password == [[:space:]]* || $password == *[[:space:]] ]]; then
            echo "The password of $user is empty, has a line break, or starts or ends with a space. Correct the Secret." >&2
            exit 1
        fi
        password=$(sed 's/[\\"]/\\&/g' <<<"$password")
        ((index++ > 0)) || jaas+=" username=\"$user\" password=\"$password\""
        jaas+=" user_$user=\"$password\""
    done
    export SECRET_JAAS="$jaas;"
fi

# Only brokers mount the Secrets of the external listener.
ssl=listener.name.external.ssl
if [[ -d /etc/ottla/external-tls ]]; then
    write_keystore /etc/ottla/external-tls /tmp/external-keystore.pem
    options+=(--override "$ssl.keystore.type=PEM" --override "$ssl.keystore.location=/tmp/external-keystore.pem")
fi
if [[ -d /etc/ottla/external-ca ]]; then
    options+=(--override "$ssl.truststore.type=PEM" --override "$ssl.truststore.location=/etc/ottla/external-ca/ca.crt")
    options+=(--override "$ssl.client.auth=required")
fi

# The node reloads its key stores. The loop passes renewals on.
if [[ -d /etc/ottla/tls || -d /etc/ottla/external-tls ]]; then
    while sleep 5; do
        write_keystore /etc/ottla/tls /tmp/keystore.pem || true
        write_keystore /etc/ottla/external-tls /tmp/external-keystore.pem || true
    done &
fi

# Secret settings are in a Secret of their own. /tmp is in memory.
config=/etc/ottla/config/server.properties
if [[ -d /etc/ottla/secret-config ]]; then
    (umask 077 && awk 1 "$config" /etc/ottla/secret-config/server.properties >/tmp/server.properties)
    config=/tmp/server.properties
fi

exec ottla start --config "$config" "${options[@]}" \
    --override "node.id=$id" --override "process.roles=${roles#,}" \
    --override "listeners=${listeners#,}" --override "advertised.listeners=${advertised#,}"
