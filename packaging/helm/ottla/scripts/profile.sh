# Writes the default profile, so that ottla commands in this container need no connection options.
set -euo pipefail
profile=$XDG_CONFIG_HOME/ottla/default.properties
mkdir -p "${profile%/*}"
printf '%s\n' "$CLIENT_PROPERTIES" >"$profile"
