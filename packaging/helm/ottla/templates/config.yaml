{{- if include "ottla.createsServiceAccount" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- set (include "ottla.metadata" (list . "") | fromYaml) "name" (include "ottla.serviceAccount" .) | toYaml | nindent 2 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (list . "-config") | nindent 2 }}
data:
  server.properties: |
    {{- include "ottla.serverProperties" . | nindent 4 }}
{{- with include "ottla.secretProperties" . }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "ottla.metadata" (list $ "-secret-config") | nindent 2 }}
data:
  server.properties: {{ b64enc . | quote }}
{{- end }}
{{- with .Values.apply.resources }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (list $ "-apply") | nindent 2 }}
data:
  resources.json: |
    {{- toPrettyJson . | nindent 4 }}
{{- end }}
