# Helm starts this hook without waiting for the pods. Topics that are created before all brokers are up would be placed unevenly.
while true; do
    if described=$(ottla cluster describe --json 2>&1); then
        online=$(grep -Eo '"fenced": ?false' <<<"$described" | wc -l) || true
        ((online < BROKERS)) || break
        echo "Waiting for the brokers: $online of $BROKERS are online"
    elif [[ $described == *"Authentication with "* ]]; then
        printf '%s\n' "$described" "The brokers reject the login of the first of sasl.superUsers. Check its password in the Secret." >&2
        exit 1
    else
        echo "Waiting for the cluster: $described"
    fi
    sleep 2
done
exec ottla apply /etc/ottla/apply/resources.json --wait 5m ${PRINCIPAL:+--principal "$PRINCIPAL"} "$@"
