{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.disruptionBudget") }}

{{- define "walpost.disruptionBudget" }}
{{- if gt (int .Values.replicaCount) 1 -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "walpost.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # An outage of Kafka or PostgreSQL can make every pod unready, and must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "walpost.selector" . | nindent 6 }}
{{- end }}
{{- end }}
