{{- /* The rules that values.schema.json cannot express or explain. This file renders nothing. */}}
{{- $name := include "ottla.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,39}[a-z0-9])?$" $name) }}
  {{- fail (printf "The name %s must start with a letter and have at most 41 lower-case letters, digits and hyphens. Set fullnameOverride" $name) }}
{{- end }}

{{- with .Values }}
  {{- if not .image.repository }}
    {{- fail "Set image.repository to the name of the ottla image" }}
  {{- end }}
  {{- if regexMatch "[:@][^/]*$" .image.repository }}
    {{- fail "image.repository has a tag or digest. Move it to image.tag" }}
  {{- end }}
  {{- if lt (int .brokers.replicas) (int .replicationFactor) }}
    {{- fail (printf "brokers.replicas (%v) is less than replicationFactor (%v)" .brokers.replicas .replicationFactor) }}
  {{- end }}
  {{- if and (not .controllers.dedicated) (lt (int .brokers.replicas) (int .controllers.replicas)) }}
    {{- fail (printf "brokers.replicas (%v) is less than controllers.replicas (%v), and the first brokers are the controllers" .brokers.replicas .controllers.replicas) }}
  {{- end }}
  {{- range $key, $pool := pick . "brokers" "controllers" }}
    {{- if (($pool.resources).limits).cpu }}
      {{- fail (printf "Remove %s.resources.limits.cpu: a node that is throttled for 1.5 s is treated as failed" $key) }}
    {{- end }}
  {{- end }}
  {{- if and .external.enabled (ne .external.type "NodePort") (not (contains "{id}" .external.host)) }}
    {{- fail "external.host must contain {id}, or all brokers would advertise the same address" }}
  {{- end }}
  {{- if and (not .tieredStorage.url) (compact (values .tieredStorage)) }}
    {{- fail "Set tieredStorage.url, or the other tieredStorage values have no effect" }}
  {{- end }}
  {{- range $key, $url := pick .tieredStorage "url" "endpoint" }}
    {{- if regexMatch "://[^/@]*:[^/@]*@" (toString $url) }}
      {{- fail (printf "The credentials in tieredStorage.%s would be stored in a ConfigMap. Use tieredStorage.secretName" $key) }}
    {{- end }}
  {{- end }}
  {{- if and .monitoring.serviceMonitor.enabled .sasl.secretName (not .monitoring.serviceMonitor.secretName) }}
    {{- fail "Set monitoring.serviceMonitor.secretName: with SASL, /metrics needs a login" }}
  {{- end }}
  {{- range .apply.resources.users }}
    {{- if hasKey . "password" }}
      {{- fail (printf "The password of user %v would be stored in a ConfigMap. Use passwordEnv and apply.secretName" .name) }}
    {{- end }}
  {{- end }}
  {{- $managed := list "node.id" "broker.id" "broker.rack" "process.roles" "log.dir" "log.dirs" "metadata.log.dir" "config.providers"
    "listeners" "advertised.listeners" "listener.security.protocol.map" "inter.broker.listener.name" "controller.listener.names"
    "controller.quorum.voters" "controller.quorum.bootstrap.servers" "http.listener" "http.security.protocol" "super.users" }}
  {{- range $key, $_ := .config }}
    {{- if has $key $managed }}
      {{- fail (printf "Remove %s from config: the chart derives it from other values" $key) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The lookup can only reject an upgrade, so the output is the same with and without a cluster. */}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- $installed := dig "annotations" "ottla/identity" "" .metadata }}
  {{- $release := dig "labels" "app.kubernetes.io/instance" "" .metadata }}
  {{- if and $installed (eq $release $.Release.Name) (ne $installed (include "ottla.identity" $)) }}
    {{- fail (printf "controllers.replicas, controllers.dedicated, clusterId, clusterDomain and fullnameOverride are fixed at installation. The cluster id and the voters are %s" $installed) }}
  {{- end }}
{{- end }}
