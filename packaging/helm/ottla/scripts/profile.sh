# Writes the default profile, so that ottla commands in this container need no connection options.
set -euo pipefail
profile=$XDG_CONFIG_HOME/ottla/default.properties
mkdir -p "${profile%/*}"
printf '%s\n' "$CLIENT_PROPERTIES" >"$profile"

# Runs one of Kafka's tools in a Job.
kafka() {
    "kafka-$1" "${@:2}" --bootstrap-server "$BOOTSTRAP_SERVERS" --command-config "$profile"
}

# A key store is one file, but a TLS Secret has two. Takes the Secret's directory and the store, and does nothing without a key.
write_keystore() {
    [[ -f $1/tls.key ]] || return 0
    awk 1 "$1/tls.key" "$1/tls.crt" >"$2.new" || return
    cmp -s "$2.new" "$2" || mv "$2.new" "$2"
}
write_keystore /etc/ottla/tls /tmp/keystore.pem
