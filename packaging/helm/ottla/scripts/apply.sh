# Helm starts this hook without waiting for the pods. Topics that are created before all brokers are up would be placed unevenly.
until online=$(ottla cluster describe --json | grep -Eo '"fenced": ?false' | wc -l) && ((online >= BROKERS)); do
    echo "Waiting for the brokers: $online of $BROKERS are online"
    sleep 2
done
exec ottla apply /etc/ottla/apply/resources.json --wait 5m "$@"
