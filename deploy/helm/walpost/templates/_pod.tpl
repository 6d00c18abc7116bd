{{/* The fields of a pod that the relay and the Jobs share. */}}
{{- define "walpost.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.sidecars }}
{{- if semverCompare "<1.29-0" $.Capabilities.KubeVersion.Version }}{{ fail "sidecars need Kubernetes 1.29" }}{{ end }}
# Kubernetes starts these before walpost, and stops them after it, so that a Job can finish.
initContainers:
  {{- range . }}
  - {{ merge (dict "restartPolicy" "Always") . | toJson }}
  {{- end }}
{{- end }}
{{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Ends with volumeMounts, so that the caller can add to that list. */}}
{{- define "walpost.container" -}}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toJson | trimAll `"`) -}}
{{- with .Values.image.digest }}{{ $image = printf "%s@%s" $image . }}{{ end -}}
image: {{ quote $image }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{- with .Values.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
volumeMounts:
  - { name: config, mountPath: /etc/walpost, readOnly: true }
  - { name: tmp, mountPath: /tmp }
  {{- if .Values.secret.name }}
  - { name: secret, mountPath: /run/secrets/walpost, readOnly: true }
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "walpost.env" -}}
- { name: WALPOST_CONFIG, value: /etc/walpost/walpost.toml }
{{- range $variable, $key := .Values.secret.env }}
- name: {{ $variable | quote }}
  valueFrom:
    secretKeyRef:
      name: {{ required "secret.env needs secret.name" $.Values.secret.name | quote }}
      key: {{ $key | quote }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Each pod carries its configuration in an annotation, so that an upgrade cannot change that of an old pod. */}}
{{- define "walpost.volumes" -}}
- name: config
  downwardAPI:
    items:
      - { path: walpost.toml, fieldRef: { fieldPath: "metadata.annotations['walpost/config']" } }
- { name: tmp, emptyDir: {} }
{{- with .Values.secret.name }}
# 288 is the mode 0440. The relay warns about a password file that is world-readable.
- { name: secret, secret: { secretName: {{ quote . }}, defaultMode: 288 } }
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}
