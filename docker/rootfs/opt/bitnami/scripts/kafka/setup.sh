#!/bin/bash
# Handles the files that bitnami/kafka picks up by their location, before the node starts.

# An init script may start a node of its own with run.sh.
[ -z "${OTTLA_IN_SETUP-}" ] || exit 0
export OTTLA_IN_SETUP=true KAFKA_HOME=/opt/bitnami/kafka
export KAFKA_CONF_DIR=$KAFKA_HOME/config KAFKA_CONF_FILE=$KAFKA_HOME/config/server.properties
info() { echo "ottla: $*" >&2; }

# The properties for init scripts last for one start. On a volume, they would otherwise keep replaced passwords valid.
generated=$KAFKA_CONF_DIR/.server.properties.generated
[ ! -e "$generated" ] || rm -f "$KAFKA_CONF_FILE" "$generated" || exit

# Settings and health checks refer to mounted files by their path in KAFKA_CONF_DIR.
for file in "${KAFKA_MOUNTED_CONF_DIR:-/bitnami/kafka/config}"/*; do
    link=$KAFKA_CONF_DIR/${file##*/}
    if [[ -e $file && ! -s $link && ! -d $link && ! $file -ef $link ]]; then
        ln -sf "$file" "$link" || info "$file is not available as $link"
    fi
done

marker=/bitnami/kafka/.user_scripts_initialized
directory=/docker-entrypoint-initdb.d
[[ -d $directory && ! -e $marker ]] || exit 0
[[ -r $directory && -x $directory ]] || { info "Cannot read $directory: permission denied"; exit 1; }
compgen -G "$directory/*" >/dev/null || exit 0

properties=$(mktemp 2>/dev/null || mktemp -p /dev/shm) || exit
/usr/bin/ottla docker-configure "$properties" || exit
# A script that is written for a new node could delete or move the data of an existing one.
log_dirs_in() { sed -nE 's/^ *(metadata\.)?log\.dirs? *[=:] *//p' "$1" | sort -u | tr '\n' ,; }
configured_dirs=$(log_dirs_in "$properties")
IFS=, read -ra log_dirs <<<"$configured_dirs"
for log_dir in "${log_dirs[@]}"; do
    if [ -e "${log_dir# }/meta.properties" ]; then
        info "Skipping the scripts in $directory: $log_dir already has data"
        rm -f "$properties"
        exit 0
    fi
done

# Init scripts read and edit the node's properties. They must not write through a link into a mounted file.
mounted=${KAFKA_MOUNTED_CONF_DIR:-/bitnami/kafka/config}/server.properties
if [[ -s $properties && (! -e $KAFKA_CONF_FILE || $(readlink "$KAFKA_CONF_FILE") == "$mounted") ]]; then
    { touch "$generated" && mv -f "$properties" "$KAFKA_CONF_FILE"; } || info "Init scripts run without $KAFKA_CONF_FILE"
fi
rm -f "$properties"
trap '[ $? -eq 0 ] || info "Init script $init_script failed, so the node does not start"' EXIT
set -e
for init_script in "$directory"/*; do
    if [[ $init_script != *.sh ]]; then
        info "Skipping $init_script: the name of an init script must end in .sh"
        continue
    fi
    info "Running $init_script"
    if [ -x "$init_script" ]; then "$init_script"; else source "$init_script"; fi
    if [[ -e $generated && $(log_dirs_in "$KAFKA_CONF_FILE") != "$configured_dirs" ]]; then
        info "An init script cannot change the log directories, because the next start would not find the data. Set KAFKA_LOG_DIRS"
        exit 1
    fi
done
{ mkdir -p "${marker%/*}" && touch "$marker"; } || info "Cannot create $marker"
