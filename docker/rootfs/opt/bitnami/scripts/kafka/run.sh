#!/bin/bash
# The command of bitnami/kafka, and the default command of this image.
for setting in NODE_ID BROKER_ID CONTROLLER_QUORUM_VOTERS CONTROLLER_QUORUM_BOOTSTRAP_SERVERS INITIAL_CONTROLLERS; do
    name=KAFKA_${setting}_COMMAND
    if [ -n "${!name-}" ]; then
        value=$(bash -c "${!name}") || { echo "ottla: $name failed with status $?" >&2; exit 1; }
        export "KAFKA_$setting=$value"
    fi
    unset "$name"
done

# Release 0.2.0 ignores this variable, so a volume may have its data elsewhere.
if [[ ${KAFKA_EXTRA_FLAGS-} =~ log\.dirs?= ]]; then
    echo "ottla: KAFKA_EXTRA_FLAGS cannot set log directories. Set KAFKA_LOG_DIRS to the directories that hold the data" >&2
    exit 1
fi

# Bitnami's image passes its arguments to kafka-server-start. Each `--override key=value` becomes a variable.
set -f
set -- ${KAFKA_EXTRA_FLAGS-} "$@"
unset KAFKA_EXTRA_FLAGS
variables=()
while [ $# -gt 0 ]; do
    [[ $1 != --override=* ]] || set -- --override "${1#*=}" "${@:2}"
    if [[ $1 == --override && ${2-} == *=* ]]; then
        key=${2%%=*} value=${2#*=}
        key=${key//_/__} key=${key//-/___} key=${key//./_}
        variables+=("KAFKA_${key^^}=${value//'\'/'\\'}")
        shift
    elif [[ $1 == [!-]*=* ]]; then
        variables+=("$1")
    else
        # ottla prints its help, or names the invalid argument.
        exec /usr/bin/ottla docker-start "$@"
    fi
    shift
done

# Unlike other variables, the arguments override a mounted server.properties.
/usr/bin/env OTTLA_ARGUMENT_NAMES="${variables[*]%%=*}" "${variables[@]}" /opt/bitnami/scripts/kafka/setup.sh || exit
config=/opt/bitnami/kafka/config
[ ! -e $config/.server.properties.generated ] || export OTTLA_CONFIG_FILE=$config/server.properties
exec -a kafka.Kafka/ottla /usr/bin/ottla docker-start "${variables[@]}"
