{{- /* Each Job runs the script of its name. The guard runs before the release's objects change, so it mounts no ConfigMap. */}}
{{- $hooks := dict "test" "test" }}
{{- /* An upgrade with --reuse-values can lack the value. */}}
{{- $drains := dig "drain" true .Values.scaleDownGuard }}
{{- /* validate.yaml rejects values that remove a broker with a lower id. */}}
{{- $firstRemovable := max .Values.replicationFactor (ternary 0 .Values.controllers.replicas .Values.controllers.dedicated) }}
{{- if .Values.scaleDownGuard.enabled }}
{{- $_ := set $hooks "guard" "pre-upgrade,pre-rollback" }}
{{- if and $drains (gt (int .Values.brokers.replicas) $firstRemovable) }}
{{- $_ := set $hooks "uncordon" "post-upgrade,post-rollback" }}
{{- end }}
{{- end }}
{{- if .Values.apply.resources }}
{{- /* After a rollback, --prune would delete the topics that the newer revision added. */}}
{{- $_ := set $hooks "apply" "post-install,post-upgrade" }}
{{- end }}
{{- range $job, $events := $hooks }}
{{- with $ }}
{{- $isApply := eq $job "apply" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ottla.metadata" (list . (print "-" $job)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation
    {{- if eq $job "uncordon" }}
    # New topics of the apply Job must find the brokers open.
    helm.sh/hook-weight: "-1"
    {{- end }}
spec:
  {{- $followsRollout := has $job (list "apply" "uncordon") }}
  # A rollout can interrupt the Jobs that follow an upgrade, which are safe to repeat.
  backoffLimit: {{ ternary 3 0 $followsRollout }}
  activeDeadlineSeconds: {{ ternary 86400 (ternary 3600 240 $followsRollout) (and $drains (eq $job "guard")) }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "ottla.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: {{ $job }}
      annotations:
        linkerd.io/inject: disabled
    spec:
      {{- /* An account that this upgrade names and creates does not exist yet when the guard runs. */}}
      {{- if not (and (eq $job "guard") .Values.serviceAccount.name (include "ottla.createsServiceAccount" .)) }}
      serviceAccountName: {{ include "ottla.serviceAccount" . | quote }}
      {{- end }}
      {{- include "ottla.podSpec" . | nindent 6 }}
      restartPolicy: Never
      nodeSelector: {{ toJson .Values.brokers.nodeSelector }}
      tolerations: {{ toJson .Values.brokers.tolerations }}
      containers:
        - name: {{ $job }}
          {{- include "ottla.container" (list . $job) | nindent 10 }}
            - {name: BROKERS, value: {{ quote .Values.brokers.replicas }}}
            - {name: VOTER_IDS, value: {{ regexReplaceAll "@[^,]*,?" (include "ottla.voters" .) " " | trim | quote }}}
            - {name: BOOTSTRAP_SERVERS, value: {{ include "ottla.bootstrapServers" . | quote }}}
            - {name: SERVICE, value: "{{ include "ottla.serviceHost" . }}:9092"}
            {{- if eq $job "guard" }}
            - {name: DRAIN, value: {{ quote $drains }}}
            - {name: BROKER_PODS, value: "{{ include "ottla.name" . }}-broker"}
            {{- else if eq $job "uncordon" }}
            - {name: FIRST_REMOVABLE_ID, value: {{ quote $firstRemovable }}}
            {{- end }}
            {{- if and $isApply .Values.tls.superUsers (not .Values.sasl.secretName) }}
            - {name: PRINCIPAL, value: {{ print "User:" (first .Values.tls.superUsers) | quote }}}
            {{- end }}
          {{- if and $isApply .Values.apply.secretName }}
          envFrom:
            - secretRef: {name: {{ quote .Values.apply.secretName }}}
          {{- end }}
          {{- if and $isApply .Values.apply.prune }}
          args: [--prune, --yes]
          {{- else if and $isApply .Values.apply.allowDataLoss }}
          args: [--yes]
          {{- end }}
          resources: {{ (.Values.jobs).resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) | toJson }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $isApply }}
            - {name: apply, mountPath: /etc/ottla/apply, readOnly: true}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/ottla/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 8Mi}
        {{- if $isApply }}
        - name: apply
          configMap: {name: {{ include "ottla.name" . }}-apply}
        {{- end }}
        {{- include "ottla.clientTlsVolume" . | nindent 8 }}
{{- end }}
{{- end }}
