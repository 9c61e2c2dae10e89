{{- /* Each Job runs the script of its name. The guard runs before the release's objects change, so it mounts no ConfigMap. */}}
{{- $hooks := dict "test" "test" }}
{{- if .Values.scaleDownGuard.enabled }}
{{- $_ := set $hooks "guard" "pre-upgrade,pre-rollback" }}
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
spec:
  # A rollout can interrupt `ottla apply`, which is safe to repeat.
  backoffLimit: {{ ternary 3 0 $isApply }}
  activeDeadlineSeconds: {{ ternary 3600 240 $isApply }}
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
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            {{- if not (include "ottla.requiresCertificates" $) }}
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
        {{- end }}
{{- end }}
{{- end }}
