{{- define "ottla.providerProperties" -}}
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.env.param.allowlist.pattern=SECRET_.*
{{- end }}

{{/* The settings that all nodes share. scripts/start.sh adds those of one node. */}}
{{- define "ottla.serverProperties" -}}
{{- $protocol := include "ottla.protocol" . }}
{{- $factor := int .Values.replicationFactor }}
{{- $minIsr := ternary 2 1 (ge $factor 3) -}}
log.dirs=/var/lib/ottla/data
controller.quorum.voters={{ include "ottla.voters" . }}
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CLIENT:{{ $protocol }},CONTROLLER:{{ $protocol }},INTERNAL:{{ $protocol }},EXTERNAL:{{ ternary (include "ottla.externalProtocol" .) $protocol (not (empty .Values.external.enabled)) }}
http.listener=:9404
http.security.protocol={{ $protocol }}
default.replication.factor={{ $factor }}
offsets.topic.replication.factor={{ $factor }}
transaction.state.log.replication.factor={{ $factor }}
share.coordinator.state.topic.replication.factor={{ $factor }}
min.insync.replicas={{ $minIsr }}
transaction.state.log.min.isr={{ $minIsr }}
share.coordinator.state.topic.min.isr={{ $minIsr }}
cluster.balance.mode=on
{{ include "ottla.providerProperties" . }}
{{- if .Values.tls.secretName }}
ssl.keystore.type=PEM
ssl.keystore.location=/tmp/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/tls/ca.crt
{{- end }}
{{- if include "ottla.requiresCertificates" . }}
{{- range list "client" "controller" "internal" "external" }}
listener.name.{{ . }}.ssl.client.auth=required
{{- end }}
{{- if not .Values.sasl.secretName }}
{{- /* The kubelet's probes have no certificate. */}}
listener.name.http.ssl.client.auth=requested
{{- end }}
{{- if (.Values.schemaRegistry).enabled }}
listener.name.registry.ssl.client.auth=required
{{- end }}
{{- if (.Values.rest).enabled }}
listener.name.rest.ssl.client.auth=required
{{- end }}
{{- end }}
{{- if .Values.sasl.secretName }}
{{- /* The nodes use PLAIN, because a SCRAM user is stored at formatting and would not follow its Secret. */}}
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.internal.sasl.enabled.mechanisms=PLAIN
listener.name.controller.sasl.enabled.mechanisms=PLAIN
{{- range list "client" "controller" "internal" "external" "http" }}
listener.name.{{ . }}.plain.sasl.jaas.config=${env:SECRET_JAAS}
{{- end }}
{{- end }}
{{- with concat (ternary list .Values.sasl.superUsers (empty .Values.sasl.secretName)) (.Values.tls.superUsers | default list) }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ join ";User:" . | replace `\` `\\` }}
{{- end }}
{{- if (.Values.schemaRegistry).enabled }}
schema.registry.listener=:8081
schema.registry.security.protocol={{ $protocol }}
{{- if .Values.sasl.secretName }}
listener.name.registry.plain.sasl.jaas.config=${env:SECRET_JAAS}
{{- end }}
{{- end }}
{{- if (.Values.rest).enabled }}
rest.listener=:8082
rest.security.protocol={{ $protocol }}
{{- if .Values.sasl.secretName }}
listener.name.rest.plain.sasl.jaas.config=${env:SECRET_JAAS}
{{- end }}
{{- end }}
{{- if .Values.tieredStorage.url }}
remote.log.storage.system.enable=true
rlmm.config.remote.log.metadata.topic.replication.factor={{ $factor }}
{{- range $key, $value := pick .Values.tieredStorage "url" "region" "endpoint" }}
{{- if $value }}
remote.storage.{{ $key }}={{ $value }}
{{- end }}
{{- end }}
{{- end }}
{{- include "ottla.configLines" (list . false) }}
{{- end }}

{{/* The settings of `config` that go into a Secret. scripts/start.sh appends them to the others. */}}
{{- define "ottla.secretProperties" -}}
{{- include "ottla.configLines" (list . true) | trimPrefix "\n" }}
{{- end }}

{{/*
Takes the root context, and whether to render the secret settings of `config` or the others. A setting works in either place, so the
pattern is wide. A value that is only a reference to a variable holds no secret.
*/}}
{{- define "ottla.configLines" -}}
{{- $wantsSecrets := last . }}
{{- $secretKey := `(?i)passw|passphrase|secret|jaas|credential|certificate|signature|(key|token)([._-]id)?$|connection\.string|user\.info|^rsm\.config\.|^remote\.storage\.option\.` }}
{{- range $key, $value := (first .).Values.config }}
{{- /* JSON has the escapes of a properties file, and prints 604800000 where a template prints 6.048e+08. */}}
{{- $text := toRawJson $value | trimPrefix "\"" | trimSuffix "\"" }}
{{- $looksSecret := or (regexMatch $secretKey $key) (regexMatch `://.*[@?]|[?&]sig=|PRIVATE KEY` $text) }}
{{- if eq $wantsSecrets (and $looksSecret (not (regexMatch `^\$\{env:SECRET_\w*\}$` $text))) }}
{{ $key }}={{ $text }}
{{- end }}
{{- end }}
{{- end }}

{{- define "ottla.clientProperties" -}}
bootstrap.servers={{ include "ottla.bootstrapServers" . }}
security.protocol={{ include "ottla.protocol" . }}
{{- if .Values.tls.secretName }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/tls/ca.crt
{{- end }}
{{- if include "ottla.requiresCertificates" . }}
ssl.keystore.type=PEM
ssl.keystore.location=/tmp/keystore.pem
{{- end }}
{{- if .Values.sasl.secretName }}
{{ include "ottla.providerProperties" . }}
sasl.mechanism=PLAIN
sasl.username={{ first .Values.sasl.superUsers }}
sasl.password=${env:SECRET_PASSWORD_0}
{{- end }}
{{- end }}
