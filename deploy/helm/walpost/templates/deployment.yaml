{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.deployment") }}

{{- define "walpost.deployment" }}
{{- $isPolling := include "walpost.isPolling" . -}}
{{- $shared := include "walpost.sharedSettings" . -}}
{{- $checkpoint := include "walpost.unmountedCheckpoint" . -}}
{{- $mayBeWritable := or .Values.extraVolumeMounts (regexMatch `^/(tmp|dev/shm)/|\$` $checkpoint) -}}
{{- if and $checkpoint (.Values.securityContext).readOnlyRootFilesystem (not $mayBeWritable) -}}
{{- fail (printf "the checkpoint file %q needs a volume; set extraVolumes and extraVolumeMounts" $checkpoint) -}}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "walpost.labels" . | nindent 4 }}
  annotations: { walpost/shared-settings: {{ quote $shared }} }
spec:
  replicas: {{ .Values.replicaCount }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  strategy:
    {{- if .Values.strategy }}
    {{- toYaml .Values.strategy | nindent 4 }}
    {{- else if include "walpost.changesSharedSettings" . }}
    {{- if not .Values.init.enabled }}
    {{- fail "a setting has changed that all polling instances must share, so the old pods must stop first. Set init.enabled, whose Job rejects a bad configuration before that, or set strategy.type=Recreate" }}
    {{- end }}
    # A new instance refuses to poll beside the old ones.
    type: Recreate
    {{- else }}
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
    {{- end }}
  selector:
    matchLabels: {{- include "walpost.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "walpost.labels" . | fromYaml) (include "walpost.strings" .Values.podLabels | fromYaml) | toYaml | nindent 8 }}
      annotations:
        walpost/config: {{ include "walpost.config" . | toJson }}
        {{- with .Values.podAnnotations }}
        {{- include "walpost.strings" . | trim | nindent 8 }}
        {{- end }}
    spec:
      {{- include "walpost.pod" . | nindent 6 }}
      {{- with include "walpost.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "walpost.selector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: walpost
          args: [run]
          env: {{- include "walpost.env" . | nindent 12 }}
          {{- include "walpost.container" . | nindent 10 }}
          ports:
            - { name: http, containerPort: {{ include "walpost.port" . }} }
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            {{- if $isPolling }}
            httpGet: { path: /readyz, port: http }
            {{- else }}
            # A new pod stands by until the old one stops, and a standby fails /readyz. That would block the rollout.
            httpGet: { path: "/livez?takeover", port: http }
            {{- end }}
            periodSeconds: 5
            timeoutSeconds: 3
      volumes:
        {{- include "walpost.volumes" . | nindent 8 }}
{{- end }}
