apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
  {{- with (.Values.service).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 9092, targetPort: client}
    {{- if (.Values.schemaRegistry).enabled }}
    - {name: registry, port: 8081, targetPort: registry}
    {{- end }}
    {{- if (.Values.rest).enabled }}
    - {name: rest, port: 8082, targetPort: rest}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "-headless") | nindent 2 }}
    app.kubernetes.io/component: headless
  {{- with (.Values.service).headlessAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  clusterIP: None
  # A node must be reachable to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    ottla/node: "true"
  ports:
    - {name: http, port: 9404, targetPort: http}
{{- if .Values.external.enabled }}
{{- range $id := until (int .Values.brokers.replicas) }}
{{- with $.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list $ (printf "-external-%d" $id)) | nindent 2 }}
  {{- with .annotations }}
  {{- $text := toJson . | replace "{id}" (toString $id) }}
  {{- with $.Values.external.addresses }}
  {{- $text = replace "{host}" (regexReplaceAll ":[0-9]+$" (index . $id) "" | trimAll "[]") $text }}
  {{- end }}
  annotations: {{ $text }}
  {{- end }}
spec:
  type: {{ .type }}
  # A broker can lead partitions before it has rejoined every ISR.
  publishNotReadyAddresses: true
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "ottla.name" $ }}-broker-{{ $id }}
  ports:
    - name: external
      port: {{ .port }}
      targetPort: external
      {{- if eq .type "NodePort" }}
      nodePort: {{ add .firstNodePort $id }}
      {{- end }}
{{- end }}
{{- end }}
{{- if (.Values.external.bootstrap).enabled }}
{{- with .Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list $ "-external-bootstrap") | nindent 2 }}
  {{- with .bootstrap.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .type }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "ottla.selector" $ | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - name: external
      port: {{ .port }}
      targetPort: external
      {{- if eq .type "NodePort" }}
      nodePort: {{ .bootstrap.nodePort | default (sub .firstNodePort 1) }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
