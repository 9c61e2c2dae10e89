{{/* Names and addresses. None depends on brokers.replicas, so scaling restarts no pod. */}}

{{- define "ottla.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes the root context and the suffix of the object's name. It ends with the labels, so that a caller can add more. */}}
{{- define "ottla.metadata" -}}
{{- $root := first . -}}
name: {{ print (include "ottla.name" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "ottla.selector" $root | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{- define "ottla.serviceHost" -}}
{{ include "ottla.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Nodes use pod names for each other. A Service without ready endpoints refuses connections, which makes a live broker look dead. */}}
{{- define "ottla.podDomain" -}}
{{ include "ottla.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* 21 hex digits and an A are the Base64 form of 16 bytes. */}}
{{- define "ottla.clusterId" -}}
{{ .Values.clusterId | default (printf "%s/%s" .Release.Namespace (include "ottla.name" .) | sha256sum | printf "%.21sA") }}
{{- end }}

{{- define "ottla.firstVoterId" -}}
{{ ternary 1000 0 .Values.controllers.dedicated }}
{{- end }}

{{- define "ottla.voters" -}}
{{- $pods := print (include "ottla.name" .) (ternary "-controller" "-broker" .Values.controllers.dedicated) }}
{{- range $i := until (int .Values.controllers.replicas) }}
{{- if $i }},{{ end }}{{ add (include "ottla.firstVoterId" $) $i }}@{{ $pods }}-{{ $i }}.{{ include "ottla.podDomain" $ }}:9093
{{- end }}
{{- end }}

{{- define "ottla.bootstrapServers" -}}
{{- range $i := until (int .Values.replicationFactor) }}
{{- if $i }},{{ end }}{{ include "ottla.name" $ }}-broker-{{ $i }}.{{ include "ottla.podDomain" $ }}:9094
{{- end }}
{{- end }}

{{- define "ottla.protocol" -}}
{{ if .Values.sasl.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* What an upgrade must not change. */}}
{{- define "ottla.identity" -}}
{{ include "ottla.clusterId" . }} {{ include "ottla.voters" . }}
{{- end }}
