{{- with (.Values.job).args -}}
{{- /* As a test hook, the Job is rendered by `helm template`, but no installation or upgrade repeats the command. */ -}}
{{- $suffix := randAlphaNum 5 | lower -}}
{{ include "walpost.job" (dict "root" $ "values" $.Values.job "args" . "suffix" $suffix "hook" "test") }}
{{- end }}
