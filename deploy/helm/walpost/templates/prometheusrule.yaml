{{- if .Values.prometheusRule.enabled -}}
{{- /* files/alerts.yml is a symbolic link to deploy/prometheus/alerts.yml. `helm package` stores its content. */ -}}
{{- $file := .Files.Get "files/alerts.yml" | fromYaml -}}
{{- $groups := required "files/alerts.yml has no rules; check out the chart with symbolic links" $file.groups -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "walpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "walpost.labels" (pick . "Release" "Chart") | fromYaml) .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec:
  groups:
    {{- range $groups }}
    {{- $rules := list }}
    {{- range .rules }}
    {{- if not (has .alert $.Values.prometheusRule.exclude) }}
    {{- $rules = append $rules . }}
    {{- end }}
    {{- end }}
    - name: {{ .name }}
      rules: {{- toYaml $rules | nindent 8 }}
    {{- end }}
{{- end }}
