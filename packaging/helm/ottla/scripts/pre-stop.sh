# Delays the shutdown while this broker is in the ISR of an under-replicated partition: another broker is down or catching up.
while ((SECONDS < STOP_DELAY_SECONDS)); do
    timeout 10 kafka-topics --bootstrap-server "$POD_NAME.$POD_DOMAIN:9094" \
        --command-config "$XDG_CONFIG_HOME/ottla/default.properties" --describe --under-replicated-partitions |
        grep -Eq "Isr: ([0-9]+,)*${POD_NAME##*-}([^0-9]|$)" || break
    sleep 2
done
