{{- $isPolling := eq (dig "source" "mode" "wal" .Values.config | toString | lower) "poll" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "walpost.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: {{- include "walpost.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "walpost.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # The relay reads its configuration once, so a change must replace the pods.
        checksum/config: {{ include "walpost.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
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
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run]
          env:
            - { name: WALPOST_CONFIG, value: /etc/walpost/walpost.toml }
            {{- range $variable, $key := .Values.secret.env }}
            - name: {{ $variable | quote }}
              valueFrom:
                secretKeyRef:
                  name: {{ required "secret.env needs secret.name" $.Values.secret.name | quote }}
                  key: {{ $key | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            httpGet: { path: /livez, port: http }
            {{- end }}
            periodSeconds: 5
            timeoutSeconds: 3
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/walpost, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.secret.name }}
            - { name: secret, mountPath: /run/secrets/walpost, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ include "walpost.name" . }} } }
        - { name: tmp, emptyDir: {} }
        {{- with .Values.secret.name }}
        # 288 is the mode 0440. The relay warns about a password file that is world-readable.
        - { name: secret, secret: { secretName: {{ quote . }}, defaultMode: 288 } }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
