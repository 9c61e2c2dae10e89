# Connects through the bootstrap Service, as an application does.
exec ottla cluster health --command-config "$profile" --bootstrap-server "$SERVICE"
