apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "walpost.labels" . | nindent 4 }}
data:
  walpost.toml: |
    {{- include "walpost.config" . | nindent 4 }}
