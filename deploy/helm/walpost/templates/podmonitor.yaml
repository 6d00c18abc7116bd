{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.podMonitor") }}

{{- define "walpost.podMonitor" }}
{{- if .Values.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "walpost.labels" . | fromYaml) .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  # The job label defaults to NAMESPACE/NAME, so each relay has its own job, which the alerts then name.
  selector:
    matchLabels: {{- include "walpost.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.podMonitor.interval | quote }}
      {{- with .Values.secret.env.WALPOST_HTTP__TOKEN }}
      authorization:
        credentials: { name: {{ quote $.Values.secret.name }}, key: {{ quote . }} }
      {{- end }}
{{- end }}
{{- end }}
