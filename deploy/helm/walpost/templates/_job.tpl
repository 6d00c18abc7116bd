{{/* A Job that runs walpost once with .args. */}}
{{- define "walpost.job" -}}
{{- $root := .root -}}
{{- $job := .values -}}
{{- /* With another name, the Deployment, the disruption budget and the PodMonitor do not select the Job's pod. */ -}}
{{- $labels := set (include "walpost.labels" $root | fromYaml) "app.kubernetes.io/name" "walpost-job" -}}
{{- $annotations := dict "walpost/config" (include "walpost.config" $root) -}}
{{- $jobAnnotations := dict "helm.sh/hook" .hook -}}
{{- range $key, $value := $job.annotations }}{{ $_ := set $jobAnnotations $key (toString $value) }}{{ end -}}
{{- $env := list -}}
{{- $overridden := list -}}
{{- range $job.extraEnv }}{{ $overridden = append $overridden .name }}{{ end -}}
{{- range include "walpost.env" $root | fromYamlArray -}}
  {{- if not (has .name $overridden) }}{{ $env = append $env . }}{{ end -}}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "walpost.name" $root | trunc 57 | trimSuffix "-" }}-{{ .suffix }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations: {{ toJson $jobAnnotations }}
spec:
  backoffLimit: 0
  {{- with $job.activeDeadlineSeconds }}
  activeDeadlineSeconds: {{ int . }}
  {{- end }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- merge $labels (include "walpost.strings" $root.Values.podLabels | fromYaml) | toYaml | nindent 8 }}
      annotations: {{- merge $annotations (include "walpost.strings" $root.Values.podAnnotations | fromYaml) | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- with .account | default (include "walpost.serviceAccount" $root) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "walpost.pod" $root | nindent 6 }}
      {{- with $root.Values.affinity.nodeAffinity }}
      affinity: { nodeAffinity: {{ toJson . }} }
      {{- end }}
      containers:
        - name: walpost
          args: {{ toStrings .args | toJson }}
          env: {{- concat $env ($job.extraEnv | default list) | toYaml | nindent 12 }}
          {{- include "walpost.container" $root | nindent 10 }}
            {{- if $job.secretName }}
            - { name: job-secret, mountPath: /run/secrets/job, readOnly: true }
            {{- end }}
      volumes:
        {{- include "walpost.volumes" $root | nindent 8 }}
        {{- with $job.secretName }}
        - { name: job-secret, secret: { secretName: {{ quote . }}, defaultMode: 288 } }
        {{- end }}
{{- end -}}
