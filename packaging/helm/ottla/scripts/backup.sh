# The backup reads its key store again after a failed point, so a renewed certificate takes effect without a restart.
if [[ -f /etc/ottla/tls/tls.key ]]; then
    while sleep 60; do write_keystore /etc/ottla/tls /tmp/keystore.pem || true; done &
fi
exec ottla backup create "$@"
