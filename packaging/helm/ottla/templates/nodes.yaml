{{- /* All brokers are in one StatefulSet, controllers or not. Two would roll at the same time and stop two replicas of a partition. */}}
{{- $pools := dict "broker" .Values.brokers }}
{{- if .Values.controllers.dedicated }}
{{- $_ := set $pools "controller" .Values.controllers }}
{{- end }}
{{- $secretProperties := include "ottla.secretProperties" . }}
{{- range $component, $pool := $pools }}
{{- with $ }}
{{- $name := include "ottla.name" . }}
{{- $isBroker := eq $component "broker" }}
{{- $hasVoters := ne $isBroker .Values.controllers.dedicated }}
{{- $labels := set (include "ottla.selector" . | fromYaml) "app.kubernetes.io/component" $component }}
{{- $selector := dict "matchLabels" $labels | toJson }}
{{- $externalTls := ternary (.Values.external.tls | default dict) dict (and $isBroker (not (empty .Values.external.enabled))) }}
{{- /* The probes pace a rollout. Kubernetes before 1.34 ignores minReadySeconds with Parallel, and a node drain always does. */}}
{{- $pause := int .Values.rollout.minReadySeconds }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secretName) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ottla.metadata" (list . (print "-" $component)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {{ $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ottla.metadata" (list . (print "-" $component)) | nindent 2 }}
  annotations:
    ottla/identity: {{ include "ottla.identity" . | quote }}
spec:
  replicas: {{ $pool.replicas }}
  serviceName: {{ $name }}-headless
  # No pod is ready before a majority of the controllers runs.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector: {{ $selector }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pool.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $pool.storage.size }}}
  template:
    metadata:
      labels:
        {{- merge (dict "ottla/node" "true") $labels .Values.podLabels (include "ottla.podLabels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        {{- /* The settings are part of the pod's revision. In a shared ConfigMap, a bad one would reach every pod that restarts. */}}
        {{- $settings := dict "ottla/server.properties" (print (include "ottla.serverProperties" .) "\n") }}
        {{- merge $settings .Values.podAnnotations (dict "linkerd.io/inject" "disabled") | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "ottla.serviceAccount" . | quote }}
      {{- include "ottla.podSpec" . | nindent 6 }}
      # The controlled shutdown can take a minute after the preStop hook.
      terminationGracePeriodSeconds: {{ add 90 (ternary .Values.rollout.stopDelaySeconds 0 $isBroker) }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- range $key, $value := pick $pool "nodeSelector" "tolerations" "affinity" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if not $pool.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {{ $selector }}
      {{- end }}
      {{- $constraints := $pool.topologySpreadConstraints | default list }}
      {{- $needsRackConstraint := .Values.racks.enabled }}
      {{- range $constraints }}
      {{- $needsRackConstraint = and $needsRackConstraint (ne (toString .topologyKey) $.Values.racks.label) }}
      {{- end }}
      {{- if $needsRackConstraint }}
      {{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" .Values.racks.label "whenUnsatisfiable" "DoNotSchedule") }}
      {{- end }}
      {{- with $constraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default (fromJson $selector)) | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: ottla
          {{- include "ottla.container" (list . "start") | nindent 10 }}
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: POD_DOMAIN, value: {{ include "ottla.podDomain" . }}}
            - {name: COMPONENT, value: {{ $component }}}
            - {name: FIRST_NODE_ID, value: {{ ternary 0 (include "ottla.firstVoterId" .) $isBroker | quote }}}
            - {name: VOTERS, value: {{ ternary .Values.controllers.replicas 0 $hasVoters | quote }}}
            - {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
            - {name: OTTLA_LOG_FORMAT, value: {{ .Values.logFormat }}}
            - {name: STOP_DELAY_SECONDS, value: {{ int .Values.rollout.stopDelaySeconds | quote }}}
            {{- if $isBroker }}
            - {name: PAUSE_SECONDS, value: {{ quote $pause }}}
            - {name: BOOTSTRAP_SERVICE, value: {{ include "ottla.serviceHost" . }}}
            {{- end }}
            {{- if .Values.sasl.secretName }}
            - {name: SUPER_USERS, value: {{ join " " .Values.sasl.superUsers | quote }}}
            {{- end }}
            {{- if and $isBroker .Values.racks.enabled }}
            - name: RACK
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ .Values.racks.label }}']"}
            {{- end }}
            {{- if and $isBroker .Values.external.enabled .Values.external.addresses }}
            - {name: EXTERNAL_ADDRESSES, value: {{ include "ottla.externalAddresses" . | quote }}}
            {{- else if and $isBroker .Values.external.enabled }}
            - name: EXTERNAL_HOST
              {{- with .Values.external.host }}
              value: {{ quote . }}
              {{- else }}
              valueFrom:
                fieldRef: {fieldPath: status.hostIP}
              {{- end }}
            {{- if eq .Values.external.type "NodePort" }}
            - {name: FIRST_NODE_PORT, value: {{ quote .Values.external.firstNodePort }}}
            {{- else }}
            - {name: EXTERNAL_PORT, value: {{ quote .Values.external.port }}}
            {{- end }}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- if and $isBroker .Values.tieredStorage.secretName }}
          envFrom:
            - secretRef: {name: {{ quote .Values.tieredStorage.secretName }}}
          {{- end }}
          ports:
            - {name: http, containerPort: 9404}
            {{- if $hasVoters }}
            - {name: controller, containerPort: 9093}
            {{- end }}
            {{- if $isBroker }}
            - {name: client, containerPort: 9092}
            {{- if (.Values.schemaRegistry).enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- if (.Values.rest).enabled }}
            - {name: rest, containerPort: 8082}
            {{- end }}
            - {name: internal, containerPort: 9094}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command:
                  - /bin/bash
                  - -c
                  - |
                    {{- .Files.Get "scripts/pre-stop.sh" | trim | nindent 20 }}
          startupProbe:
            exec:
              command:
                - /bin/bash
                - -c
                - |
                  {{- .Files.Get "scripts/pause.sh" | trim | nindent 18 }}
            periodSeconds: 2
            # Each second of the pause can take two while the Service times out.
            timeoutSeconds: {{ add 30 (mul 3 $pause) }}
            # A day, so that no deadline interrupts a slow start.
            failureThreshold: 43200
            {{- end }}
          # This check also passes during log recovery, so no deadline interrupts a slow start.
          livenessProbe:
            httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /health/in-sync, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            # No Service for clients selects a dedicated controller, so it always pauses.
            successThreshold: {{ ternary 1 (div (add $pause 3) 2) $isBroker }}
            timeoutSeconds: 5
          resources: {{ toJson $pool.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/ottla/config, readOnly: true}
            {{- if $secretProperties }}
            - {name: ottla-secret-config, mountPath: /etc/ottla/secret-config, readOnly: true}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/ottla/tls, readOnly: true}
            {{- end }}
            {{- if $externalTls.secretName }}
            - {name: ottla-external-tls, mountPath: /etc/ottla/external-tls, readOnly: true}
            {{- end }}
            {{- if $externalTls.clientCaSecretName }}
            - {name: ottla-external-ca, mountPath: /etc/ottla/external-ca, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        - name: config
          downwardAPI:
            items:
              - path: server.properties
                fieldRef: {fieldPath: "metadata.annotations['ottla/server.properties']"}
        {{- if $secretProperties }}
        - name: ottla-secret-config
          secret: {secretName: {{ include "ottla.secretConfigName" . }}}
        {{- end }}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with $externalTls.secretName }}
        - name: ottla-external-tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with $externalTls.clientCaSecretName }}
        - name: ottla-external-ca
          secret:
            secretName: {{ quote . }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
{{- end }}
