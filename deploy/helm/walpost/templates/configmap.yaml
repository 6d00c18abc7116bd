{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.configMaps") }}

{{- define "walpost.configMaps" }}
{{- $name := include "walpost.name" . -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
# Pods of chart 0.2.0 mount this, so it stays unchanged. Delete it once they are gone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "walpost.labels" $ | nindent 4 }}
data: {{ toJson .data }}
{{- end }}
{{- if not (include "walpost.isPolling" .) }}
---
# `helm uninstall` prints nothing from a chart but the names of the objects that it keeps.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-slot-retains-wal-until-you-run-walpost-remove
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "walpost.labels" . | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  README: Uninstalling leaves the replication slot, which fills the database's disk. See docs/removal.md.
{{- end }}
{{- end }}
