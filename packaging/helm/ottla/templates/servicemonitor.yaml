{{- $monitor := .Values.monitoring.serviceMonitor }}
{{- if $monitor.enabled }}
{{- $usesCertificate := and .Values.tls.superUsers (not .Values.sasl.secretName) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "ottla.metadata" (list . "") | fromYaml | merge (dict "labels" (deepCopy $monitor.labels)) | toYaml | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "ottla.selector" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: http
      path: /metrics
      interval: {{ quote $monitor.interval }}
      {{- if .Values.nameOverride }}
      # The alert rules expect this job name.
      relabelings: [{targetLabel: job, replacement: ottla}]
      {{- end }}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ include "ottla.serviceHost" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
        {{- if $usesCertificate }}
        cert:
          secret: {name: {{ quote $monitor.secretName }}, key: tls.crt}
        keySecret: {name: {{ quote $monitor.secretName }}, key: tls.key}
        {{- end }}
      {{- end }}
      {{- if and $monitor.secretName (not $usesCertificate) }}
      basicAuth:
        username: {name: {{ quote $monitor.secretName }}, key: username}
        password: {name: {{ quote $monitor.secretName }}, key: password}
      {{- end }}
{{- end }}
