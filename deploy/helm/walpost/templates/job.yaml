{{- with (.Values.job).args -}}
{{- /* As a test hook, the Job is rendered by `helm template`, but no installation or upgrade repeats the command. */ -}}
{{ include "walpost.job" (dict "root" $ "args" . "suffix" (randAlphaNum 5 | lower) "hook" "test") }}
{{- end }}
