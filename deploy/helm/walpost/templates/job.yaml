{{- if and .Values.relays (.Values.job).args -}}
{{- fail "a command runs for one relay; set relays.NAME.job.args" -}}
{{- end -}}
{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.commandJob") }}

{{- define "walpost.commandJob" }}
{{- with (.Values.job).args -}}
{{- /* As a test hook, the Job is rendered by `helm template`, but no installation or upgrade repeats the command. */ -}}
{{- $suffix := randAlphaNum 5 | lower -}}
{{ include "walpost.job" (dict "root" $ "values" $.Values.job "args" . "suffix" $suffix "hook" "test") }}
{{- end }}
{{- end }}
